"""Validates the arguments and results of operations. Invalid values raise `MalformedHistory`."""

from typing import Any

from quorate.consistency.check.history import MalformedHistory, Operation
from quorate.consistency.check.values import is_a, show
from quorate.core.structures.type_guards import is_list_or_tuple


def malformed(op: Operation, text: str) -> MalformedHistory:
    return MalformedHistory(f"{op.where}: {text}")


def unexpected(op: Operation, wanted: str, value: object) -> MalformedHistory:
    """Return the error for a value that does not have the `wanted` shape."""
    return malformed(op, f"{wanted}, not {show(value)}")


def listed(op: Operation, value: Any, wanted: str) -> list[Any]:
    """Return `value` as a list. `wanted` describes the expected shape for the error message."""
    if not is_list_or_tuple(value):
        raise unexpected(op, wanted, value)
    return list(value)


def pair(op: Operation, value: Any, wanted: str) -> list[Any]:
    """Return `value` as a list of two items."""
    items = listed(op, value, wanted)
    if len(items) != 2:
        raise unexpected(op, wanted, items)
    return items


def rows(op: Operation, value: Any, wanted: str, *, key_at: int) -> list[list[Any]]:
    """Return `value` as a list of lists, each with a string or int key at index `key_at`."""
    found: list[list[Any]] = []
    for item in listed(op, value, wanted):
        row = listed(op, item, wanted)
        if len(row) <= key_at or not isinstance(row[key_at], str | int):
            raise unexpected(op, wanted, row)
        found.append(row)
    return found


def number(op: Operation, value: Any, wanted: str) -> float | None:
    """Return `value` if it is None or a non-negative number."""
    if value is None:
        return None
    if not is_a(value, int, float) or not value >= 0:
        raise unexpected(op, wanted, value)
    return value
