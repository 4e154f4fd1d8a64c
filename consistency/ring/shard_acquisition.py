"""Takes over the shards that a new ring assigns to this host.

A shard is one partition of all stores with the same replica count. Stores with different counts
have different owners, so readiness is always per shard.

Invariants: a gained shard is ready only after every member has confirmed that it pushes by the new
ring and has pushed its log again (`rescan`), and this host has then compared the shard with every
reachable former owner. The order matters, because an update made under the old ring may exist only
on former owners. A member that is unreachable for `dead_after_s` is not waited for; `AbsentMembers`
records what may be missing because of that.

A host whose folder is empty or a copy *refills*: it takes over all of its shards in the same way,
from their other owners. It does not wait for unreachable members, unless they have the only copies.
"""

from quorate.consistency.merkle.initiator import Report
from quorate.consistency.ring.context import SYNCS_MAX, PeerBackoff, RingContext
from quorate.consistency.ring.missing_shards import NO_SHARDS, AbsentMembers, ByMember, merged
from quorate.consistency.ring.placement import PARTITIONS, Placement, Ring, Shard
from quorate.consistency.ring.ports import EMPTY


class ShardAcquisition:
    """The shards that this host takes over under the current ring."""

    def __init__(self, context: RingContext) -> None:
        self._context = context
        self._epoch = 0
        self._pending = NO_SHARDS
        self._numbers: frozenset[int] = frozenset()
        """The replica counts whose gained shards are pending or have arrived."""
        self._ready: dict[int, frozenset[int]] = {}
        """A cache of the ready partitions by replica count."""
        self._everyone: frozenset[str] = frozenset()
        self._members: set[str] = set()
        """The members that still have to push their log again."""
        self._inherited: ByMember = {}
        """The shards that their former owners have reported as orphaned."""
        self._refills: dict[str, str] = {}
        """The `RebalancePort.refill` of each member that has pushed its log again."""
        self._asked_at: dict[str, float] = {}
        self._running: set[str] = set()
        self._helped: set[str] = set()
        self._compared: set[str] = set()
        self._backoff = PeerBackoff(context)
        self.absent = AbsentMembers(context, self._on_absent_changed)
        self._reported_epoch = 0
        self.given_up = self.moves = 0

    # --- queries --------------------------------------------------------------------------------

    def ready(self, partition: int, replicas: int) -> bool:
        """Return whether this host has all of `partition` in stores with that replica count."""
        ready = self._ready.get(replicas)
        if ready is None:
            ready = self._ready[replicas] = self._ready_partitions(replicas)
        return partition in ready

    def _ready_partitions(self, replicas: int) -> frozenset[int]:
        placement = self._context.placement
        host = self._context.host_id
        if placement is None:
            return frozenset()
        held = placement.held(host, replicas)
        if replicas not in self._numbers:
            return held - self._wanted(placement, replicas)
        return frozenset(p for p in held if (replicas, p) not in self._pending)

    def _wanted(self, placement: Placement, replicas: int) -> frozenset[int]:
        """Return the partitions that this host must fetch under this ring."""
        partitions = placement.held if self._context.data.refill else placement.gained
        return partitions(self._context.host_id, replicas)

    def has_intact_peer(self) -> bool:
        """Return whether a reachable member is known to need no refill itself."""
        return any(self._refills.get(peer) == "" for peer in self._context.up)

    @property
    def done(self) -> bool:
        """Whether every shard gained under the current ring is here."""
        return (
            self._epoch > 0
            and self._reported_epoch == self._epoch
            and self.absent.is_saved
            and self._context.numbers_of_replicas() <= self._numbers
        )

    # --- events ---------------------------------------------------------------------------------

    def on_ring(self, placement: Placement) -> None:
        """Follow a newer ring."""
        ring = placement.ring
        host = self._context.host_id
        self._epoch = ring.epoch
        self._pending, self._numbers, self._inherited = NO_SHARDS, frozenset(), {}
        self._add_replica_counts(placement)
        self._everyone = self._all_members(ring)
        self._members = set(self._everyone)
        for kept in (self._asked_at, self._backoff, self._refills, self._helped, self._compared):
            kept.clear()
        self.absent.on_ring(lambda shard: host in placement.former(shard[1], shard[0]))
        self._stop_waiting_for_former_members()
        self.moves += bool(self._pending)
        self.work()

    def on_caught_up(self) -> None:
        """Plan the refill under the current ring. A host that it does not name needs none."""
        placement = self._context.placement
        if not self._context.data.refill:
            return
        ring = placement.ring if placement else Ring(0, ())
        if self._context.host_id not in ring.holders:
            self._end_refill()
        if placement is not None:
            self.on_ring(placement)

    def _end_refill(self) -> None:
        self._context.data.end_refill()
        self._ready.clear()
        self._announce()

    def _add_replica_counts(self, placement: Placement) -> None:
        """Plan the shards of replica counts that are new, as happens when a store is defined."""
        numbers = self._context.numbers_of_replicas() - self._numbers
        fresh = frozenset((n, p) for n in numbers for p in self._wanted(placement, n))
        self._numbers |= numbers
        self._pending |= fresh
        self._ready.clear()
        if fresh:
            self._compared.clear()
            self._helped.clear()
            self._reported_epoch = 0

    def on_members(self) -> None:
        """Follow a membership change, or the current list after a start with an older one."""
        placement = self._context.placement
        if placement is None:
            return
        everyone = self._all_members(placement.ring)
        if self._pending:
            self._members |= everyone - self._everyone
        self._members &= everyone
        self._everyone = everyone
        self._stop_waiting_for_former_members()
        self.work()

    def _stop_waiting_for_former_members(self) -> None:
        for host in self.absent.names():
            if self._context.members and host not in self._everyone:
                self.absent.on_spoke(host)

    def _on_absent_changed(self) -> None:
        if self.done:
            self._announce()

    def _announce(self) -> None:
        self._context.hooks.on_ready(self._epoch)

    def _all_members(self, ring: Ring) -> frozenset[str]:
        """Return the other hosts that may make updates or own data."""
        return (self._context.members | ring.holders) - {self._context.host_id}

    def on_rescanned(self, peer: str, epoch: int, orphans: ByMember, refill: str) -> None:
        """Note that `peer` has pushed its log again under the ring of `epoch`.

        Args:
            peer: The member that answered.
            epoch: The ring that the answer is for.
            orphans: The shards that are orphaned on `peer`. They stay orphaned if they move here.
            refill: The `RebalancePort.refill` of `peer`.
        """
        if epoch != self._epoch:
            return
        self._inherited = merged(self._inherited, orphans)
        self._members.discard(peer)
        self._refills[peer] = refill
        self.absent.on_spoke(peer)
        self.work()

    def add_orphans(self, orphans: ByMember) -> None:
        """Record shards of this host whose data may exist only on the given members."""
        self._record_absent({}, orphans)
        self._announce()

    def _record_absent(self, unheard: ByMember, orphans: ByMember) -> None:
        self.absent.add(unheard, orphans)
        for member in self.absent.names():
            if member not in self._members:  # it has answered already, or has left
                self.absent.on_spoke(member)

    # --- work -----------------------------------------------------------------------------------

    def work(self) -> None:
        """Do whatever is possible now. Called at every tick and after every event."""
        context = self._context
        placement = self._context.placement
        if (
            not context.running
            or placement is None
            or placement.ring.epoch != self._epoch
            or context.hooks.is_behind
        ):
            return
        if not context.numbers_of_replicas() <= self._numbers:
            self._add_replica_counts(placement)
        if self._pending or self.absent:
            self._ask_again()
        self.absent.work(placement)
        if self._pending:
            self._sync(placement)
        if self._finished():
            self._finish()
        if context.data.refill and self.done:  # so the records of absent members are on disk
            self._end_refill()

    def _ask_again(self) -> None:
        now = self._context.now()
        for member in sorted(self._members & self._context.up):
            if now >= self._asked_at.get(member, now):
                message = {"type": "st", "k": "rescan", "epoch": self._epoch}
                self._context.send(member, message, False)
                self._asked_at[member] = now + self._context.config.rescan_retry_s

    def _everyone_spoke(self) -> bool:
        if self._context.data.refill:
            return self._members.isdisjoint(self._context.up)
        return all(map(self._context.is_gone, self._members))

    def _sources(self) -> ByMember:
        """Return the former owners of the pending shards, each with the shards that it had."""
        placement = self._context.placement
        found: dict[str, set[Shard]] = {}
        if placement is not None:
            for replicas, partition in sorted(self._pending):
                for peer in placement.former(partition, replicas):
                    found.setdefault(peer, set()).add((replicas, partition))
        found.pop(self._context.host_id, None)
        return {peer: frozenset(shards) for peer, shards in found.items()}

    def _sync(self, placement: Placement) -> None:
        counts = self._everyone_spoke()
        had = self._compared if counts else self._helped
        busy = had | self._running
        waiting = [p for p in self._sources() if p not in busy and self._backoff.allows(p)]
        self._context.rng.shuffle(waiting)
        for peer in waiting[: max(0, SYNCS_MAX - len(self._running))]:
            self._sync_with(peer, placement, counts)

    def _sync_with(self, peer: str, placement: Placement, counts: bool) -> None:
        epoch = self._epoch
        pending = self._pending

        def parts(replicas: int) -> frozenset[int]:
            wanted = self._wanted(placement, replicas)
            return frozenset(p for p in wanted if peer in placement.former(p, replicas))

        def done(complete: bool, reports: list[Report]) -> None:
            self._running.discard(peer)
            # A store that was defined meanwhile may have been compared by another replica count.
            if epoch == self._epoch and pending == self._pending:
                if complete:
                    self._helped.add(peer)
                    if counts:
                        self._compared.add(peer)
                else:
                    self._backoff.on_failed(peer)
            self.work()

        self._running.add(peer)
        self._context.sync(peer, parts, done)

    def _orphans(self, sources: ByMember) -> frozenset[Shard]:
        """Return the pending shards that were compared with no former owner that had them."""
        holders = (peer for peer in self._compared if self._refills.get(peer) != EMPTY)
        return self._pending.difference(*(sources.get(peer, NO_SHARDS) for peer in holders))

    def _awaited(self, sources: ByMember) -> ByMember:
        """Return the uncompared former owners, each with the shards that only they may have."""
        orphans = self._orphans(sources)
        return {p: sources[p] & orphans for p in sources if p not in self._compared}

    def _finished(self) -> bool:
        if self._reported_epoch == self._epoch:
            return False
        if not self._pending:
            return True
        if not self._everyone_spoke():
            return False
        awaited = self._awaited(self._sources())
        if not self._context.up.isdisjoint(awaited):
            return False
        return not any(awaited.values()) or all(map(self._context.is_gone, awaited))

    def _finish(self) -> None:
        sources = self._sources()
        awaited = self._awaited(sources)
        absent = NO_SHARDS.union(*awaited.values())
        if self._context.data.refill == EMPTY:
            self._report_loss(self._orphans(sources) - absent)
        if partitions := len({partition for _, partition in absent}):
            self.given_up += partitions
            self._context.hooks.on_problem(
                f"no former owner of {partitions} of {PARTITIONS} partitions is reachable: data "
                "that only those hosts have is missing until one of them returns"
            )
        host = self._context.host_id
        inherited = self._pending
        if self._context.hooks.has_kept_data(host):  # it has what the others miss
            inherited -= self._inherited.get(host, NO_SHARDS)
        orphans = {
            member: awaited.get(member, NO_SHARDS)
            | self._inherited.get(member, NO_SHARDS) & inherited
            for member in sorted({*sources, *self._inherited} - {host})
        }
        self._record_absent(dict.fromkeys(sorted(self._members), self._pending), orphans)
        self._pending = NO_SHARDS
        self._ready.clear()
        self._reported_epoch = self._epoch
        self._announce()

    def _report_loss(self, shards: frozenset[Shard]) -> None:
        """Name the stores with shards that existed only on lost disks, and are empty now."""
        counts = {replicas for replicas, _ in shards}
        if names := sorted(name for name, n in self._context.data.stores().items() if n in counts):
            self._context.hooks.on_problem(
                f"no other host had a copy of this host's keys in the stores {', '.join(names)}: "
                "if an earlier data folder had any, they are lost unless a backup has them"
            )

    def statistics(self) -> dict[str, object]:
        return {
            "epoch": self._epoch,
            "ready": self.done,
            "pending_partitions": len({partition for _, partition in self._pending}),
            "waiting_for_members": sorted(self._members) if self._pending else [],
            "compared": sorted(self._compared),
            "given_up_partitions": self.given_up,
            "unheard": self.absent.names(),
            "moves": self.moves,
        }
