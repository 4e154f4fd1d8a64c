"""Passes a note, such as a reply's finish reason, along with the result of a run or a step.

Rows store the note beside the result, so untyped callers get the same value as without it.
"""

from collections.abc import Callable
from typing import Any

from quorate.core.values.typed.details import plain_value


class NoteMixin:
    """A mixin for a sequence that has a note outside its items."""

    _note: str = ""


class _NotedList(NoteMixin, list[Any]):
    """A plain result on its way to `read_result`. Programs never see it."""


class _NotedTuple(NoteMixin, tuple[Any, ...]):
    """The same for a tuple."""


def _noted_copy(plain: Any) -> NoteMixin:
    return _NotedTuple(plain) if plain.__class__ is tuple else _NotedList(plain)


def note_of(value: object) -> str:
    """Return the note of a result, or "" if it has none."""
    return vars(value).get("_note", "") if isinstance(value, NoteMixin) else ""


def with_note(value: Any, note: str) -> Any:
    """Attach a note to a `NoteMixin` value, or to a copy of a plain result."""
    if note:
        value = value if isinstance(value, NoteMixin) else _noted_copy(plain_value(value))
        vars(value)["_note"] = note
    return value


def read_result(plain: Any, read: Callable[[Any], Any] | None) -> Any:
    """Convert a plain result for the program. Only a `NoteMixin` type keeps the note."""
    if note := note_of(plain):
        plain = tuple(plain) if tuple in plain.__class__.__mro__ else list(plain)
    value = plain_value(plain) if read is None else read(plain)
    return with_note(value, note) if isinstance(value, NoteMixin) else value
