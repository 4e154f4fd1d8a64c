"""Marks: what an encoded value records beyond its plain form.

A mark is a length or a number that is written in more bytes than it needs. Every CBOR decoder
accepts that, so a reader that knows no marks gets the plain form. cbor2 never writes one itself.
"""

import re
from collections.abc import Callable
from enum import Enum
from functools import cache, lru_cache
from itertools import pairwise
from typing import Any, Final

from quorate.core.errors import UsageError
from quorate.core.system.clock import fresh_random
from quorate.core.values.item_counts import cbor_heads
from quorate.core.values.typed.details import Reordered, UnsetKey
from quorate.core.values.typed.round_trip import ATOMS, class_of
from quorate.core.values.typed.serialize import sorted_members

UNSET: Final = b"\x7a\0\0"
"""Starts the key of a model's field that was not set."""
REORDERED: Final = b"\xbb\0\0\0\0"
"""Starts a map that is sorted in the form without marks."""
TUPLE: Final = b"\x9b\0\0\0\0\0"
"""Starts a tuple."""

# The lookaheads exclude most floats, whose bytes often end in zeros.
UNSET_KEYS: Final = re.compile(UNSET + b"(?!\0\0)")
REORDERED_MAPS: Final = re.compile(REORDERED)
TUPLES: Final = re.compile(TUPLE + b"(?=[\0-\x0f])")
ANY_MARK: Final = re.compile(b"|".join(p.pattern for p in (UNSET_KEYS, REORDERED_MAPS, TUPLES)))

_SECRET: Final = b"\x01" + fresh_random().randbytes(7)
"""It never leaves the process, so no value contains it."""


# --- reading --------------------------------------------------------------------------------------

TAG: Final = int.from_bytes(_SECRET)
"""The CBOR tag that makes the decoder pass a marked item to `with_detail`."""
_TAG_BYTES: Final = b"\xdb" + _SECRET
_TAGGED_MATCH: Final = _TAG_BYTES.replace(b"\\", b"\\\\") + rb"\g<0>"
_unset_key: Final = lru_cache(maxsize=1024)(UnsetKey)


def tag_matches(data: bytes, marks: re.Pattern[bytes]) -> tuple[bytes, int]:
    """Put `TAG` before each match, and count them. A string or a number can contain a match.

    If the decoder then meets as many tags, each match has started an item, and was a mark.
    """
    return marks.subn(_TAGGED_MATCH, data)


def tag_marks(data: bytes, marks: re.Pattern[bytes]) -> bytes:
    """Put `TAG` before each marked item of valid CBOR. It is exact, and slow."""
    cuts = (at for at, _, _ in cbor_heads(data) if data[at] & 31 >= 26 and marks.match(data, at))
    return _TAG_BYTES.join(data[start:end] for start, end in pairwise([0, *cuts, len(data)]))


def with_detail(item: Any) -> object:
    """Return a decoded item as what its mark says."""
    if type(item) is str:
        return _unset_key(item)
    return Reordered(item) if class_of(item) is dict else tuple(item)


# --- tuples ---------------------------------------------------------------------------------------
#
# With a custom encoder, cbor2 is several times slower for every item. So a tuple is encoded as a
# pair of its mark and its items, and the bytes around the mark are deleted afterwards.

_BEFORE_MARK: Final = b"\x82\x58\x19" + _SECRET
_AFTER_MARK: Final = re.compile(
    re.escape(_SECRET) + rb"(?:[\x80-\x97]|\x98.|\x99..|\x9a....)", re.DOTALL
)


@lru_cache(maxsize=64)
def _enclosed_mark(length: int) -> bytes:
    return _SECRET + TUPLE + length.to_bytes(3) + _SECRET


def with_tuple_pairs(value: Any) -> Any:
    """Copy a validated value for the encoder, with the plain forms of its sets and enum members."""
    kind = class_of(value)
    if kind is dict:
        copy = value.copy()
        for key, part in value.items():
            if type(part) not in ATOMS:
                copy[key] = with_tuple_pairs(part)
        return copy
    if kind is list or kind is tuple:
        if not ATOMS.issuperset(map(type, value)):
            value = [part if type(part) in ATOMS else with_tuple_pairs(part) for part in value]
        return value if kind is list else (_enclosed_mark(len(value)), value)
    return _converter(kind)(value)


@lru_cache(maxsize=1024)
def _converter(kind: type) -> Callable[[Any], Any]:
    if issubclass(kind, Enum):
        return lambda member: (
            plain if type(plain := member._value_) in ATOMS else with_tuple_pairs(plain)
        )
    if issubclass(kind, (set, frozenset)):
        return lambda members: with_tuple_pairs(sorted_members(members))
    if kind is Reordered:
        return lambda mapping: Reordered(with_tuple_pairs(dict(mapping)))
    for bases, base in ((dict, frozendict), dict), (list, list), (tuple, tuple):
        if issubclass(kind, bases):
            return lambda value, base=base: with_tuple_pairs(base(value))
    return lambda value: value


def without_tuple_pairs(data: bytes) -> bytes:
    """Turn the pairs in an encoded result of `with_tuple_pairs` into marked lists."""
    return _AFTER_MARK.sub(b"", data.replace(_BEFORE_MARK, b""))


# --- enum members ---------------------------------------------------------------------------------
#
# One mark says that a value has members somewhere. It is the first length or number that can be
# written one size wider, so a read finds it without a search.

_OF_FIXED_SIZE: Final = (
    rb"(?:[\x9b\xbb\xfb].{8}|[\x1b\x3b](?!\0{4}).{8}|[\x9a\xba](?!\0\0).{4}|\xf9..|[\xf4-\xf6])"
    rb"{0,64}+"
)
_WIDENED: Final = (
    rb"(?:[\x18\x38\x58\x78\x98\xb8\xd8][\0-\x17]|[\x19\x39\x59\x79\x99\xb9\xd9]\0"
    rb"|[\x1a\x3a\x5a\x7a\x9a\xba\xda]\0\0[^\0]|[\x1b\x3b\x5b\x7b]\0{4})"
)
_skip_fixed_size: Final = re.compile(_OF_FIXED_SIZE, re.DOTALL).match
has_enum: Final = re.compile(_OF_FIXED_SIZE + _WIDENED, re.DOTALL).match
"""Matches a value with an enum member that does not equal its plain form."""


@cache
def _widened(head: int) -> bytes:
    """Return what replaces the first byte of an item, to write its number one size wider."""
    if (size := head & 31) < 24:
        return bytes((head - size + 24, size))
    return bytes((head + 1,)) + bytes(1 << (size & 3))


def with_enum_mark(data: bytes) -> bytes:
    """Add the mark that `has_enum` finds. Raises `UsageError` if there is no place for it."""
    skipped = _skip_fixed_size(data)
    assert skipped is not None  # it matches nothing, too
    at = skipped.end()
    if at < len(data) and has_enum(marked := data[:at] + _widened(data[at]) + data[at + 1 :]):
        return marked
    raise UsageError(
        "the value cannot be stored, because a read could not tell its enum member from a float, "
        "a bool or None: store it in a list or a dict, or store the member's name"
    )
