"""Encodes user values for CRDTs, and validates wire data.

Equal values must have equal bytes, so dict keys are sorted before encoding. The structure of wire
data is always validated. Value bytes are passed on unchanged and are decoded only when read.
"""

import sys
from collections.abc import Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final, cast
from uuid import UUID  # tidy-ok: only the type of a value

from quorate.core.errors import LimitExceeded
from quorate.core.structures.type_guards import is_dict, is_list, is_list_or_tuple
from quorate.core.values.codec import (
    Malformed,
    decode_value,
    encode_value,
    recode,
    show_value,
    without_details,
)
from quorate.core.values.marks import with_tuple_pairs, without_tuple_pairs
from quorate.core.values.typed import as_plain

FIELD: Final = b"\xff"
"""Precedes the name of a map's field in a read. No encoded value starts with this byte."""
EXACT: Final = b""
"""Precedes the arguments of `Crdt.value_for` in a read."""


def element_bytes(value: object, bytes_max: int, what: str, *, keeps_tuples: bool = False) -> bytes:
    """Return the canonical bytes of a value. In a set, a tuple is the same element as a list.

    Raises `UsageError` if it cannot be encoded, and `LimitExceeded` above `bytes_max`.
    """
    data = without_details(encode_value(value))
    if isinstance(value, dict | list | tuple):
        ordered = _ordered(as_plain(cast("object", value)))
        data = recode_with_tuples(ordered) if keeps_tuples else recode(ordered)
    if len(data) > bytes_max:
        raise LimitExceeded(f"{what} of {len(data)} bytes exceeds the limit of {bytes_max}")
    return data


def recode_with_tuples(value: object) -> bytes:
    """Like `recode`, but a tuple stays one."""
    return without_tuple_pairs(recode(with_tuple_pairs(value)))


def as_stored(value: object) -> Any:
    """Return `value` as a read would return it. Raises `UsageError` if it cannot be encoded."""
    return decode_value(without_details(encode_value(value)))


def alike(value: object) -> list[bytes]:
    """Return the encodings of `value` and of equal numbers, such as 1, 1.0 and True."""
    found = [value]
    if isinstance(value, int | float | Decimal):
        for kind in (bool, int, float, Decimal):
            with suppress(OverflowError, ValueError):  # infinity and NaN
                found.append(kind(value))
        found.append(-0.0)
    return list({element_bytes(one, sys.maxsize, ""): None for one in found if one == value})


def exactly(among: Sequence[bytes]) -> Sequence[bytes]:
    """Mark a partial read as one whose answer must equal that from the whole value."""
    return among if EXACT in among else [EXACT, *among]


def has_one_encoding(value: Any) -> bool:
    """Return whether all values that equal a decoded value have the same bytes."""
    if isinstance(value, dict | list | tuple):
        parts = cast("Any", value.items() if isinstance(value, dict) else value)
        return all(map(has_one_encoding, parts))
    return value is None or type(value) in (str, bytes, UUID)


def _ordered(value: object) -> object:
    """Sort all dict keys by their encoding. The value was already encoded, so depth is bounded."""
    if is_dict(value):
        return {key: _ordered(value[key]) for key in sorted(value, key=recode)}
    if not is_list_or_tuple(value):
        return value
    return (tuple if isinstance(value, tuple) else list)(map(_ordered, value))


def shown(data: bytes, kind: str) -> Any:
    """Decode a value, or return an `Unreadable` instance if this host cannot."""
    return show_value(data, "a value in a", kind)


def count_text(fewest: int, most: int) -> str:
    """Format an argument count, such as "1 argument" or "2 to 3 arguments"."""
    count = str(most) if fewest == most else f"{fewest} to {most}"
    return f"{count} argument{'' if most == 1 else 's'}"


# --- validation of wire data ----------------------------------------------------------------------


def natural(value: object, what: str, least: int = 0) -> int:
    """An int of at least `least` and below 2**64. Raises Malformed naming `what`."""
    if type(value) is not int or not least <= value < 1 << 64:
        raise Malformed(f"{what} must be an int from {least} below 2**64")
    return value


def whole(value: object, what: str, bits_max: int) -> int:
    """An int of at most `bits_max` bits. Raises Malformed."""
    if type(value) is not int or value.bit_length() > bits_max:
        raise Malformed(f"{what} must be an int of at most {bits_max} bits")
    return value


def listed(value: object, what: str, length: int | None = None) -> list[Any]:
    """A list, of `length` items if given. Raises Malformed."""
    if not is_list(value):
        raise Malformed(f"{what} must be a list")
    if length is not None and len(value) != length:
        raise Malformed(f"{what} must have {length} items, not {len(value)}")
    return value


def value_bytes(value: object, what: str) -> bytes:
    """The bytes of one value. Raises Malformed."""
    if type(value) is not bytes:
        raise Malformed(f"{what} must be bytes")
    return value


def named(index: object, actors: list[int]) -> int:
    """Look up an actor by its index in the context. Raises `Malformed`."""
    if type(index) is not int or not 0 <= index < len(actors):
        raise Malformed("an actor's index is outside of the causal context")
    return actors[index]
