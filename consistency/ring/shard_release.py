"""Drops local data that other hosts own, once every owner has confirmed that it has the data.

A *stray* is a partition of a store that this host holds but does not own under a stable ring. It is
compared with each owner. It is dropped only if all of them have its data and it has not changed
since. Strays are dropped one at a time.

A host that is out of the ring hands over in the same way, but drops nothing because it may return.
While that host makes no updates, every local change comes from an owner, so one confirmation from
each owner stays valid. Otherwise a host under load would never finish comparing.
"""

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field

from quorate.consistency.merkle.initiator import Report
from quorate.consistency.merkle.tree import PARTITION_LEVEL
from quorate.consistency.ring.context import PeerBackoff, RingContext
from quorate.consistency.ring.placement import PARTITIONS, Placement

PARTITIONS_PER_CHECK_MAX = 64
_ALL_PARTITIONS = frozenset(range(PARTITIONS))
Stray = tuple[str, int]
"""A (store, partition) that this host holds but does not own."""


@dataclass(slots=True)
class _Check:
    """The owners that have confirmed a stray, and the stray's digest at that time."""

    digest: int
    by: set[str] = field(default_factory=set)


class ShardRelease:
    """Hands over and drops the strays of one host."""

    def __init__(self, context: RingContext) -> None:
        self._context = context
        self._check_at = 0.0
        self._checks: dict[Stray, _Check] = {}
        self._queue: deque[Stray] = deque()
        self._running = False
        self._dropping = False
        self._backoff = PeerBackoff(context)
        self._given: dict[Stray, set[str]] | None = None
        """While this host makes no updates, the owners that have confirmed each stray since
        then.
        """
        self.dropped = 0

    def on_ring(self, placement: Placement) -> None:
        """Adopt a newer ring, which invalidates all earlier confirmations."""
        keeps = self._context.host_id not in placement.ring.hosts
        delay_s = 0.0 if keeps else self._context.config.drop_after_s
        self._check_at = self._context.now() + delay_s
        self._checks.clear()
        self._queue.clear()
        self._backoff.clear()
        if self._given is not None:
            self._given = {}

    def makes_updates(self, makes: bool) -> None:
        """Set whether this host makes updates. If it does not, confirmations stay valid."""
        self._given = None if makes else {}

    @property
    def gives(self) -> bool:
        """Whether this host is handing over its keys and has stopped making updates."""
        return self._given is not None

    def handed_over(self) -> bool:
        """Return whether every stray has been confirmed by all its owners."""
        placement = self._placement()
        return placement is not None and all(
            self._is_shown(placement, stray)
            or self._given_to(stray).issuperset(self._owners(placement, stray))
            for stray in self._strays(placement)
        )

    def lacking(self, host: str, store: str) -> frozenset[int]:
        """Return the stray partitions of a store that their owner `host` has not confirmed."""
        if (placement := self._placement()) is None:
            return frozenset()
        return frozenset(
            stray[1]
            for stray in self._strays(placement)
            if stray[0] == store
            and host in self._owners(placement, stray)
            and host not in self._has_it(stray)
        )

    def _has_it(self, stray: Stray) -> set[str]:
        """Return the hosts that have confirmed a stray."""
        check = self._current_check(stray)
        return self._given_to(stray).union(check.by if check else ())

    def _given_to(self, stray: Stray) -> set[str]:
        return (self._given or {}).get(stray, set())

    def _current_check(self, stray: Stray) -> _Check | None:
        """Return the check of a stray, unless its keys have changed since the check began."""
        check = self._checks.get(stray)
        return check if check and check.digest == self._digest(stray) else None

    def work(self) -> None:
        """Start the comparisons and drops that are due. Called at every tick."""
        placement = self._placement()
        now = self._context.now()
        if placement is None or now < self._check_at or self._owns_all(placement):
            return
        self._settle_strays(placement)
        strays = self._strays(placement)
        if not strays:
            self._check_at = now + self._context.config.drop_after_s
        self._checks = {s: check for s, check in self._checks.items() if s in strays}
        if not self._running:
            self._check_some(placement, strays)
        if self._context.host_id in placement.ring.hosts and not self._dropping:
            self._queue.extend(s for s in strays if self._is_shown(placement, s))
            self._drop_next()

    def _placement(self) -> Placement | None:
        """Return the placement if the ring is stable and not empty."""
        placement = self._context.placement
        if placement is None or placement.ring.is_moving or not placement.ring.hosts:
            return None
        return placement

    def _owns_all(self, placement: Placement) -> bool:
        """Return whether this host owns every partition, as is usual in a small cluster."""
        host = self._context.host_id
        numbers = self._context.numbers_of_replicas()
        return all(len(placement.owned(host, number)) == PARTITIONS for number in numbers)

    def _foreign_partitions(self, placement: Placement) -> Iterator[tuple[str, frozenset[int]]]:
        """Yield each store that this host does not own entirely, with the partitions of others."""
        for store, replicas in self._context.data.stores().items():
            if foreign := _ALL_PARTITIONS - placement.owned(self._context.host_id, replicas):
                yield store, foreign

    def _settle_strays(self, placement: Placement) -> None:
        """Bring the digests of strays up to date. To encode all changed keys could stall a host."""
        for store, foreign in self._foreign_partitions(placement):
            self._context.data.settle_partitions(store, foreign)

    def _strays(self, placement: Placement) -> list[Stray]:
        strays: list[Stray] = []
        for store, foreign in self._foreign_partitions(placement):
            digests = self._context.data.tree(store).level(PARTITION_LEVEL)
            strays += [(store, partition) for partition in sorted(foreign) if digests[partition]]
        return strays

    def _owners(self, placement: Placement, stray: Stray) -> tuple[str, ...]:
        store, partition = stray
        return placement.owners(partition, self._context.data.stores().get(store, 1))  # or deleted

    def _digest(self, stray: Stray) -> int:
        store, partition = stray
        return self._context.data.tree(store).level(PARTITION_LEVEL, partition, 1)[0]

    def _is_shown(self, placement: Placement, stray: Stray) -> bool:
        check = self._current_check(stray)
        return check is not None and check.by.issuperset(self._owners(placement, stray))

    # --- comparing --------------------------------------------------------------------------------

    def _check_some(self, placement: Placement, strays: list[Stray]) -> None:
        """Compare some strays of one store with one owner that has not confirmed them."""
        wanted: dict[tuple[str, str], set[int]] = {}
        for stray in strays:
            if not self._current_check(stray):
                self._checks[stray] = _Check(self._digest(stray))
            has_it = self._checks[stray].by | self._given_to(stray)
            for peer in self._owners(placement, stray):
                if peer not in has_it and self._backoff.allows(peer):
                    wanted.setdefault((peer, stray[0]), set()).add(stray[1])
        if wanted:
            (peer, store), partitions = min(wanted.items())
            self._check(peer, store, sorted(partitions)[:PARTITIONS_PER_CHECK_MAX])

    def _check(self, peer: str, store: str, partitions: list[int]) -> None:
        before = {partition: self._checks[store, partition] for partition in partitions}
        given = self._given

        def done(report: Report) -> None:
            self._running = False
            self._context.on_report(report)
            if not report.complete:
                self._backoff.on_failed(peer)
                return
            self._context.data.settle_partitions(store, before)
            for partition, check in before.items():
                if given is not None and given is self._given:
                    given.setdefault((store, partition), set()).add(peer)
                # A stray that changed during the exchange must be compared again.
                if check.digest == self._digest((store, partition)):
                    check.by.add(peer)
            self.work()

        self._running = self._context.exchange.start(peer, [store], partitions, done)

    # --- dropping -------------------------------------------------------------------------------

    def _drop_next(self) -> None:
        placement = self._placement()
        self._dropping = False
        if not self._context.running or placement is None or not self._queue:
            return
        self._settle_strays(placement)
        while self._queue:
            stray = self._queue.popleft()
            if self._is_shown(placement, stray) and not self._context.data.in_use(*stray):
                self._dropping = True
                self._context.data.forget(*stray, self._dropped)
                self._continue_with(stray)
                return

    def _continue_with(self, stray: Stray) -> None:
        """Queue the rest of a partly dropped stray. The owners have it, since they had all."""
        rest = self._checks[stray].digest = self._digest(stray)
        if rest:
            self._queue.appendleft(stray)
        else:
            self.dropped += 1

    def _dropped(self) -> None:
        self._context.scheduler.call_later(self._context.config.drop_pause_s, self._drop_next)

    def statistics(self) -> dict[str, object]:
        return {
            "dropped_partitions": self.dropped,
            "checking": len(self._checks),
            "waiting_to_drop": len(self._queue),
        }
