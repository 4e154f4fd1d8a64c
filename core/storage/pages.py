"""Reads and verifies the B-trees of an LMDB 0.9 file without LMDB, which trusts every page.

Pages are read with `pread`, so no damage can crash the process or make it loop. The module uses
only the standard library, because `verification.py` also runs it as a script.

The caller must keep the pages of its transaction from being reused.
"""

import json
import os
import sys
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from itertools import chain, islice
from operator import lt
from struct import Struct
from struct import error as ShortRead
from zlib import crc32

WHOLE_FILE = ""
"""Takes the place of a table's name for damage that cannot be confined to some of its keys."""
END = b"\xff" * 512
"""Sorts after every key."""
META_BYTES = 152

_META = Struct("<40x48s48sQQ")  # the free list, the list of tables, last page, transaction
_TREE = Struct("<IHH24xQQ")  # page size (in the free list only), flags, depth, records, root
_PAGE = Struct("<Q2xHHH")  # number, flags, the start and the end of the unused space
_LARGE_PAGE = Struct("<Q2xHI")  # number, flags, pages
_NODE = Struct("<IHH")  # value size or child, flags, key size
_BRANCH, _LEAF, _LARGE = 1, 2, 4
_IS_LARGE, _IS_TABLE = 1, 2
_INTEGER_KEYS = 8

Entry = tuple[bytes, bytes | str]
"""(key, record), or (b"", what is wrong) in the place of a damaged record or page."""
Verdict = tuple[dict[str, str], list[int]]
"""(the first damage of each table or of `WHOLE_FILE`, the numbers of the unreadable pages)"""


class Damage(Exception):
    """Bytes that LMDB cannot have written."""


_UNREADABLE = (Damage, OSError, ShortRead, TypeError, IndexError, OverflowError)


class Pages:
    """The file `handle` as of the transaction whose meta page starts with `meta`.

    `on_page` is called before each page is read, and may raise to end the reading.
    """

    def __init__(self, handle: int, meta: bytes, on_page: Callable[[], object] = tuple) -> None:
        self._handle, self._on_page = handle, on_page
        self._free_list, self._catalog, self._last_page, self._transaction = _META.unpack(meta)
        self._page_bytes: int = _TREE.unpack(self._free_list)[0]
        self._used: bytearray | None = None
        """During `verify`, which pages were seen."""
        self._is_misled = False
        """Whether a pointer or a key of a branch leads to the wrong page."""
        self._bad_pages: list[int] = []

    def verify(self, only: str | None = None) -> Verdict:
        """Verify every page and record.

        With `only`, that table is verified, along with the free list and the list of tables.
        """
        damage: dict[str, str] = {}
        try:
            self.last_freed()
            self._used = bytearray(self._last_page + 1)
            for _, value in self._whole(self._free_list):
                for number in _numbers(value):
                    self._claim(number, 1)
            for name, tree in self._whole(self._catalog):
                table = name.decode(errors="replace")
                if only not in (None, table) or len(tree) != _TREE.size:  # a foreign file
                    continue
                records = 0
                for _, value in self._entries(tree, crc32(name)):
                    records += 1
                    if isinstance(value, str):
                        damage.setdefault(table, f"{value}, in table {table!r}")
                is_complete = table in damage or records == _TREE.unpack(tree)[3]
                _require(is_complete, f"table {table!r} has lost records")
            # A wrong pointer can lead to an outdated page, whose checksums are all valid.
            _require(not self._is_misled, "its index leads to a wrong page")
        except _UNREADABLE as error:
            damage[WHOLE_FILE] = str(error)
        return damage, self._bad_pages

    def last_freed(self) -> Sequence[int]:
        """Return the pages that the transaction has replaced or dropped.

        Raises `Damage` if it has another number than the one under which it freed them.
        """
        key, value = next(self._entries(self._free_list, None, END, reverse=True), (b"", ""))
        if isinstance(value, str):
            return ()
        _require(int.from_bytes(key) == self._transaction, "a meta page is invalid")
        return _numbers(value)

    def read(self, table: str, key: bytes, *, reverse: bool) -> Iterator[tuple[bytes, bytes]]:
        """Yield the records of a table from `key` on, or those before `key` in reverse.

        Raises `Damage` wherever a record could be missing, which is anywhere between the intact
        records on both sides of a damaged one.
        """
        name = table.encode()
        tree = dict(self._whole(self._catalog)).get(name, b"")
        _require(tree, "the table is missing")
        ahead = _intact(self._entries(tree, crc32(name), key, reverse=reverse))
        first = list(islice(ahead, 1))
        if key not in dict(first):
            next(_intact(self._entries(tree, crc32(name), key, reverse=not reverse)), None)
        return chain(first, ahead)

    def _whole(self, tree: bytes) -> list[tuple[bytes, bytes]]:
        """Return the records of one of LMDB's own trees, which have no checksums."""
        records = list(_intact(self._entries(tree, None)))
        _require(len(records) == _TREE.unpack(tree)[3], "a list of pages or tables is incomplete")
        return records

    def _entries(
        self, tree: bytes, seed: int | None, start: bytes = b"", *, reverse: bool = False
    ) -> Iterator[Entry]:
        _, flags, depth, _, root = _TREE.unpack(tree)
        is_free_list = tree is self._free_list
        # Other flags change how LMDB compares keys. Those of the free list include the file's own.
        _require(flags & 0x7E == is_free_list * _INTEGER_KEYS, "a table has unknown flags")
        _require(bool(depth) == (root < 1 << 63), "a table has no root")

        def walk(number: int, depth: int, low: bytes, high: bytes) -> Iterator[Entry]:
            try:
                keys, values = self._parse(number, tree, is_leaf=depth == 1)
                if is_free_list:
                    keys = [key[::-1] for key in keys]
                if depth > 1:
                    keys[0] = low  # LMDB ignores the first key of a branch
                ends = [*keys[1:], high]
                if keys[0] < low or keys[-1] >= high:
                    # If that key is intact, a branch above sends writes to the wrong pages.
                    at = 0 if keys[0] < low else -1
                    self._is_misled |= depth > 1 or bool(
                        self._record(keys[at], values[at], seed)[0]
                    )
                _require(
                    low <= keys[0] and all(map(lt, keys, ends, strict=False)),
                    "its keys are out of order",
                )
            except _UNREADABLE as error:
                self._bad_pages.append(number)
                yield b"", f"page {number} is unreadable ({error})"
                return
            first = bisect_left(keys, start) if depth == 1 or reverse else bisect_right(ends, start)
            for at in reversed(range(first)) if reverse else range(first, len(keys)):
                if depth > 1:
                    yield from walk(int(values[at]), depth - 1, keys[at], ends[at])
                else:
                    yield self._record(keys[at], values[at], seed)

        return walk(root, depth, b"", END) if depth else iter(())

    def _parse(
        self, number: int, tree: bytes, *, is_leaf: bool
    ) -> tuple[list[bytes], list[bytes | int]]:
        """Return the keys of a page, and for each a child, a record or a large record's place."""
        self._claim(number, 1)
        page = os.pread(self._handle, self._page_bytes, number * self._page_bytes)
        own_number, kind, lower, upper = _PAGE.unpack_from(page)
        is_valid = (own_number, kind) == (number, _LEAF if is_leaf else _BRANCH)
        _require(is_valid and _PAGE.size < lower <= upper, "its header is invalid")
        keys: list[bytes] = []
        values: list[bytes | int] = []
        plain = _IS_TABLE * (tree is self._catalog)
        offsets = memoryview(page)[_PAGE.size : lower].cast("H")
        _require(min(offsets) == upper, "its index is invalid")
        for at in offsets:
            size, flags, key_bytes = _NODE.unpack_from(page, at)
            end = at + 8 + key_bytes
            keys.append(page[at + 8 : end])
            if not is_leaf:
                values.append(size | flags << 32)
                size = 0
            elif flags in (0, plain):
                values.append(page[end : end + size])
            else:
                _require(flags == _IS_LARGE, "a record has unknown flags")
                values.append(int.from_bytes(page[end : end + 8], "little") << 32 | size)
                size = 8
            upper += (9 + key_bytes + size) & ~1
        # LMDB leaves no holes in a page, so a record that the index has lost shows here.
        _require(upper == self._page_bytes, "its records do not fill it")
        return keys, values

    def _record(self, key: bytes, record: bytes | int, seed: int | None) -> Entry:
        try:
            if isinstance(record, int):
                record = self._read_large(*divmod(record, 1 << 32))
        except _UNREADABLE as error:
            return b"", f"the record {key[:64].hex()} (hex) is unreadable ({error})"
        # The format is that of `checksums.py`.
        if seed is None or crc32(record[4:], crc32(key, seed)).to_bytes(4, "little") == record[:4]:
            return key, record
        return b"", f"the record {key[:64].hex()} (hex) fails its checksum"

    def _read_large(self, number: int, size: int) -> bytes:
        at = number * self._page_bytes
        own_number, kind, count = _LARGE_PAGE.unpack(os.pread(self._handle, _PAGE.size, at))
        is_valid = (own_number, kind) == (number, _LARGE) and size < count * self._page_bytes
        _require(is_valid, "its header is invalid")
        self._claim(number, count)
        return os.pread(self._handle, size, at + _PAGE.size)

    def _claim(self, number: int, count: int) -> None:
        self._on_page()
        _require(2 <= number <= self._last_page + 1 - count, "a page is outside the file")
        if self._used is not None:
            self._is_misled |= 1 in self._used[number : number + count]
            self._used[number : number + count] = b"\1" * count


def _numbers(record: bytes) -> Sequence[int]:
    """Return the pages in a record of the free list."""
    count = int.from_bytes(record[:8], "little")
    _require(8 * count + 8 <= len(record), "its free list is cut short")
    return memoryview(record)[8 : 8 * count + 8].cast("Q")


def _intact(entries: Iterator[Entry]) -> Iterator[tuple[bytes, bytes]]:
    for key, record in entries:
        if isinstance(record, str):
            raise Damage(record)
        yield key, record


def _require(condition: object, otherwise: str) -> None:
    if not condition:
        raise Damage(otherwise)


if __name__ == "__main__":
    json.dump(Pages(0, bytes.fromhex(sys.argv[1])).verify(), sys.stdout)
