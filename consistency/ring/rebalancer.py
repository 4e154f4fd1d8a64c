"""Runs rebalancing and repair on one host, and reports when the host is ready.

The rebalancer passes events and ticks to `shard_acquisition.py`, `shard_release.py` and
`repair_schedule.py`. It follows the ring and never decides ownership.
"""

from collections.abc import Callable, Iterable
from typing import Any

from quorate.consistency.ring import missing_shards
from quorate.consistency.ring.context import RebalancerConfig, RebalancerHooks, RingContext
from quorate.consistency.ring.placement import EPOCH_MAX_RINGS, Placement, Ring
from quorate.consistency.ring.ports import HostReport
from quorate.consistency.ring.repair_schedule import RepairSchedule
from quorate.consistency.ring.shard_acquisition import ShardAcquisition
from quorate.consistency.ring.shard_release import ShardRelease
from quorate.core.structures.dicts import without_empty
from quorate.core.system.clock import NO_TIMER
from quorate.core.values.codec import Malformed

__all__ = ["Rebalancer", "RebalancerConfig", "RebalancerHooks"]
TICK_S = 0.25
"""The interval between checks for pending work."""
NAMED_HOSTS_MAX = 3


class Rebalancer:
    """The rebalancing of one host. Its methods do not block, and must be called from one thread."""

    def __init__(self, context: RingContext) -> None:
        self._context = context
        self.acquisition = ShardAcquisition(context)
        self.release = ShardRelease(context)
        self.maintenance = RepairSchedule(context, self.acquisition)
        self._timer = NO_TIMER
        self._drained: list[Callable[[], None]] = []
        self.leaving = False

    # --- lifecycle --------------------------------------------------------------------------------

    def start(self) -> None:
        """Start ticking, with the ring that the replica last used."""
        if ring := self._context.data.ring:
            self.on_ring(ring)
        self._on_tick()

    def stop(self) -> None:
        """Start no more work. The caller stops running exchanges through `Exchange.stop`."""
        self._context.running = False
        self._timer.cancel()

    def _on_tick(self) -> None:
        if not self._context.running:
            return
        self._timer = self._context.scheduler.call_later(TICK_S, self._on_tick)
        self.acquisition.work()
        self.release.work()
        self.maintenance.work()
        self._check_drain()

    # --- events -----------------------------------------------------------------------------------

    def on_ring(self, ring: Ring) -> None:
        """Adopt a ring, unless the rebalancer or the replica already knows a newer one."""
        context = self._context
        if context.data.ring and ring.epoch < context.data.ring.epoch:
            return
        if context.placement and ring.epoch <= context.placement.ring.epoch:
            return
        context.placement = placement = Placement(ring)
        self.release.on_ring(placement)
        self.maintenance.on_ring()
        self.acquisition.on_ring(placement)

    def on_members(self, members: Iterable[str]) -> None:
        """Set the group's voters and learners, which may all make updates."""
        self._context.members = frozenset(members)
        self.acquisition.on_members()

    def on_peer(self, peer: str, up: bool) -> None:
        """Handle a link going up or down. The caller must also notify the `Exchange`."""
        context = self._context
        if up and peer not in context.up:
            context.up.add(peer)
            context.down_since.pop(peer, None)
            self.acquisition.work()
            self.maintenance.on_peer_up(peer)
        elif not up:
            context.up.discard(peer)
            context.down_since.setdefault(peer, context.now())

    def on_message(self, peer: str, message: dict[str, Any]) -> None:
        """Handle a `rescanned` message. Raises `UsageError` if it is malformed."""
        epoch = message.get("epoch")
        if message.get("k") != "rescanned" or type(epoch) is not int:
            raise Malformed("invalid key transfer message")
        if not 0 <= epoch <= EPOCH_MAX_RINGS:
            raise Malformed("a ring's epoch is an integer from 0 to 2**53")
        orphans = missing_shards.from_plain(message.get("orphans", {}))
        self.acquisition.on_rescanned(peer, epoch, orphans, str(message.get("refill", "")))

    def sync_needed(self, peer: str) -> None:
        """Schedule repair, because the log of `peer` no longer has updates that this host needs."""
        self.maintenance.sync_needed(peer)

    # --- queries and commands ---------------------------------------------------------------------

    def ready(self, partition: int, replicas: int) -> bool:
        """Return whether this host has all of `partition` in stores with that replica count."""
        return self.acquisition.ready(partition, replicas)

    def unheard(self, partition: int, replicas: int) -> frozenset[str]:
        """Return the members whose updates to a shard may be missing, whatever `applied` says."""
        return self.acquisition.absent.of((replicas, partition))

    def orphaned(self, partition: int, replicas: int) -> bool:
        """Return whether a shard's data may exist only on members that are unreachable."""
        return self.acquisition.absent.is_orphaned((replicas, partition))

    def orphaned_by(self, partition: int, replicas: int) -> frozenset[str]:
        """Return the unreachable members that have the only copies of a shard's data."""
        return self.acquisition.absent.holders((replicas, partition))

    def absent_holders(self) -> list[list[str]]:
        """Return the distinct results of `orphaned_by` for the shards of existing stores."""
        absent = self.acquisition.absent
        counts = set(self._context.data.stores().values())
        shards = {shard for theirs in absent.orphans.values() for shard in theirs}
        holders = {absent.holders(shard) for shard in shards if shard[0] in counts}
        return sorted(map(sorted, holders))

    def depends_on(self, host: str) -> bool:
        """Return whether `host` is the only member that holds some shard of an existing store."""
        context = self._context
        placement = self._context.placement
        if placement is None or len(context.members) < 2:  # the last member cannot be removed
            return False
        return any(
            [h for h in placement.former(partition, replicas) if h in context.members] == [host]
            for replicas in set(context.data.stores().values())
            for partition in placement.held(host, replicas)
        )

    def rescan_fields(self) -> dict[str, Any]:
        """Return what a new owner must learn along with this host's `rescanned` message."""
        orphans = missing_shards.to_plain(self.acquisition.absent.orphans)
        return without_empty({"orphans": orphans, "refill": self._context.data.refill})

    def report(self) -> HostReport:
        """Return the status to send to the coordinator every second and after `hooks.on_ready`."""
        placement = self._context.placement
        epoch = placement.ring.epoch if placement else 0
        return HostReport(epoch, self.acquisition.done, self.leaving)

    def drain(self, done: Callable[[], None]) -> None:
        """Ask to leave the ring, and call `done()` once all data has been handed over.

        That requires the new owners to have every local key, and the ring's hosts to have
        acknowledged every local update. Once out of the ring, this host rejects updates until
        `stay` is called. The last host never finishes draining, so the caller needs a timeout.
        """
        self.leaving = True
        self._drained.append(done)
        self._check_drain()

    def what_holds_up(self) -> str:
        """Explain why `drain` has not finished."""
        return _why_blocked(self._context, self.release)

    def stay(self) -> None:
        """Cancel `drain`. Its callbacks are not called."""
        self.leaving = False
        self._drained.clear()
        self._make_updates(True)

    def _make_updates(self, make: bool) -> None:
        self._context.data.refuse_updates(refuse=not make)
        self.release.makes_updates(make)

    def _check_drain(self) -> None:
        placement = self._context.placement
        if not self._drained or placement is None:
            return
        ring = placement.ring
        if ring.is_moving or not ring.hosts or self._context.host_id in ring.hosts:
            return
        if not self.release.gives:
            self._make_updates(False)  # otherwise some update would always be in flight
        if any(map(self._context.data.unpushed, ring.hosts)):
            return
        self._context.data.settle()
        if self.release.handed_over():
            waiting, self._drained = self._drained, []
            for done in waiting:
                done()

    def statistics(self) -> dict[str, object]:
        return {
            "gaining": self.acquisition.statistics(),
            "dropping": self.release.statistics(),
            "upkeep": self.maintenance.statistics(),
            "leaving": self.leaving,
        }


def _why_blocked(context: RingContext, release: ShardRelease) -> str:
    """Return the reason as a clause for an error message."""
    placement = context.placement
    if placement is None:
        return "it does not know the ring of key owners yet"
    ring = placement.ring
    others = [host for host in ring.hosts if host != context.host_id]
    if not others:
        return "there is no other host that could take them over"
    context.data.settle()
    why = {report.peer: report.why for report in context.reports if report.why}
    found: list[str] = []
    for host in others:
        if lacks := _lacks(context, placement, release, host):
            away = "" if host in context.up else " (out of reach)"
            because = f" ({why[host]})" if host in why else ""
            found.append(f"host {host!r}{away} is not known to have {lacks}{because}")
    if found:
        return "; ".join(found[:NAMED_HOSTS_MAX])
    if unheard := [host for host in others if host not in context.up]:
        return f"{', '.join(map(repr, unheard))} cannot be reached from here"
    return (
        "the Raft group has not reassigned the keys yet; check that it has a leader and a majority"
    )


def _lacks(
    context: RingContext, placement: Placement, release: ShardRelease, host: str
) -> str | None:
    """Describe some data that `host` needs before this host can leave, or return None."""
    if made := context.data.unpushed_key(host):
        return f"the last update made here of store {made[0]!r}, key {made[1]!r}"
    if stray := _stray(context, placement, release, host):
        return stray
    return (
        "the updates that this host has not yet written to disk"
        if context.data.unpushed(host)
        else None
    )


def _stray(
    context: RingContext, placement: Placement, release: ShardRelease, host: str
) -> str | None:
    """Name the first local key that `host` has yet to take over."""
    for store, replicas in context.data.stores().items():
        if placement.ring.is_moving:
            lacking = placement.gained(host, replicas)
        elif context.host_id not in placement.ring.hosts:
            lacking = release.lacking(host, store)
        else:
            continue
        tree = context.data.tree(store)
        for partition in sorted(lacking):
            if buckets := tree.used_buckets(partition):
                key, _ = min(context.data.bucket(store, buckets[0]))
                return f"store {store!r}, key {key!r}"
    return None
