"""The blocks that make up a report, and their rendering as text, Markdown and HTML. No I/O."""

import html
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from quorate.core.structures.text_table import table_lines

Row = dict[str, Any]
"""One measurement in a result file."""
Column = tuple[str, Callable[[Row], str]]
"""A column's heading, and the function that formats its cell for a measurement."""


@dataclass(frozen=True, slots=True)
class Heading:
    """The title of a section. `level` is its depth in Markdown."""

    title: str
    level: int = 2

    def text(self) -> str:
        return self.title

    def markdown(self) -> str:
        return f"{'#' * self.level} {self.title}"

    def html(self) -> str:
        tag = f"h{self.level + 1}"  # the page uses h2 for the name of each result
        return f"<{tag}>{html.escape(self.title)}</{tag}>"


@dataclass(frozen=True, slots=True)
class Lines:
    """Preformatted lines, which every format shows literally."""

    lines: Sequence[str]

    def text(self) -> str:
        return "\n".join(self.lines)

    def markdown(self) -> str:
        fence = max(["``", *re.findall("`+", self.text())], key=len) + "`"
        return f"{fence}text\n{self.text()}\n{fence}"

    def html(self) -> str:
        return f"<pre>{html.escape(self.text())}</pre>"


@dataclass(frozen=True, slots=True)
class Prose(Lines):
    """Lines that are written in Markdown, such as a paragraph or a list."""

    def markdown(self) -> str:
        return self.text()


@dataclass(frozen=True, slots=True)
class Table:
    """Formatted cells. The columns whose indexes are in `left` are aligned left, the rest right."""

    head: Sequence[str]
    rows: Sequence[Sequence[str]]
    left: Sequence[int] = (0,)

    @classmethod
    def of(cls, rows: Iterable[Row], *columns: Column, left: Sequence[int] = (0,)) -> Table:
        """Return a table with one row per measurement."""
        cells = [tuple(cell(row) for _, cell in columns) for row in rows]
        return cls([head for head, _ in columns], cells, left)

    def text(self) -> str:
        right = [n for n in range(len(self.head)) if n not in self.left]
        return "\n".join(table_lines([self.head, *self.rows], right=right, rule=True))

    def markdown(self) -> str:
        def line(row: Sequence[str]) -> str:
            cells = (cell.strip().replace("|", "\\|").replace("\n", " ") for cell in row)
            return f"| {' | '.join(cells)} |"

        rule = "|".join("---" if n in self.left else "---:" for n in range(len(self.head)))
        return "\n".join([line(self.head), f"|{rule}|", *map(line, self.rows)])

    def html(self) -> str:
        def line(row: Sequence[str], tag: str) -> str:
            cells = "".join(f"<{tag}>{html.escape(cell.strip())}</{tag}>" for cell in row)
            return f"<tr>{cells}</tr>"

        head, body = line(self.head, "th"), "".join(line(row, "td") for row in self.rows)
        return f'<div class="wide"><table><thead>{head}</thead><tbody>{body}</tbody></table></div>'


Block = Heading | Lines | Table


def as_text(blocks: Iterable[Block]) -> str:
    """Render blocks for a terminal."""
    return "\n\n".join(block.text() for block in _filled(blocks))


def as_markdown(blocks: Iterable[Block]) -> str:
    """Render blocks as Markdown."""
    return "\n\n".join(block.markdown() for block in _filled(blocks))


def as_html(blocks: Iterable[Block]) -> str:
    """Render blocks as an HTML fragment, with all their text escaped."""
    return "\n".join(block.html() for block in _filled(blocks))


def _filled(blocks: Iterable[Block]) -> list[Block]:
    """Omit the blocks that have no lines or no rows."""
    return [
        block
        for block in blocks
        if isinstance(block, Heading) or (block.rows if isinstance(block, Table) else block.lines)
    ]
