"""Schedules anti-entropy: periodically, when a peer reconnects, and after a gap in a peer's log.

One peer is compared at a time. A complete exchange advances this host's applied vector
(`replica.advance`) only under a stable ring, and only in these cases:
- Every shard held here has been compared with a peer that also holds it. The vector advances to the
  minimum of those peers' vectors.
- All shards were compared with one peer after a gap, and every reachable peer that shares a shard
  was compared before. The vector advances for that peer's own actors.
- An actor's data folder is lost, so its updates will never be pushed. Its entry advances once all
  peers have reported their progress and this host has then compared with each of them.
"""

import math
from collections.abc import Mapping

from quorate.consistency.merkle.initiator import Report
from quorate.consistency.ring.context import PeerBackoff, RingContext
from quorate.consistency.ring.placement import REPLICAS_UNKNOWN, Placement, Shard
from quorate.consistency.ring.shard_acquisition import ShardAcquisition
from quorate.consistency.versions.vectors import beyond, join_into, meet

PUT_OFF_EXCHANGES_MAX = 6
"""The number of consecutive periodic exchanges that a busy host may skip."""


class RepairSchedule:
    """Runs the periodic and gap-triggered exchanges of one host."""

    def __init__(self, context: RingContext, acquisition: ShardAcquisition) -> None:
        self._context = context
        self._acquisition = acquisition
        self._due_at = 0.0
        self._wanted: dict[str, None] = {}
        self._gaps: set[str] = set()
        self._backoff = PeerBackoff(context)
        self._running = ""
        self._put_off = 0
        self._earned: dict[Shard | str, dict[int, int]] = {}
        """The applied vector of the compared peer, by shard and by peer."""
        self._compared: dict[str, float] = {}
        """Peer -> when the last complete comparison with it began, under this ring."""
        self._buried_at: dict[tuple[int, int], float] = {}
        """When each (actor, seq) of a lost data folder was first noticed."""
        self.periodic = self.asked = self.advanced = 0
        self._plan()

    # --- events -----------------------------------------------------------------------------------

    def on_ring(self) -> None:
        self._earned.clear()
        self._compared.clear()
        self._buried_at.clear()

    def on_peer_up(self, peer: str) -> None:
        """Handle a reconnected peer. The host with the lower ID starts the exchange."""
        self._backoff.forget(peer)
        if self._context.host_id < peer:
            self._want(peer)
        self.work()

    def sync_needed(self, peer: str) -> None:
        """Schedule repair, because the log of `peer` no longer has updates that this host needs."""
        self.asked += 1
        self._gaps.add(peer)
        self._want(peer, *sorted(self._context.up))  # they may own shards that `peer` does not
        self.work()

    def _want(self, *peers: str) -> None:
        self._wanted |= dict.fromkeys(peers)

    def _plan(self) -> None:
        context = self._context
        delay_s = context.config.anti_entropy_s * context.rng.uniform(0.5, 1.5)
        self._due_at = context.now() + delay_s

    # --- work -------------------------------------------------------------------------------------

    def work(self) -> None:
        """Start the next exchange if one is due. Called at every tick."""
        context = self._context
        if self._running or not context.running or context.placement is None:
            return
        now = context.now()
        self._notice_lost_folders(context.placement, now)
        if peer := next(filter(self._backoff.allows, self._wanted), None):
            del self._wanted[peer]
            self._sync(peer, context.placement)
        elif now >= self._due_at:
            self._plan()
            if context.data.busy and self._put_off < PUT_OFF_EXCHANGES_MAX:
                self._put_off += 1
                return
            self._put_off = 0
            peers = sorted(peer for peer in context.up if self._shares(peer, context.placement))
            if peers:
                self.periodic += 1
                self._sync(context.rng.choice(peers), context.placement)

    def _notice_lost_folders(self, placement: Placement, now: float) -> None:
        """Compare with every peer as soon as they report updates of a folder that is gone.

        Backups and bounded reads fail until then, and periodic exchanges can take a minute.
        """
        if noticed := self._context.data.buried().items() - self._buried_at.keys():
            self._buried_at.update(dict.fromkeys(sorted(noticed), now))
            self._want(*self._sharing_peers(placement))
            self._bury(placement)  # immediate if this host shares no keys with a peer

    def _sharing_peers(self, placement: Placement) -> list[str]:
        me = self._context.host_id
        return [
            host for host in placement.ring.hosts if host != me and self._shares(host, placement)
        ]

    def _shares(self, peer: str, placement: Placement) -> bool:
        host = self._context.host_id
        numbers = self._context.numbers_of_replicas()
        return any(placement.shared(host, peer, number) for number in numbers)

    def _sync(self, peer: str, placement: Placement) -> None:
        """Compare the shared shards with `peer` or, after a gap, all shards held here."""
        context = self._context
        gap = peer in self._gaps
        host = context.host_id
        began = context.now()

        def parts(replicas: int) -> frozenset[int]:
            if gap:
                return placement.held(host, replicas)
            return placement.shared(host, peer, replicas)

        def done(complete: bool, reports: list[Report]) -> None:
            self._running = ""
            if context.placement is placement and complete and reports:
                self._compared[peer] = began
                self._earn(peer, placement, reports, gap)
                self._bury(placement)
            if complete:
                self._gaps.discard(peer)
            elif gap or peer in context.up:
                self._backoff.on_failed(peer)
                self._want(peer)
            self.work()

        self._running = peer
        context.sync(peer, parts, done)

    # --- advancing the applied vector -------------------------------------------------------------

    def _earn(
        self, peer: str, placement: Placement, reports: list[Report], everything: bool
    ) -> None:
        ring = placement.ring
        host = self._context.host_id
        if ring.is_moving:
            return
        applied = meet(dict(report.applied) for report in reports)
        vector: dict[int, int] = {}
        # Updates that this host's lost folder had acknowledged may exist only on other peers.
        uncompared = self._context.up.difference(self._compared)
        alone = any(self._shares(other, placement) for other in uncompared)
        numbers = self._context.numbers_of_replicas().union(*(r.others.values() for r in reports))
        shards = {(n, p) for n in numbers for p in placement.held(host, n)}
        if everything and not alone and len({report.actors for report in reports}) == 1:
            self._record_uncompared(shards, placement)
            if self._acquisition.absent.is_saved:  # otherwise the peer reports the gap again
                vector = {actor: applied.get(actor, 0) for actor in reports[0].actors}
        held: set[Shard | str] = {*shards}
        if REPLICAS_UNKNOWN in numbers:  # any other host may be the only other owner
            held.update(set(ring.hosts) - {host})
        self._earned[peer] = applied
        for number in numbers:
            for partition in placement.shared(host, peer, number):
                self._earned[number, partition] = applied
        if held <= self._earned.keys():
            several = {id(v): v for at, v in self._earned.items() if at in held}
            join_into(vector, meet(several.values()))
            self._earned.clear()
        self._advance(vector)

    def _record_uncompared(self, shards: set[Shard], placement: Placement) -> None:
        """Mark shards as orphaned if none of their other owners could be compared with.

        This host may have lost its disk, and is about to skip updates that only those owners have.
        """
        orphans: dict[str, set[Shard]] = {}
        for replicas, partition in shards:
            others = set(placement.owners(partition, replicas)) - {self._context.host_id}
            if others.isdisjoint(self._compared):
                for other in others:
                    orphans.setdefault(other, set()).add((replicas, partition))
        if orphans:
            by_host = {host: frozenset(orphans[host]) for host in sorted(orphans)}
            self._acquisition.add_orphans(by_host)

    def _bury(self, placement: Placement) -> None:
        """Advance the vector for lost actors, once every peer has been compared since the loss."""
        others = self._sharing_peers(placement)
        last = min((self._compared.get(host, 0.0) for host in others), default=math.inf)
        buried = self._context.data.buried().items()
        self._buried_at = {row: at for row, at in self._buried_at.items() if row in buried}
        self._advance(dict(row for row, since in self._buried_at.items() if last >= since))

    def _advance(self, vector: Mapping[int, int]) -> None:
        if notification := beyond(vector, self._context.data.applied):
            self.advanced += 1
            self._context.data.advance(notification, lambda: None)

    def statistics(self) -> dict[str, object]:
        return {
            "periodic": self.periodic,
            "asked": self.asked,
            "advanced": self.advanced,
            "running": self._running,
            "wanted": list(self._wanted),
        }
