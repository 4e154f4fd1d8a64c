"""Renders a history as a plain-text timeline, with one line per operation."""

from __future__ import annotations

from typing import Any

from quorate.consistency.check.history import NEVER, History, Operation
from quorate.consistency.check.values import named_versions, show
from quorate.core.structures.shapes import is_dict, is_list_or_tuple
from quorate.core.structures.text_table import table_lines

OPERATIONS_SHOWN_MAX = 40
BAR_LETTERS_MAX = 60


def describe(operation: Operation) -> str:
    """Format an operation, such as `write x 3` or `read x -> 2`, with its metadata."""
    parts = [operation.f]
    if operation.key is not None:
        parts.append(str(operation.key))
    if operation.f == "txn":
        parts = [_transaction(operation)]
    elif operation.value is not None:
        parts.append(show(operation.value))
    if operation.outcome != "ok":
        parts.append(f"({operation.outcome})")
    elif operation.f != "txn" and (operation.result is not None or operation.value is None):
        parts.append(f"-> {show(operation.result)}")
    for name, value in (
        ("at", operation.host),
        ("session", operation.session),
        ("index", None if operation.witness is None else operation.witness[1]),
        ("dot", operation.dot and list(operation.dot)),
        ("saw", named_versions(operation.versions)),
        ("shown", named_versions(operation.shown)),
    ):
        if value is not None:
            parts.append(f"{name} {_word(value)}")
    return " ".join(parts)


def _transaction(operation: Operation) -> str:
    """`[append x 1, r y [2]]`, or `if [...] then [...] else [...] -> held [...]`."""
    body = operation.value
    if not is_dict(body):
        return f"txn {_steps(operation.result if operation.outcome == 'ok' else body)}"
    words = {"compare": "if", "then": "then", "else": "else"}
    parts = [f"{words[name]} {_steps(body[name])}" for name in words if body.get(name)]
    if is_dict(answer := operation.result):
        held = "held" if answer.get("held") else "not held"
        parts.append(f"-> {held} {show(answer.get('results'))}")
    return f"txn {' '.join(parts)}"


def _steps(value: Any) -> str:
    texts = [
        " ".join(map(_word, step))
        for step in (value if is_list_or_tuple(value) else ())
        if is_list_or_tuple(step)
    ]
    return f"[{', '.join(texts)}]"


def _word(value: object) -> str:
    return value if isinstance(value, str) else show(value)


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
    if operation.ended == NEVER:
        return " " * first + "[" + "=" * (width - first - 1) + ">"
    last = max(first + 1, int(place[operation.ended] / scale))
    return " " * first + "[" + "=" * (last - first - 1) + "]"


def cite(op: Operation) -> str:
    """Name an operation and its place in the history."""
    return f"{describe(op)!r} ({op.where})"
