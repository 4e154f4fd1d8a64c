"""Runs one cache computation in the caller's task.

However the computation ends (value, exception, cancellation or lease loss), its record in the group
is removed or queued for removal. Other callers therefore never wait for a dead computation.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from inspect import isawaitable
from typing import Any, NamedTuple

from quorate.consistency.cache.cache_commands import Applied, CacheCommands
from quorate.consistency.cache.cache_lookup import CacheLookup, CacheReader
from quorate.consistency.cache.dependencies import StoreKeyDependencies
from quorate.consistency.cache.options import CacheOptions, DependencyKey
from quorate.consistency.cache.records import (
    ComputeFailure,
    DependencyVersion,
    Entry,
    Flight,
    describe,
)
from quorate.core.coordination.cancel_scope import CancelScope
from quorate.core.coordination.leases import Lease
from quorate.core.errors import LimitExceeded, QuorateError, StorageFull, Unavailable
from quorate.core.group.group import Group
from quorate.core.values import codec

Compute = Callable[[], Awaitable[Any]] | Callable[[], Any]


class LeaseGone(QuorateError):
    """The computation was cancelled because its lease was lost."""


class Plan(NamedTuple):
    """The options of one `get_or_compute` call."""

    ttl_s: float
    stale_s: float
    error_ttl_s: float
    depends_on: tuple[DependencyKey, ...]
    convert: Callable[[Any], Any] | None = None
    """Converts a value to the function's return annotation. Raises `ValueError`."""


@dataclass(eq=False, repr=False)
class CacheComputations:
    """The computations of one cache on one host."""

    group: Group
    options: CacheOptions
    commands: CacheCommands
    reader: CacheReader
    stores: StoreKeyDependencies

    def __post_init__(self) -> None:
        self.counts = dict.fromkeys(("computed", "failed", "taken_over", "not_kept"), 0)

    async def compute(
        self, key: str, fn: Compute, plan: Plan, lookup: CacheLookup, begun: Callable[[], object]
    ) -> tuple[bool, Any]:
        """Compute the value and return (True, value). Exceptions from `fn` propagate.

        Returns (False, None) if another caller started first or the lease was lost; the caller must
        then look again. `begun()` is called once the attempt to start has ended.
        """
        lease = await self.commands.lease()
        versions = await self.stores.snapshot(plan.depends_on)
        seen = self.reader.seen_now(self.group.machine, plan.depends_on, versions)
        flight = self.commands.new_flight()
        self.commands.live.add(flight.id)
        gone = is_full = False
        try:
            try:
                started = await self.commands.take_off(
                    key, flight, lease, lookup=lookup, depends_on=seen
                )
            except StorageFull:
                started = None
                is_full = True
            finally:
                begun()
            if started is None or not started.held:
                gone = True  # there is no record to release
                self.counts["not_kept"] += is_full
                if not is_full:
                    return False, None
                return True, codec.decode_value(codec.encode_value(await _call(fn)))
            self.counts["taken_over"] += lookup.flight is not None
            try:
                value = await self._run(fn, lease)
                entry = self._entry(self._encoded(value), plan.ttl_s, plan.stale_s, seen)
            except LeaseGone:
                return False, None
            except Exception as error:
                gone = await self._tell_failure(key, flight, started, plan, seen, error)
                raise
            # Deleting a new key again would later make the dependency look unchanged.
            if seen and await self.stores.changed(seen):
                self.counts["not_kept"] += 1
            else:
                gone = await self._land(key, started, entry)
            self.counts["computed"] += 1
            return True, codec.decode_value(entry.value)  # what a hit returns
        finally:
            if gone:
                self.commands.live.discard(flight.id)
            else:
                self.commands.release_soon(key, flight)

    async def _run(self, fn: Compute, lease: Lease) -> Any:
        """Run the function; it is cancelled when the lease is lost."""
        scope = CancelScope()

        def on_lost(why: str) -> None:
            scope.trip(lambda: LeaseGone(why))

        scope.enter()
        lease.when_lost(on_lost)
        raised: BaseException | None = None
        try:
            return await _call(fn)
        except BaseException as error:
            raised = error
            raise
        finally:
            lease.no_longer(on_lost)
            if lost := await scope.leave(raised):
                raise lost from None

    def _encoded(self, value: Any) -> bytes:
        encoded = codec.encode_value(value)
        if len(encoded) > (most := self.options.value_bytes_max):
            raise LimitExceeded(f"the value has {len(encoded)} bytes; the limit is {most}")
        return encoded

    def _entry(
        self,
        encoded: bytes,
        ttl_s: float,
        stale_s: float,
        seen: Sequence[DependencyVersion],
        *,
        failed: bool = False,
    ) -> Entry:
        lifetime_s = ttl_s * (1 - self.options.jitter_ratio * self.group.rng.random())
        at_ms = self.reader.now_ms()
        ttl_ms = max(1, int(lifetime_s * 1000))
        host = self.group.host_id
        return Entry(encoded, failed, at_ms, ttl_ms, int(stale_s * 1000), host, tuple(seen))

    async def _land(self, key: str, started: Applied, entry: Entry) -> bool:
        """Try to store the entry. Return whether the computation's record is certainly removed."""
        is_kept = False
        with suppress(Unavailable):
            is_kept = (await self.commands.land(key, started.revision, entry)).held
        self.counts["not_kept"] += not is_kept
        return is_kept

    async def _tell_failure(
        self,
        key: str,
        flight: Flight,
        started: Applied,
        plan: Plan,
        seen: Sequence[DependencyVersion],
        error: Exception,
    ) -> bool:
        self.counts["failed"] += 1
        kind, text = describe(error)
        try:
            if plan.error_ttl_s > 0:
                encoded = codec.encode_value([kind, text])
                entry = self._entry(encoded, plan.error_ttl_s, 0.0, seen, failed=True)
                done = await self.commands.land(key, started.revision, entry)
            else:
                failure = ComputeFailure(flight.id, kind, text)
                done = await self.commands.fail(key, started.revision, failure)
        except Unavailable:
            return False
        return done.held


async def _call(fn: Compute) -> Any:
    found: Any = fn()
    return await found if isawaitable(found) else found
