"""The state that a rebalancer's components share, and their helper for syncing with a peer."""

import random
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from quorate.consistency.merkle.exchange import Exchange
from quorate.consistency.merkle.initiator import Report
from quorate.consistency.merkle.ports import Send
from quorate.consistency.ring.placement import Placement
from quorate.consistency.ring.ports import RebalancePort
from quorate.core.system.clock import Clock, Scheduler

SYNCS_MAX = 2
"""The maximum number of peers from which shards are fetched concurrently."""
REPORTS_KEPT_MAX = 100
REPLICAS_DEFAULT = 3
"""The replica count for the first request, which is sent even if no store is known."""
Parts = Callable[[int], frozenset[int]]
"""From a number of replicas to the partitions to compare."""
OnSynced = Callable[[bool, list[Report]], None]
"""Receives whether the comparison was complete, and the reports of its exchanges."""


class RebalancerHooks:
    """The callbacks from a rebalancer to its host. They must not raise."""

    is_behind = False
    """Whether the data folder is new or a copy, and may lack the ring and the definitions."""

    def on_ready(self, epoch: int) -> None:
        """This host has all shards gained under this ring, and should tell the coordinator."""

    def on_problem(self, text: str) -> None: ...

    def has_kept_data(self, host: str) -> bool:
        """Return whether a member is known to have the data with which it left the ring."""
        return False

    def on_lost(self, hosts: Sequence[str], done: Callable[[], None]) -> None:
        """These removed hosts were the last holders of some shards. Call `done` to accept that."""
        done()


@dataclass(frozen=True, slots=True)
class RebalancerConfig:
    """The intervals and limits of rebalancing and repair."""

    anti_entropy_s: float = 10.0
    """The average interval between periodic exchanges."""
    retry_s: float = 1.0
    """The delay before an incomplete exchange is retried."""
    rescan_retry_s: float = 3.0
    dead_after_s: float = 60.0
    """A member that cannot be reached for longer is not waited for."""
    drop_after_s: float = 5.0
    """How long a ring must be stable before anything is dropped."""
    drop_pause_s: float = 0.02
    """The delay between two drops."""


@dataclass(slots=True)
class RingContext:
    """The host's dependencies, ring and connectivity, as the rebalancer's components see them."""

    host_id: str
    data: RebalancePort
    exchange: Exchange
    send: Send
    clock: Clock
    scheduler: Scheduler
    rng: random.Random
    hooks: RebalancerHooks
    config: RebalancerConfig
    placement: Placement | None = None
    members: frozenset[str] = frozenset()
    up: set[str] = field(default_factory=set)
    down_since: dict[str, float] = field(default_factory=dict)
    running: bool = True
    reports: deque[Report] = field(default_factory=lambda: deque(maxlen=REPORTS_KEPT_MAX))
    """The last exchanges begun here, oldest first."""

    def now(self) -> float:
        return self.clock.monotonic()

    def on_report(self, report: Report) -> None:
        """Record an exchange that has ended."""
        self.reports.append(report)

    def numbers_of_replicas(self) -> frozenset[int]:
        """Return the replica counts of all local stores, and the default count."""
        return frozenset(self.data.stores().values()) | {REPLICAS_DEFAULT}

    def is_gone(self, host: str) -> bool:
        """Return whether a host is unreachable, and either removed or absent for too long."""
        if host in self.up:
            return False
        if self.members and host not in self.members:
            return True
        now = self.now()
        return now - self.down_since.setdefault(host, now) >= self.config.dead_after_s

    def sync(self, peer: str, parts: Parts, done: OnSynced) -> None:
        """Compare all stores with `peer`, and then call `done(complete, reports)`.

        `parts` maps each store's replica count to the partitions to compare.
        """
        _PeerSync(self, peer, parts, done).go()


class PeerBackoff:
    """Delays the next exchange with each peer after a failed one."""

    def __init__(self, context: RingContext) -> None:
        self._context = context
        self._retry_at: dict[str, float] = {}

    def on_failed(self, peer: str) -> None:
        self._retry_at[peer] = self._context.now() + self._context.config.retry_s

    def forget(self, peer: str) -> None:
        self._retry_at.pop(peer, None)

    def clear(self) -> None:
        self._retry_at.clear()

    def allows(self, peer: str) -> bool:
        """Return whether the peer is reachable, and its backoff has ended."""
        return peer in self._context.up and self._context.now() >= self._retry_at.get(peer, 0.0)


@dataclass(eq=False, repr=False)
class _PeerSync:
    """Runs exchanges with one peer in sequence, grouping stores that need the same partitions."""

    context: RingContext
    peer: str
    parts: Parts
    done: OnSynced

    def __post_init__(self) -> None:
        self._handled: set[str] = set()
        self._others: dict[str, int] = {}
        self._reports: list[Report] = []

    def go(self) -> None:
        if groups := self._groups():
            self._next(groups)
        else:
            self.done(True, self._reports)

    def _groups(self) -> list[tuple[frozenset[int], Sequence[str]]]:
        """What is still to be compared."""
        known = self._others | dict(self.context.data.stores())
        names = known.keys() - self._handled
        groups: dict[frozenset[int], list[str]] = {}
        if not self._handled and not self._reports:
            groups[self.parts(REPLICAS_DEFAULT)] = []  # at least discover the peer's stores
        for name in sorted(names):
            groups.setdefault(self.parts(known[name]), []).append(name)
        self._handled.update(names)
        return [(parts, stores) for parts, stores in groups.items() if parts]

    def _next(self, groups: list[tuple[frozenset[int], Sequence[str]]]) -> None:
        if not groups:
            self.go()
            return
        (parts, stores), *rest = groups

        def ended(report: Report) -> None:
            self.context.on_report(report)
            self._reports.append(report)
            self._others.update(report.others)
            if report.complete and self.context.running:
                self._next(rest)
            else:
                self.done(False, self._reports)

        if not self.context.exchange.start(self.peer, stores, parts, ended):
            self.done(False, self._reports)
