"""The index of keys by the cluster time at which they expire.

A key has either a lease or a deadline, so both use the lease field of its record: a value from
`DEADLINE` upwards is `DEADLINE` plus a cluster time. The index rows are in the table of lease
attachments, after those of all leases, and ordered by time.

Readers see `TTL_LEASE` in place of a deadline, and a put with `TTL_LEASE` keeps the key's expiry.
So an `update` can write back the lease that it has read.
"""

from collections.abc import Iterator
from typing import Final

from quorate.core.machine.lease_attachments import KEY
from quorate.core.machine.limits import SCAN_PAGE_RECORDS
from quorate.core.machine.store import ATTACHED
from quorate.core.machine.write_batch import WriteBatch

DEADLINE: Final = 1 << 63
TTL_LEASE: Final = int.from_bytes(b"ttl".ljust(8, b"\0"))

_KIND: Final = bytes((KEY,))
_PREFIX_BYTES: Final = 9


class ExpiryIndex:
    """One row for each key that has a deadline. `field` is the lease field of the key's record."""

    __slots__ = ("_added_index", "_added_ms", "_fx", "now_ms")

    def __init__(self, fx: WriteBatch) -> None:
        self._fx = fx
        self._added_index = self._added_ms = 0
        self.now_ms = 0
        """The cluster time of the last tick; 0 before the first."""

    def add(self, field: int, stored: bytes) -> None:
        fx = self._fx
        fx.put(ATTACHED, field.to_bytes(8) + _KIND + stored, b"\1")
        if fx.index != self._added_index or field - DEADLINE < self._added_ms:
            self._added_index, self._added_ms = fx.index, field - DEADLINE

    def earliest_added_ms(self, index: int) -> int:
        """Return the earliest deadline that the last entry, `index`, has added; 0 if none."""
        return self._added_ms if index == self._added_index else 0

    def remove(self, field: int, stored: bytes) -> None:
        self._fx.delete(ATTACHED, field.to_bytes(8) + _KIND + stored)

    def next_ms(self) -> int | None:
        """Return the earliest deadline, or None if no key has one."""
        rows = self._fx.scan(ATTACHED, DEADLINE.to_bytes(8), None, limit=1)
        return int.from_bytes(rows[0][0][:8]) - DEADLINE if rows else None

    def due(self, now_ms: int) -> Iterator[bytes]:
        """Yield the stored keys whose deadline is `now_ms` or earlier, the earliest first."""
        start, stop = DEADLINE.to_bytes(8), (DEADLINE + now_ms + 1).to_bytes(8)
        while rows := self._fx.scan(ATTACHED, start, stop, limit=SCAN_PAGE_RECORDS):
            yield from (row[_PREFIX_BYTES:] for row, _ in rows)
            start = rows[-1][0] + b"\0"
