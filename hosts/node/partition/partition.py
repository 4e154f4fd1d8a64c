"""Implements `host.partition`, which detects network partitions and reports what a heal reconciled.

It polls the connections on its own timer and reports only changes that persist. It keeps a bounded
number of events and reports, and their numbers show a slow reader what it has missed. It is purely
informational: no other component waits for it or bases a decision on it.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable
from typing import Any, Protocol

from quorate.consistency.merkle import initiator
from quorate.consistency.replica.states import joined
from quorate.core.calls.caller import check_read
from quorate.core.calls.public_api import PublicApi
from quorate.core.errors import Stopped
from quorate.core.group.signals import Signal
from quorate.core.structures.dicts import totals
from quorate.core.system.clock import NO_TIMER, Clock, Scheduler
from quorate.hosts.api.partition_view import Links, PartitionEvent, PartitionStatus, PartitionView
from quorate.hosts.node.partition.reconciliation import (
    OVERWRITTEN,
    ChangedKeys,
    Diverged,
    PartitionPositions,
    Reconciliation,
    Vector,
    Version,
)

SETTLE_S = 0.5
TICK_S = 0.1
CALM_TICK_S = 0.5
"""The polling interval while all peers are reachable. A broken connection is checked sooner."""
UNNOTICED_S = 6.0
"""The connections detect a silent network partition within this time."""
EVENTS_KEPT = 256
REPORTS_KEPT = 32
REPORT_KEYS_MAX = 1000
CHANGED_KEYS_MAX = 100_000
KEYS_PER_CHECK = 2000
REPORT_S_MAX = 600.0


class Stores(Protocol):
    """The queries that reconciliation reports make to this host's stores."""

    def caught_up(self, peer: str, since: float) -> bool:
        """Return whether both hosts have all that either had accepted by `since` (monotonic)."""
        ...

    def positions(self) -> Vector:
        """Return the last sequence number that this host has from each actor."""
        ...

    def held_by(self, peer: str) -> Vector:
        """Return the last sequence number that the peer is known to have from each actor."""
        ...

    def actors_of(self, hosts: frozenset[str]) -> frozenset[int]:
        """Return all actor IDs that these hosts have ever used."""
        ...

    def highs(self, store: str, key: str) -> tuple[str, Vector] | None:
        """Return the key's kind, and the last sequence number in its state from each actor."""
        ...

    def present(self, store: str, key: str) -> tuple[str, Version | None]:
        """Return the store's resolver and the winning version of a register."""
        ...


class Partition(PublicApi):
    """A host's view of network partitions. Available as `host.partition`.

    It reports which peers the host reaches, and which store keys were reconciled after each
    partition healed. A change is reported once it has lasted half a second. A dead peer cannot be
    distinguished from an unreachable one.
    """

    _quorate_hidden = (
        "listeners look on_changed on_diverged on_exchange on_links open_reports start stop stores"
    )

    def __init__(
        self,
        host_id: str,
        stores: Stores,
        *,
        read_links: Callable[[], Links],
        clock: Clock,
        scheduler: Scheduler,
        make_future: Callable[[], asyncio.Future[None]],
    ) -> None:
        self._host = host_id
        self._read_links = read_links
        self._clock = clock
        self._scheduler = scheduler
        self._view = PartitionView(host_id, settle_s=SETTLE_S, wall=clock.wall())
        self._events: deque[PartitionEvent] = deque(maxlen=EVENTS_KEPT)
        self._reports: deque[Reconciliation] = deque(maxlen=REPORTS_KEPT)
        self._changed = ChangedKeys(CHANGED_KEYS_MAX)
        self._positions: deque[tuple[float, Vector]] = deque()
        self._apart: dict[str, PartitionPositions] = {}
        self._met: deque[Diverged] = deque(maxlen=CHANGED_KEYS_MAX)
        self._notification = Signal(make_future)
        self._timer = NO_TIMER
        self._stopped = self._calm = False
        self._reports_total = 0
        self._counts = dict.fromkeys(("partitioned", "healed"), 0)
        self.listeners: list[Callable[[PartitionEvent], None]] = []
        self.stores = stores

    # --- public API -------------------------------------------------------------------------------

    def status(self) -> PartitionStatus:
        """Return this host's connectivity, ignoring brief reconnects.

        Returns:
            The state, with the reachable and unreachable peers.
        """
        return self._view.status()

    @property
    def reaches_quorum(self) -> bool:
        """Whether this host reaches a majority of the voters."""
        return self.status().reaches_quorum

    @property
    def state(self) -> str:
        """The state: "whole", "majority_side", "minority" or "isolated"."""
        return self.status().state

    async def events(self, *, after: int | None = None) -> AsyncIterator[PartitionEvent]:
        """Iterate over partition events. The iterator ends, and does not raise, when the host
        stops.

        Args:
            after: Start after this event number; 0 includes all kept events. By default only new
                events are delivered.

        Yields:
            A "partitioned" or "healed" event for each change.
        """
        check_read("partition.events()")
        seen = self._last_number() if after is None else after
        while True:
            for event in list(self._events):
                if event.number > seen:
                    seen = event.number
                    yield event
            if self._stopped:
                return
            if self._last_number() <= seen:
                await self._notification.wait()

    def recent(self) -> list[PartitionEvent]:
        """List the recent partition events.

        Returns:
            Up to 256 events, oldest first.
        """
        return list(self._events)

    def reports(self) -> list[dict[str, Any]]:
        """List the recent reconciliation reports. A report opens each time a partition heals.

        Returns:
            Up to 32 reports as plain values, newest first.
        """
        now = self._clock.monotonic()
        return [report.to_json(now) for report in reversed(self._reports)]

    async def wait_report(self, number: int) -> dict[str, Any]:
        """Wait until a reconciliation report is complete or interrupted.

        Args:
            number: The number of the report. The first is 1.

        Returns:
            The report as plain values.

        Raises:
            Stopped: The host stopped first.
        """
        check_read("partition.wait_report()")
        while True:
            for report in self._reports:
                if report.number == number and report.outcome != "running":
                    return report.to_json(self._clock.monotonic())
            if self._stopped:
                raise Stopped("the host is stopped or stopping")
            await self._notification.wait()

    # --- notifications from the stores ------------------------------------------------------------

    @property
    def open_reports(self) -> list[Reconciliation]:
        return [report for report in self._reports if report.outcome == "running"]

    def on_changed(self, store: str, key: str) -> None:
        """Remember a key that changed during a partition. It is examined during the heal."""
        if self._apart:
            self._changed.add(store, key)

    def on_diverged(self, found: Diverged) -> None:
        """Remember a conflict between concurrent versions of a key."""
        if self._apart:
            self._met.append(found)

    def on_exchange(self, report: initiator.Report) -> None:
        """Add a finished anti-entropy exchange to the open reports."""
        for running in self.open_reports:
            running.on_exchange(report)

    # --- polling ----------------------------------------------------------------------------------

    def start(self) -> None:
        self.look()

    def on_links(self) -> None:
        """Poll sooner, because a connection or the membership has changed."""
        if self._calm and not self._stopped:
            self._plan(calm=False)

    def _plan(self, *, calm: bool) -> None:
        self._timer.cancel()
        self._calm = calm
        self._timer = self._scheduler.call_later(CALM_TICK_S if calm else TICK_S, self.look)

    def look(self) -> None:
        """Check the connections now, and schedule the next check."""
        if self._stopped:
            return
        now = self._clock.monotonic()
        wall = self._clock.wall()
        events = self._view.observe(self._read_links(), now, wall)
        self._plan(calm=self._view.is_calm and not events and not self.open_reports)
        for event in events:
            self._counts[event.kind] += 1
            self._events.append(event)
            if event.kind == "healed":
                self._open_report(event, now)
            else:
                self._note_apart(event, now)
            for listener in self.listeners:
                listener(event)
        self._note_positions(now)
        if self._follow_reports(now) or events:
            self._notification.notify()

    def _note_positions(self, now: float) -> None:
        """Record the replication positions every second, because a partition is detected late."""
        if self._positions and now - self._positions[-1][0] < 1.0:
            return
        self._positions.append((now, self.stores.positions()))
        while len(self._positions) > 1 and self._positions[1][0] <= now - UNNOTICED_S:
            self._positions.popleft()

    def _note_apart(self, event: PartitionEvent, now: float) -> None:
        earlier: Vector = self._positions[0][1] if self._positions else {}
        there = self.stores.positions()
        actors = self.stores.actors_of(frozenset(event.peers))
        for peer in event.peers:
            here = joined(dict(earlier), dict(self.stores.held_by(peer)))
            self._apart.setdefault(peer, PartitionPositions(here, there, actors))
        self._interrupt(event, now)

    def _last_number(self) -> int:
        return self._events[-1].number if self._events else 0

    def _open_report(self, event: PartitionEvent, now: float) -> None:
        self._reports_total += 1
        self._reports.append(
            Reconciliation(
                self._reports_total,
                self._host,
                event.peers,
                apart_s=event.lasted_s,
                healed_at=event.at,
                began_at=now,
                keys_max=REPORT_KEYS_MAX,
            )
        )

    def _interrupt(self, event: PartitionEvent, now: float) -> None:
        for report in self.open_reports:
            if names := ", ".join(sorted(report.pending.intersection(event.peers))):
                report.interrupt(
                    f"{names} became unreachable again: the next report continues this one", now
                )

    def _follow_reports(self, now: float) -> bool:
        """Update the open reports, and return whether any was closed."""
        if not (running := self.open_reports):
            return False
        self._put_in(running)
        for report in running:
            for peer in report.pending:
                done = self.stores.caught_up(peer, report.began_at)
                report.keys_not_looked_at = self._changed.dropped
                if done and not self._changed:
                    report.on_caught_up(peer, now)
                    self._apart.pop(peer, None)
            if now - report.began_at > REPORT_S_MAX:
                report.interrupt(f"not done within {REPORT_S_MAX:g} s", now)
        if not self._apart:
            self._changed.clear()
            self._met.clear()
        return any(report.outcome != "running" for report in running)

    def _put_in(self, running: list[Reconciliation]) -> None:
        """Add the conflicts and the conflict-free merges to the open reports."""
        while self._met:
            found = self._met.popleft()
            for report in running:
                if any(side.tells_of(found) for side in self._sides(report)):
                    report.on_diverged(found)
        for store, key in self._changed.take(KEYS_PER_CHECK):
            seen = self.stores.highs(store, key)
            if seen is None:
                continue
            kind, highs = seen
            for report in running:
                self._examine_key(report, (store, key), highs, kind)

    def _examine_key(
        self, report: Reconciliation, place: tuple[str, str], highs: Vector, kind: str
    ) -> None:
        for peer in report.peers:
            side = self._apart.get(peer)
            if side is None:
                continue
            went = side.went(highs)
            came = side.came(highs)
            report.on_key(peer, place, sent=went, received=came)
            if not (went and came):
                continue
            if kind == "register":
                resolver, winner = self.stores.present(*place)
                report.on_merged(Diverged(*place, resolver, OVERWRITTEN, winner, ()))
            else:
                report.on_merged(Diverged(*place, f"crdt {kind}", "merged", None, ()))

    def _sides(self, report: Reconciliation) -> list[PartitionPositions]:
        return [self._apart[peer] for peer in report.peers if peer in self._apart]

    def stop(self) -> None:
        """Stop polling and end all event iterators. Safe to call twice."""
        self._stopped = True
        self._timer.cancel()
        self._notification.stop()

    def statistics(self) -> dict[str, object]:
        """Return the partition counters and gauges.

        Returns:
            The numbers of reachable and unreachable peers, events, reports and diverged keys.
        """
        status = self.status()
        return {
            "reaches_quorum": status.reaches_quorum,
            "reachable_peers": len(status.reachable),
            "unreachable_peers": len(status.unreachable),
            "changed_keys": len(self._changed),
            "changed_keys_dropped_total": self._changed.dropped,
            "reports_open": len(self.open_reports),
            "reports_total": self._reports_total,
            "diverged_keys": sum(report.diverged_keys for report in self._reports),
            **totals(self._counts),
        }
