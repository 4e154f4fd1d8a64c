"""Tracks what is attached to each lease, so that it can be removed when the lease ends.

A row `lease, kind, key` exists exactly while that item belongs to the lease, and the lease's record
counts its rows. Rows are ordered by kind and key, so every host removes them in the same order.
Callers must check `room` before `attach`.
"""

from struct import Struct
from typing import Final

from quorate.core.machine.limits import AGENT_FENCES_KEPT, LEASE_ATTACHMENTS_MAX
from quorate.core.machine.records import LeaseRecord
from quorate.core.machine.store import ATTACHED, LEASES
from quorate.core.machine.write_batch import WriteBatch

KEY: Final = 1
LOCK: Final = 2
ELECTION: Final = 3
NAME: Final = 4
AGENT_OWNER: Final = 5
"""An agent that the lease owns."""

REVOKED: Final = 1 << 63
"""Added to the ID of a lease that was revoked behind its holder's back. Nobody renews the lease
with that ID, which keeps the holder's locks taken.
"""

_LEASE: Final = Struct(">QQQ")
_PRESENT: Final = b"\x01"


def lease_key(lease: int) -> bytes:
    return lease.to_bytes(8, "big")


def _prefix(lease: int) -> bytes:
    """Rows from `REVOKED` upwards are the expiry index, so those of such a lease are under 0."""
    return lease.to_bytes(8 if lease < REVOKED else 16)


class Attachments:
    """Lease records and their rows."""

    __slots__ = ("_fx", "_granted")

    def __init__(self, fx: WriteBatch) -> None:
        self._fx = fx
        self._granted: dict[int, int] = {}
        """A cache of the generations of valid leases."""

    def lease(self, lease: int) -> LeaseRecord | None:
        data = self._fx.get(LEASES, lease.to_bytes(8, "big"))
        if data is None:
            return None
        ttl_ms, generation, attached = _LEASE.unpack(data)
        return LeaseRecord(lease, ttl_ms, generation, attached)

    def granted_before(self, lease: int, revision: int) -> bool:
        """Return whether the lease exists and was granted before `revision`."""
        granted = self._granted.get(lease)
        if granted is None:
            record = self.lease(lease)
            if record is None:
                return False
            if len(self._granted) >= AGENT_FENCES_KEPT:
                self._granted.clear()
            granted = self._granted[lease] = record.generation
        return granted < revision

    def put_lease(self, record: LeaseRecord) -> None:
        packed = _LEASE.pack(record.ttl_ms, record.generation, record.attached)
        self._fx.put(LEASES, lease_key(record.id), packed)

    def leases(self, after: int, limit: int | None) -> list[LeaseRecord]:
        """Return the leases with an ID above `after`, in order."""
        rows = self._fx.scan(LEASES, lease_key(after + 1), None, limit=limit)
        return [LeaseRecord(int.from_bytes(key, "big"), *_LEASE.unpack(data)) for key, data in rows]

    def room(self, lease: int) -> int | None:
        """Return how many more items can be attached, or None if the lease does not exist."""
        record = self.lease(lease)
        return None if record is None else LEASE_ATTACHMENTS_MAX - record.attached

    def attach(self, lease: int, kind: int, key: bytes) -> None:
        row = _prefix(lease) + kind.to_bytes() + key
        if self._fx.get(ATTACHED, row) is None:
            self._fx.put(ATTACHED, row, _PRESENT)
            self._count(lease, 1)

    def detach(self, lease: int, kind: int, key: bytes) -> None:
        row = _prefix(lease) + kind.to_bytes() + key
        if self._fx.get(ATTACHED, row) is not None:
            self._fx.delete(ATTACHED, row)
            self._count(lease, -1)

    def move(self, old_lease: int, lease: int, kind: int, key: bytes) -> None:
        """Move an item from one lease to another. 0 means no lease."""
        if old_lease:
            self.detach(old_lease, kind, key)
        if lease:
            self.attach(lease, kind, key)

    def keys(self, lease: int, kind: int, prefix: bytes) -> set[str]:
        """Return the keys of a lease's items of one kind that begin with `prefix`."""
        head = _prefix(lease) + kind.to_bytes()
        rows = self._fx.scan(ATTACHED, head + prefix, head + prefix + b"\xff")
        return {row[len(head) :].decode() for row, _ in rows}

    def take_all(self, lease: int) -> list[tuple[int, bytes]]:
        """Removes the lease and its rows; returns (kind, key) of each, in order."""
        start = _prefix(lease)
        rows = self._fx.scan(ATTACHED, start, start + b"\xff")
        for row, _ in rows:
            self._fx.delete(ATTACHED, row)
        self._fx.delete(LEASES, lease_key(lease))
        self._granted.pop(lease, None)
        self._fx.held_fences.clear()
        return [(row[len(start)], row[len(start) + 1 :]) for row, _ in rows]

    def _count(self, lease: int, change: int) -> None:
        record = self.lease(lease)
        if record is not None:
            self.put_lease(record._replace(attached=record.attached + change))
