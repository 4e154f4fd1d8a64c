"""Grants, revokes and expires leases. A lease and its attachments are removed at one revision.

This module has no clock. The leader (`lease_clock.py`) proposes an expiry with the lease's
generation and its own term. The expiry applies only to that grant and only in an entry of that
term, so a copy resent to a later leader is ignored.
"""

from collections.abc import Callable
from typing import Any

from quorate.core.machine.lease_attachments import ELECTION, KEY, LOCK, REVOKED, Attachments
from quorate.core.machine.records import LeaseRecord
from quorate.core.machine.results import (
    LEASE_EXISTS,
    LEASE_EXPIRED,
    STALE_GENERATION,
    STALE_TERM,
    Result,
)
from quorate.core.machine.write_batch import WriteBatch

OnGone = Callable[[int, bytes], None]
"""Called with (lease, key of the attached item)."""


class Leases:
    """The lease commands. `on_gone` maps each attachment kind to its cleanup function."""

    __slots__ = ("_attachments", "_fx", "_on_expired", "_on_gone", "count")

    def __init__(
        self,
        fx: WriteBatch,
        attachments: Attachments,
        on_gone: dict[int, OnGone],
        on_key_expired: OnGone,
        count: int,
    ) -> None:
        self._fx = fx
        self._attachments = attachments
        self._on_gone = on_gone
        self._on_expired = on_gone | {KEY: on_key_expired}
        self.count = count

    def grant(self, command: list[Any]) -> Result:
        """[revision, lease, ttl_ms, generation]"""
        _, _, ttl_ms, lease = command
        fx = self._fx
        if lease and self._is_taken(lease):
            return LEASE_EXISTS
        revision = fx.next_revision()
        if not lease:
            lease = revision
            while self._is_taken(lease):
                lease += 1
        self._start(lease, ttl_ms)
        fx.event("lease.granted", str(lease), b"", revision, lease)
        return [revision, lease, ttl_ms, revision]

    def _is_taken(self, lease: int) -> bool:
        return any(map(self._attachments.lease, (lease, REVOKED + lease)))

    def _start(self, lease: int, ttl_ms: int) -> None:
        self._attachments.put_lease(LeaseRecord(lease, ttl_ms, self._fx.revision, 0))
        self.count += 1
        self._fx.lease_changes.append((lease, ttl_ms, self._fx.revision))

    def revoke(self, command: list[Any]) -> Result:
        """[revision, number of attached items removed], and True if another had revoked it."""
        _, _, lease, *by_another = command
        if (record := self._attachments.lease(lease)) is not None:
            return self._end(record, "lease.revoked", keeps_locks=bool(by_another))
        if not by_another and (record := self._attachments.lease(REVOKED + lease)) is not None:
            return [*self._end(record, ""), True]
        return LEASE_EXPIRED

    def expire(self, command: list[Any]) -> Result:
        """[revision, number of attached items removed]"""
        _, _, lease, generation, term = command
        if term not in (0, self._fx.term):
            return STALE_TERM
        record = self._attachments.lease(lease)
        if record is None:
            return LEASE_EXPIRED
        if record.generation != generation:
            return STALE_GENERATION
        return self._end(record, "lease.expired")

    def _end(self, record: LeaseRecord, kind: str, *, keeps_locks: bool = False) -> Result:
        fx = self._fx
        revision = fx.next_revision()
        attachments = self._attachments.take_all(record.id)
        if keeps_locks and any(attached[0] in (LOCK, ELECTION) for attached in attachments):
            self._start(REVOKED + record.id, record.ttl_ms)
        self.count -= 1
        fx.lease_changes.append((record.id, 0, record.generation))
        if record.id < REVOKED:
            fx.event(kind, str(record.id), None, record.generation, record.id)
        on_gone = self._on_expired if kind == "lease.expired" else self._on_gone
        for attached_kind, key in attachments:
            on_gone[attached_kind](record.id % REVOKED, key)
        return [revision, len(attachments)]
