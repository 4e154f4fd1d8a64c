"""The tombstones of the stores' strong records, from command version 9 on.

They have a table of their own, so that listings do not walk over them. A tombstone hides older
eventual writes, which only the store's replicas know. Those therefore decide when it is collected
(`consistency/store/tombstones.py`).

A key's versions must never repeat, or a late compare-and-set could match a newer value. Each
namespace has a *version floor*, the highest collected version, and new keys start above it.
"""

from collections.abc import Callable
from typing import Any

from quorate.core.machine.commands import TOMBSTONES_VERSION
from quorate.core.machine.kv import HEADER, HEADER_BYTES, KvSpace, record_of, stored_key
from quorate.core.machine.limits import SCAN_PAGE_RECORDS, TOMBSTONES_MAX, TOMBSTONES_SCAN_BYTES_MAX
from quorate.core.machine.records import KvRecord
from quorate.core.machine.results import MALFORMED, Result
from quorate.core.machine.store import KV, TOMBSTONES
from quorate.core.machine.write_batch import STORE_PREFIX, WriteBatch
from quorate.core.values import codec


def _is_tombstone(row: bytes) -> bool:
    """Return whether a row has no lease and holds `[stamp, None]` with the stamp of a clock."""
    value = row[HEADER_BYTES : HEADER_BYTES + 12]
    return value[:2] + value[10:] == b"\x82\x1b\xf6" and not HEADER.unpack_from(row)[3]


class Tombstones:
    """The table of tombstones. Rows have the same keys and format as in the key-value table.

    The row of a namespace's empty key is `[floor, cursor]`. The cursor is where the search for
    tombstones of earlier command versions continues, or None once it has ended.
    """

    __slots__ = ("_fx", "_kv", "version")

    def __init__(self, fx: WriteBatch, kv: KvSpace, version: Callable[[], int]) -> None:
        self._fx = fx
        self._kv = kv
        self.version = version

    def applies_to(self, ns: str) -> bool:
        """Return whether the namespace's tombstones belong in this table."""
        return ns.startswith(STORE_PREFIX) and self.version() >= TOMBSTONES_VERSION

    def revive(self, ns: str, stored: bytes, revision: int) -> bytes | None:
        """Return the row that a new key continues: its tombstone, one at the floor, or None.

        The caller must overwrite that row in the key-value table.
        """
        if (row := self._fx.get(TOMBSTONES, stored)) is not None:
            self._fx.delete(TOMBSTONES, stored)
        elif floor := self.version_floor(ns):
            row = HEADER.pack(revision, 0, floor, 0)
        self._kv.count += row is not None
        return row

    def move(self, stored: bytes, row: bytes) -> None:
        """Move a tombstone here from the key-value table."""
        self._fx.delete(KV, stored)
        self._kv.count -= 1
        self._fx.put(TOMBSTONES, stored, row)

    def collect(self, command: list[Any]) -> Result:
        """Delete the tombstones that still have the given versions, and move some old ones here.

        Returns `[revision, number deleted]`. No read of a value changes, so the revision stays.
        """
        _, _, ns, versions = command
        if not self.applies_to(ns):
            return MALFORMED
        floor, cursor = self._progress(ns)
        deleted = 0
        for key, version in versions:
            row = self._fx.get(TOMBSTONES, stored := stored_key(ns, key))
            if row is not None and record_of(key, row).version == version:
                self._fx.delete(TOMBSTONES, stored)
                floor, deleted = max(floor, version), deleted + 1
        if cursor is not None:
            cursor = self._migrate(ns, cursor)
        self._fx.put(TOMBSTONES, stored_key(ns, ""), codec.dumps([floor, cursor]))
        return [self._fx.revision, deleted]

    def _migrate(self, ns: str, cursor: bytes) -> bytes | None:
        """Move the tombstones among a bounded number of rows, and return the next cursor."""
        rows = size_bytes = 0
        while rows < TOMBSTONES_MAX and size_bytes < TOMBSTONES_SCAN_BYTES_MAX:
            page = self._fx.scan(KV, cursor, _end_of(ns), limit=SCAN_PAGE_RECORDS)
            for stored, row in page:
                rows, size_bytes = rows + 1, size_bytes + len(row)
                if _is_tombstone(row):
                    self.move(stored, row)
            if len(page) < SCAN_PAGE_RECORDS:
                return None
            cursor = page[-1][0] + b"\0"
        return cursor

    def _progress(self, ns: str) -> tuple[int, bytes | None]:
        start = stored_key(ns, "")
        data = self._fx.get(TOMBSTONES, start)
        return (0, start) if data is None else tuple(codec.loads(data))

    # --- reads ------------------------------------------------------------------------------------

    def version_floor(self, ns: str) -> int:
        """Return the highest version among the namespace's collected tombstones, or 0."""
        return self._progress(ns)[0]

    def has_any(self, ns: str) -> bool:
        """Return whether the namespace may have, or may have had, a tombstone."""
        return bool(self._fx.scan(TOMBSTONES, stored_key(ns, ""), _end_of(ns), limit=1))

    def is_migrated(self, ns: str) -> bool:
        """Return whether the key-value table is known to have no tombstone of the namespace."""
        return self._progress(ns)[1] is None

    def page(self, ns: str, after: str, limit: int) -> list[KvRecord]:
        """Return the namespace's first tombstones after the key `after`."""
        rows = self._fx.scan(TOMBSTONES, stored_key(ns, after + "\0"), _end_of(ns), limit=limit)
        return [record_of(stored.partition(b"\0")[2].decode(), row) for stored, row in rows]


def _end_of(ns: str) -> bytes:
    return ns.encode() + b"\1"
