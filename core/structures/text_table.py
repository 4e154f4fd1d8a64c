"""Lays out rows of text in columns, for terminals and plain-text reports."""

from collections.abc import Container, Sequence


def table_lines(
    rows: Sequence[Sequence[str]], *, right: Container[int] = (), gap: int = 2, rule: bool = False
) -> list[str]:
    """Pad each cell to the width of its column. The caller escapes the cells.

    Args:
        rows: The cells of each row, beginning with the header if there is one.
        right: The indexes of the columns that are aligned right.
        gap: The number of spaces between two columns.
        rule: Whether to underline the first row.

    Returns:
        The lines, without trailing spaces.

    Raises:
        ValueError: The rows differ in length.
    """
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    if rule:
        rows = [rows[0], ["-" * width for width in widths], *rows[1:]]
    return [
        (" " * gap)
        .join((cell.rjust if n in right else cell.ljust)(widths[n]) for n, cell in enumerate(row))
        .rstrip()
        for row in rows
    ]
