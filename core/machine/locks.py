"""The state machine's locks and elections: one holder with a token, and a FIFO queue of waiters.

The token, or an election's term, is the revision of the grant. Revisions only grow and a lock is
granted at most once per revision, so tokens are never reused, even after the lock's record is
deleted. A waiter is removed in the command that ends its lease, so a new holder always has a valid
lease.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from quorate.core.machine import owners
from quorate.core.machine.lease_attachments import Attachments
from quorate.core.machine.limits import LINES_KEPT, LINES_KEPT_WAITERS_MIN, QUEUE_WAITERS_MAX
from quorate.core.machine.line import Line, decode
from quorate.core.machine.records import Claimant
from quorate.core.machine.results import LEASE_EXPIRED, LEASE_FULL, NOT_HOLDER, QUEUE_FULL, Result
from quorate.core.machine.write_batch import Effects


class Queues:
    """All locks, or all elections. `kind` prefixes their events, and `thing` is their attachment
    kind.
    """

    __slots__ = ("_attachments", "_fx", "_kept", "_kind", "_table", "_thing", "count")

    def __init__(
        self, fx: Effects, attachments: Attachments, table: str, kind: str, thing: int, count: int
    ) -> None:
        self._fx = fx
        self._attachments = attachments
        self._table = table
        self._kind = kind
        self._thing = thing
        self._kept: dict[str, Line] = {}
        """A cache of long queues, which avoids decoding them for every change."""
        self.count = count

    # --- commands ---------------------------------------------------------------------------------

    def acquire(self, command: list[Any]) -> Result:
        """Return `[revision, token, position]`.

        The last two are (token, 0) if granted, (0, position >= 1) if queued, and otherwise (0, -1).
        """
        _, _, name, lease, owner, value, wait = command
        fx = self._fx
        room = self._attachments.room(lease)
        if room is None:
            return LEASE_EXPIRED
        line = self.get(name)
        if line is not None:
            if line.is_held_by(lease, owner):
                return [fx.revision, line.token, 0]
            place = line.place_of(lease, owner)
            if place or not wait:
                return [fx.revision, 0, place or -1]
            if len(line) >= QUEUE_WAITERS_MAX:
                return QUEUE_FULL
        if room < 1:
            return LEASE_FULL
        revision = fx.next_revision()
        claimant = Claimant(lease, owner, value)
        self._attachments.attach(lease, self._thing, name.encode())
        if line is None:
            self.count += 1
            self._granted(name, Line(revision, claimant))
            return [revision, revision, 0]
        line.join(claimant)
        self._put(name, line)
        fx.event(f"{self._kind}.queued", name, value, line.token, lease, owner)
        return [revision, 0, len(line)]

    def release(self, command: list[Any]) -> Result:
        """[revision, 1 if it held the lock or 0 if it only left the queue]"""
        _, _, name, lease, owner, token = command
        line = self.get(name)
        if line is None:
            return NOT_HOLDER
        if line.is_held_by(lease, owner) and token in (0, line.token):
            revision = self._fx.next_revision()
            still = self._pass_on(name, line) and line.stands_on(lease)
            self._detach(lease, name, still)
            return [revision, 1]
        if token or not line.waits(lease, owner):
            return NOT_HOLDER
        revision = self._fx.next_revision()
        line.leave(lease, owner)
        self._put(name, line)
        self._detach(lease, name, line.stands_on(lease))
        self._fx.event(f"{self._kind}.left", name, None, line.token, lease, owner)
        return [revision, 0]

    def proclaim(self, command: list[Any]) -> Result:
        """[revision, term]"""
        _, _, name, term, value = command
        line = self.get(name)
        if line is None or line.token != term:
            return NOT_HOLDER
        revision = self._fx.next_revision()
        holder = line.holder = line.holder._replace(value=value)
        self._put(name, line)
        self._fx.event(f"{self._kind}.proclaimed", name, value, term, holder.lease, holder.owner)
        return [revision, term]

    # --- helpers ----------------------------------------------------------------------------------

    def on_lease_gone(self, lease: int, key: bytes) -> None:
        """Remove the claims of an ended lease: first the waiters, then the holder."""
        name = key.decode()
        line = self.get(name)
        if line is None:
            return
        for waiter in line.leave_all(lease):
            left = f"{self._kind}.left"
            self._fx.event(left, name, None, line.token, lease, waiter.owner)
        if line.holder.lease == lease:
            self._pass_on(name, line)
        else:
            self._put(name, line)

    def _pass_on(self, name: str, line: Line) -> bool:
        """Pass the lock to the first waiter. Return False if there is none."""
        holder = line.holder
        released = f"{self._kind}.released"
        self._fx.event(released, name, None, line.token, holder.lease, holder.owner)
        if line.advance(self._fx.revision):
            self._granted(name, line)
            return True
        self._fx.delete(self._table, name.encode())
        self._kept.pop(name, None)
        self.count -= 1
        return False

    def _granted(self, name: str, line: Line) -> None:
        """Store the queue and emit the event for its new holder."""
        self._put(name, line)
        holder = line.holder
        granted = f"{self._kind}.granted"
        self._fx.event(granted, name, holder.value, line.token, holder.lease, holder.owner)

    def _detach(self, lease: int, name: str, still: bool) -> None:
        """Detach the lock from the lease, unless another claim `still` uses that lease."""
        if not still:
            self._attachments.detach(lease, self._thing, name.encode())

    def _put(self, name: str, line: Line) -> None:
        self._fx.put(self._table, name.encode(), line.encode())
        if len(line) < LINES_KEPT_WAITERS_MIN:
            self._kept.pop(name, None)
        elif name not in self._kept:
            if len(self._kept) >= LINES_KEPT:
                self._kept.clear()
            self._kept[name] = line

    # --- reads ------------------------------------------------------------------------------------

    def get(self, name: str) -> Line | None:
        """Return the queue. It may be cached, so a caller that changes it must call `_put`."""
        line = self._kept.get(name)
        if line is not None:
            return line
        data = self._fx.get(self._table, name.encode())
        return None if data is None else decode(data)

    def token_of(self, name: str, lease: int, owner: bytes) -> int | None:
        """Return the token if the claim holds the lock, 0 if it is waiting, and otherwise None."""
        line = self.get(name)
        if line is None:
            return None
        if any(one[:2] == (lease, owner) for one in owners.holding(line.claimants())):
            return line.token
        return 0 if line.waits(lease, owner) else None

    def scan(self, start: bytes, stop: bytes | None, limit: int) -> Iterator[tuple[str, Line]]:
        """Yield the queues with start <= name < stop, in order."""
        for key, data in self._fx.scan(self._table, start, stop, limit=limit):
            yield key.decode(), decode(data)
