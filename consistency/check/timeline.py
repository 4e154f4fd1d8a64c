"""Renders a history as a plain-text timeline, with one line per operation."""

from quorate.consistency.check.history import NEVER, History, Operation, describe
from quorate.core.structures.text_table import table_lines

OPERATIONS_SHOWN_MAX = 40
BAR_LETTERS_MAX = 60


def timeline(history: History) -> list[str]:
    """Return table rows with each operation's process, times in milliseconds, bar and description.

    The bar of an operation with an unknown outcome is open-ended.
    """
    shown = history.operations[:OPERATIONS_SHOWN_MAX]
    if not shown:
        return []
    positions = sorted({op.invoked for op in shown} | {op.ended for op in shown} - {NEVER})
    place = {position: rank for rank, position in enumerate(positions)}
    width = min(len(positions), BAR_LETTERS_MAX)
    scale = max(1, len(positions) - 1) / max(1, width - 1)
    zero = min(op.start for op in shown)
    rows = [("process", "from ms", "to ms", "", "what")]
    for op in shown:
        rows.append(
            (
                str(op.process),
                _milliseconds(history, op.start - zero),
                "?" if op.end is None else _milliseconds(history, op.end - zero),
                _bar(op, place, width, scale),
                describe(op),
            )
        )
    lines = [f"  {line}" for line in table_lines(rows, right=(1, 2))]
    more = len(history.operations) - len(shown)
    return [*lines, f"  ... and {more} more"] if more else lines


def _milliseconds(history: History, time: float) -> str:
    return f"{history.seconds(time) * 1000:.3f}"


def _bar(operation: Operation, place: dict[int, int], width: int, scale: float) -> str:
    first = int(place[operation.invoked] / scale)
    start = " " * first + "["
    if operation.ended == NEVER:
        return start.ljust(width, "=") + ">"
    return start.ljust(int(place[operation.ended] / scale), "=") + "]"
