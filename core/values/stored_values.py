"""Writes and reads the values whose reader can name a `type=`, such as those of keys and jobs.

A read without a type refuses a value whose enum members it would return in their plain form. In a
turn, a write of a key keeps the fields that a typed read of that key has omitted.
"""

from collections import Counter
from contextvars import ContextVar
from enum import Enum
from functools import partial
from typing import Any, Final, Protocol, cast

from quorate.core.errors import UsageError, WrongType
from quorate.core.values import codec, typed
from quorate.core.values.marks import has_enum
from quorate.core.values.typed.details import DecodedValue, plain_value
from quorate.core.values.typed.unread_fields import UnreadFields


class TurnReads(Protocol):
    """The part of an agent's turn that this module uses."""

    unread_fields: dict[tuple[object, str], UnreadFields] | None

    @property
    def closed(self) -> bool: ...


turn_variable: Final = ContextVar[TurnReads | None]("quorate_turn", default=None)
"""The same object as `current_turn` in `hosts/agents/model/turn.py`."""


def encode_for_key(value: object, space: object, key: str) -> bytes:
    """Encode the new value of a key. `space` identifies its namespace, store or agent.

    Raises `UsageError`, `LimitExceeded`.
    """
    data = codec.encode_value(value, marks_enums=True)
    turn = turn_variable.get()
    if turn is None or not turn.unread_fields:  # spares most writes two calls
        return data
    return with_unread(data, value, unread_in_turn(space, key))


def unread_in_turn(space: object, key: str) -> UnreadFields | None:
    """Return the fields that the current turn's typed read of a key has omitted."""
    turn = turn_variable.get()
    if turn is None or not turn.unread_fields or turn.closed:
        return None
    return turn.unread_fields.get((space, key))


def with_unread(data: bytes, value: object, unread: UnreadFields | None) -> bytes:
    """Add the fields that a read has omitted to `data`, the encoding of `value`."""
    return data if unread is None else codec.amended(data, partial(unread.restore, value))


def forget_unread(space: object, key: str, *, is_prefix: bool = False) -> None:
    """Keep a later write of the turn from restoring the fields of a deleted key."""
    turn = turn_variable.get()
    if turn is not None and (unread := turn.unread_fields):
        for place in list(unread):
            if place[0] == space and (place[1].startswith(key) if is_prefix else place[1] == key):
                del unread[place]


def decode_as(
    data: bytes, kind: Any, what: str, key: tuple[object, str] | None = None, default: object = None
) -> Any:
    """Decode a stored value as `read_as` reads it, or as `read_key` does for a (space, key).

    Raises:
        Unreadable: This process cannot decode the value.
        WrongType: The value does not fit, or needs a type.
        UsageError: The `default` of a read without a type shows that the program needs one.
    """
    if kind is object or (kind is None and not has_enum(data)):
        plain = codec.read_value(data, what)
        if default is not None and kind is None:
            check_untyped_read(plain, default, what)
        return plain
    value = codec.read_value(data, what, keeps_bytes=True)
    return read_as(value, kind, what) if key is None else read_key(value, kind, what, *key)


def read_key(value: object, kind: Any, what: str, space: object, key: str) -> Any:
    """Like `read_as`, for a key that the current turn may write afterwards."""
    turn = turn_variable.get()
    if kind in (None, object) or turn is None or turn.closed:
        return read_as(value, kind, what)
    result, unread = read_for_update(value, kind, what)
    if turn.unread_fields:
        turn.unread_fields.pop((space, key), None)
    if unread is not None:
        unread.warn()  # the program may also store the value under another key
        turn.unread_fields = turn.unread_fields or {}
        turn.unread_fields[space, key] = unread
    return result


def read_for_update(value: object, kind: Any, what: str) -> tuple[Any, UnreadFields | None]:
    """Like `read_as`, but also return the fields that the type has not read, if there are any."""
    if kind is None:
        return read_as(value, kind, what), None
    check_enums(value, kind, what)
    return typed.read_for_update(value, kind, what)


def read_as(value: object, kind: Any, what: str) -> Any:
    """Return a result of `codec.decode_with_bytes` as `kind`, which is None if no type was named.

    Raises:
        WrongType: The value does not fit, or needs a type. The message starts with `what`.
    """
    check_enums(value, kind, what)
    return plain_value(value) if kind is None else typed.read(value, kind, what)


def check_enums(value: object, kind: Any, what: str) -> None:
    """Raise `WrongType` if a read as `kind`, a type or a `Hint`, would omit a value's enums."""
    is_marked = type(value) is DecodedValue and has_enum(value.data)
    if is_marked and (kind is None or typed.omits_enums(kind)):
        raise WrongType(
            f"{what} holds an enum member, and this read would return its plain value, which does "
            "not equal it: name the enum, as in type=Status or type=dict[str, Status], or pass "
            "type=object for the plain form"
        )


def check_untyped_read(value: object, default: object, what: str) -> None:
    """Raise `UsageError` if `value` is the plain form of the type of `default`.

    The caller would get one type for a missing key and another for a stored one. An enum with one
    member is a sentinel, and the members of a `StrEnum` or an `IntEnum` equal their values.
    """
    kind = type(default)
    if issubclass(kind, Counter):
        is_plain_form = isinstance(value, dict)
    else:
        is_enum = issubclass(kind, Enum) and not issubclass(kind, str | int) and len(kind) > 1
        is_plain_form = is_enum and _is_member_value(kind, value)
    if is_plain_form:
        raise UsageError(
            f"{what} would be read as the plain value {value!r:.60}, although its default is a "
            f"{kind.__name__}: pass a plain default, and convert the result with {kind.__name__}()"
        )


def _is_member_value(enum: Any, value: Any) -> bool:
    try:
        enum(tuple(cast("list[object]", value)) if isinstance(value, list) else value)
    except ValueError, TypeError:
        return False
    return True
