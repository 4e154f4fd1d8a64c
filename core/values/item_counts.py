"""Counts the items of CBOR and MessagePack without building them.

One byte can decode to a list of 80 bytes, so a limit on bytes does not bound the memory of a
decoder. A regular expression skips the short items, so Python code runs only for long strings.
"""

import re
from collections.abc import Iterator
from functools import cache
from typing import Final, Literal, NamedTuple

ITEMS_MAX: Final = (2 << 20) + (64 << 10)
"""Room for the keys and items of the largest value, or for any two values of 1 MiB. Data with no
more bytes than this needs no count."""
RUN_ITEMS: Final = 4096

Format = Literal["cbor", "msgpack"]


class _Syntax(NamedTuple):
    item: re.Pattern[bytes]
    """Matches a scalar of less than 256 bytes, or the header of a list or a map."""
    run: re.Pattern[bytes]
    """Matches up to `RUN_ITEMS` of them."""
    long_headers: dict[int, tuple[int, int]]
    """The first byte of a longer string -> the bytes of its length, and those that follow it."""


def _sized(*firsts: int, lengths: range) -> bytes:
    """Return a pattern for a byte that is one of `firsts` plus a length, and that many bytes."""
    choices = (b"\\x%02x.{%d}" % (first + size, size) for size in lengths for first in firsts)
    return b"(?:%b)" % b"|".join(choices)


def _cbor(short: bytes) -> tuple[bytes, dict[int, tuple[int, int]]]:
    def headers(majors: tuple[int, ...]) -> bytes:
        def firsts(*infos: int) -> bytes:
            return b"".join(b"\\x%02x" % (major << 5 | info) for major in majors for info in infos)

        wide = (b"[%b].{%d}" % (firsts(24 + power), 1 << power) for power in range(4))
        return b"|".join((b"[%b]" % firsts(*range(24), 28, 29, 30, 31), *wide))

    length = rb"(?:[\x58\x78]|[\x59\x79]\0|[\x5a\x7a]\0{3}|[\x5b\x7b]\0{7})"
    strings = _sized(0x40, 0x60, lengths=range(24)), length + short, rb"[\x5c-\x5f\x7c-\x7f]"
    plain = b"(?:%b)" % b"|".join((headers((0, 1, 4, 5, 7)), *strings))
    tag = b"(?:%b)" % headers((6,))
    # A tag and its content are one item of a value, and so are the parts of a Decimal.
    item = rb"%b|\xc4\x82%b(?:%b)?+%b|%b(?:%b)?+" % (plain, plain, tag, plain, tag, plain)
    return item, {first + at: (1 << at, 0) for first in (0x58, 0x78) for at in range(4)}


def _msgpack(short: bytes) -> tuple[bytes, dict[int, tuple[int, int]]]:
    choices = (
        rb"[\0-\xa0\xc0-\xc3\xe0-\xff]|[\xcc\xd0].|[\xcd\xd1\xd4\xdc\xde].{2}",
        rb"[\xca\xce\xd2\xdd\xdf].{4}|[\xcb\xcf\xd3].{8}|\xd5.{3}|\xd6.{5}|\xd7.{9}|\xd8.{17}",
        _sized(0xA0, lengths=range(1, 32)),
        rb"(?:[\xc4\xd9]|[\xc5\xda]\0|[\xc6\xdb]\0{3})" + short,
        rb"(?:\xc7|\xc8\0|\xc9\0{3})" + short + b".",
    )
    long = {0xC5: (2, 0), 0xDA: (2, 0), 0xC6: (4, 0), 0xDB: (4, 0), 0xC8: (2, 1), 0xC9: (4, 1)}
    return b"|".join(choices), long


@cache
def _syntax(format_: Format) -> _Syntax:
    item, long_headers = (_cbor if format_ == "cbor" else _msgpack)(_sized(0, lengths=range(256)))
    run = b"(?:%b){0,%d}+" % (item, RUN_ITEMS)
    return _Syntax(re.compile(item, re.DOTALL), re.compile(run, re.DOTALL), long_headers)


def count_items(data: bytes | bytearray | memoryview, format_: Format, most: int) -> int:
    """Count the items, including the keys of maps. Stop soon after `most`, or at a cut-off item."""
    item, run, long_headers = _syntax(format_)
    at = count = 0
    while at < len(data) and count <= most:
        end = match.end() if (match := run.match(data, at)) else at
        if end < len(data) and item.match(data, end):
            count += RUN_ITEMS
            at = end
            continue
        count += len(item.findall(data, at, end))
        if end == len(data) or data[end] not in long_headers:
            break
        width, extra = long_headers[data[end]]
        at = end + 1 + width + extra + int.from_bytes(data[end + 1 : end + 1 + width])
        count += 1
    return count


def cbor_heads(data: bytes, at: int = 0) -> Iterator[tuple[int, int, int]]:
    """Yield the start and the end of each head from `at` on, and how many items it encloses.

    The head of a string includes its content.
    """
    while (start := at) < len(data):
        major, size = divmod(data[at], 32)
        at += 1
        if size >= 24:
            width = 1 << (size & 3)
            size = int.from_bytes(data[at : at + width])
            at += width
        at += size if major in (2, 3) else 0
        yield start, at, (0, 0, 0, 0, size, 2 * size, 1, 0)[major]


class ItemBudget:
    """The items that the parts of one message may still have."""

    def __init__(self) -> None:
        self._left = ITEMS_MAX

    def spend(self, data: bytes, format_: Format) -> None:
        """Count the items of a part that is about to be decoded. Raises `ValueError`."""
        self._left -= count_items(data, format_, self._left)
        if self._left < 0:
            raise ValueError(f"it has more than {ITEMS_MAX} items")
