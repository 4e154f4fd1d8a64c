"""The Raft commands of a cache. A flight is the record of a running computation.

Each step is one transaction that compares the revisions it read, so only one of two competing steps
takes effect. A flight is attached to its host's lease. Once it has been invalidated or taken over,
its result can no longer be stored.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from quorate.consistency.cache.cache_lookup import CacheLookup
from quorate.consistency.cache.records import (
    ENTRY_MARK,
    FLIGHT_MARK,
    ComputeFailure,
    DependencyVersion,
    Entry,
    Flight,
    encode_entry,
    encode_failure,
    encode_flight,
)
from quorate.core.calls.retry import Backoff
from quorate.core.coordination.leases import Lease, Leases
from quorate.core.errors import LeaseExpired, QuorateError
from quorate.core.group.group import Group
from quorate.core.group.task_set import TaskSet
from quorate.core.machine import commands, results
from quorate.core.machine.commands import Command
from quorate.core.system.tasks import cancel_and_wait, retrieve_error, shield

FLIGHT_ID_BYTES = 12
RELEASE_TIMEOUT_S = 2.0
CLOSE_TIMEOUT_S = 1.0
RELEASE_PAUSE_S = 0.2


class Applied(NamedTuple):
    """The log position and revision of a cache command. `held` is whether its compares matched."""

    term: int
    index: int  # type: ignore[assignment]  # pyright: ignore[reportIncompatibleMethodOverride]
    revision: int
    held: bool


class CacheCommands:
    """The commands of one cache. All of them can raise `Unavailable`."""

    def __init__(self, group: Group, leases: Leases, namespace: str, lease_s: float) -> None:
        self._group = group
        self._leases = leases
        self._ns = namespace
        self.lease_s = lease_s
        self._lease: Lease | None = None
        self._granting: asyncio.Task[Lease] | None = None
        self._releasing = TaskSet(self._group.own_loop, "cache release")
        self._closed = False
        self.live: set[bytes] = set()
        """IDs of the computations running here. Other flights of this host are released."""

    async def lease(self) -> Lease:
        """Return the lease for this host's computations, granting a new one if necessary."""
        if self._lease and not self._lease.lost:
            return self._lease
        if self._granting is None or self._granting.done():
            granting = self._leases.grant(self.lease_s)
            self._granting = self._group.own_loop.create_task(granting, "cache lease")
            self._granting.add_done_callback(retrieve_error)
        self._lease = lease = await shield(self._granting)
        return lease

    def new_flight(self) -> Flight:
        return Flight(self._group.rng.randbytes(FLIGHT_ID_BYTES), self._group.host_id)

    # --- steps -----------------------------------------------------------------------------------

    async def take_off(
        self,
        key: str,
        flight: Flight,
        lease: Lease,
        *,
        lookup: CacheLookup,
        depends_on: Sequence[DependencyVersion],
    ) -> Applied | None:
        """Record the start of a computation, unless the key or a dependency has changed.

        Returns None if the lease has expired.
        """
        compares = [
            self._revision(ENTRY_MARK + key, lookup.entry_revision),
            self._revision(FLIGHT_MARK + key, lookup.flight_revision),
            *_unmoved(depends_on),
        ]
        encoded = encode_flight(flight)
        then = [commands.put(FLIGHT_MARK + key, encoded, lease.id, self._ns)]
        try:
            return await self._do(compares, then, len(encoded))
        except LeaseExpired:
            self._lease = None
            return None

    async def land(self, key: str, flight_revision: int, entry: Entry) -> Applied:
        """Store the result, unless the key was invalidated or a dependency has changed."""
        encoded = encode_entry(entry)
        return await self._end_flight(key, flight_revision, ENTRY_MARK, encoded, entry.depends_on)

    async def fail(self, key: str, flight_revision: int, failure: ComputeFailure) -> Applied:
        """Report a failure to the waiting callers, without caching it."""
        return await self._end_flight(key, flight_revision, FLIGHT_MARK, encode_failure(failure))

    async def _end_flight(
        self,
        key: str,
        revision: int,
        mark: str,
        record: bytes,
        depends_on: Sequence[DependencyVersion] = (),
    ) -> Applied:
        """Write a record and delete the flight's, if that and the dependencies are unchanged."""
        compares = [self._revision(FLIGHT_MARK + key, revision), *_unmoved(depends_on)]
        then = [
            commands.put(mark + key, record, 0, self._ns),
            commands.delete(FLIGHT_MARK + key, self._ns),
        ]
        return await self._do(compares, then, len(record))

    async def invalidate(self, key: str, timeout: float | None) -> Applied:
        """Remove the entry and the flight, so that a running computation is not stored."""
        then = [commands.delete(mark + key, self._ns) for mark in (ENTRY_MARK, FLIGHT_MARK)]
        return await self._do([], then, 0, timeout)

    async def drop(self, key: str, revision: int) -> bool:
        """Remove an entry if it still has this revision, and return whether it did."""
        then = [commands.delete(ENTRY_MARK + key, self._ns)]
        done = await self._do([self._revision(ENTRY_MARK + key, revision)], then, 0)
        return done.held

    def release_soon(self, key: str, flight: Flight) -> None:
        """Remove a flight in the background, so that another caller can start."""
        self.live.discard(flight.id)
        if not self._closed:  # closing releases the lease, which removes the record
            self._releasing.spawn(self._release(key, flight))

    async def _release(self, key: str, flight: Flight) -> None:
        """Retry until the flight is removed, because a live host's lease does not expire."""
        mark = FLIGHT_MARK + key
        compare = commands.compare(mark, "value", "=", encode_flight(flight), self._ns)
        delete = commands.delete(mark, self._ns)
        with self._group.error_log.retries("the release of a cache key") as failed:
            while not self._group.stopped:
                async with Backoff(RELEASE_PAUSE_S, on=QuorateError, on_error=[failed]):
                    await self._do([compare], [delete], 0, RELEASE_TIMEOUT_S)
                    return

    async def close(self, *, give_up: bool) -> None:
        """Stop. With `give_up`, revoke the lease so that others need not wait for it to expire."""
        self._closed = True
        await cancel_and_wait([task for task in (*self._releasing, self._granting) if task])
        lease, self._lease = self._lease, None
        if give_up and self.live and lease and not lease.lost and not self._group.stopped:
            with suppress(QuorateError):  # the lease will expire
                await lease.revoke(timeout=CLOSE_TIMEOUT_S)

    # --- helpers ----------------------------------------------------------------------------------

    def _revision(self, stored: str, revision: int) -> Command:
        return commands.compare(stored, "mod", "=", revision, self._ns)

    async def _do(
        self,
        compares: list[Command],
        then: list[Command],
        size_bytes: int,
        timeout: float | None = None,
    ) -> Applied:
        command = commands.txn(compares, then)
        size = size_bytes + 128 + 64 * (len(compares) + len(then))
        if self._group.space.is_full and self._group.space.adds_data(command):
            self._group.space.charge(size)  # raises, because not even a job should wait for a cache
        index, term, answer = await self._group.propose(command, size, timeout)
        results.raise_for(answer, "cache")
        return Applied(term, index, answer[0], bool(answer[1]))


def _unmoved(depends_on: Sequence[DependencyVersion]) -> list[Command]:
    return [
        commands.compare(seen.key, "mod", "=", seen.revision, seen.namespace) for seen in depends_on
    ]
