"""A chaos test whose faults are injected by hand, as in a pytest test.

The cluster and its links report every change. This module turns the changes into the same events
that the nemesis writes, so that the test gets the same report.
"""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import replace
from itertools import count
from typing import Any

from quorate.chaos.faults.partitions import Pair
from quorate.chaos.live.cluster.cluster import LabCluster
from quorate.chaos.live.cluster.links import OPEN, Condition
from quorate.chaos.live.runner import verdicts
from quorate.chaos.live.runner.options import RunOptions, RunResult
from quorate.chaos.live.runner.runner import Run
from quorate.chaos.report.units import listed
from quorate.consistency.check.history import History
from quorate.consistency.check.verdict import Verdict

Event = dict[str, Any]
BY_NEMESIS = ContextVar("by_nemesis", default=False)
"""Set while the nemesis acts, because it records its own faults."""


class FaultLog:
    """Derives the start and the end of faults from changes to links and hosts."""

    def __init__(
        self,
        hosts: Sequence[str],
        on_fault: Callable[[Event], object],
        now: Callable[[], float] = time.monotonic,
    ) -> None:
        self._hosts = hosts
        self._on_fault = on_fault
        self._now = now
        self._ids = count(1)
        self._on_hosts: dict[str, Event] = {}
        self._on_links: list[tuple[Event, Condition]] = []

    def host_changed(self, host: str, change: str) -> None:
        """Record a `kill`, `stop`, `pause`, `resume` or `start`."""
        active = self._on_hosts.get(host)
        if active and (active["name"] == change or (change, active["name"]) in _NO_EFFECT):
            return
        if active:
            self._end(self._on_hosts.pop(host))
        if change not in ("resume", "start") and not BY_NEMESIS.get():
            self._on_hosts[host] = self._begin(change, f"{change} {host}", hosts=[host])

    def links_changed(self, changes: Mapping[Pair, Condition]) -> None:
        """Record new conditions. A fault that keeps some of its links continues as a new one."""
        before, self._on_links = self._on_links, []
        for event, condition in before:
            kept = [pair for pair in event["pairs"] if pair not in changes]
            if kept == event["pairs"]:
                self._on_links.append((event, condition))
            else:
                self._end(event)
                self._begin_on_links(kept, condition)
        if not BY_NEMESIS.get():
            for condition in dict.fromkeys(changes.values()):
                pairs = sorted(pair for pair in changes if changes[pair] == condition)
                self._begin_on_links(pairs, condition)

    def _begin_on_links(self, pairs: list[Pair], condition: Condition) -> None:
        if pairs and condition != OPEN:
            name, text = _describe(pairs, condition, self._hosts)
            kind = "cut" if condition.cuts else condition.kind
            self._on_links.append((self._begin(name, text, pairs=pairs, kind=kind), condition))

    def _begin(self, name: str, text: str, **targets: Any) -> Event:
        event: Event = {"k": "fault", "id": next(self._ids), "name": name, "text": text}
        event = {**event, "hosts": [], "pairs": [], **targets}
        self._on_fault({**event, "phase": "begin", "t": self._now()})
        return event

    def _end(self, event: Event) -> None:
        self._on_fault({**event, "phase": "end", "t": self._now()})


_NO_EFFECT = (("resume", "kill"), ("resume", "stop"))


def _describe(
    pairs: Collection[Pair], condition: Condition, hosts: Sequence[str]
) -> tuple[str, str]:
    """Return the name of a link fault, and a phrase such as `isolate b`."""
    affected = set(pairs)
    if all((b, a) in affected for a, b in affected):
        links = "between " + listed([f"{a} and {b}" for a, b in pairs if a < b], 3)
    else:
        links = "from " + listed([f"{a} to {b}" for a, b in pairs], 3)
    if condition.kind == "slow":
        return "latency", f"add {condition.latency_ms} ms {links}"
    if not condition.cuts:
        return condition.kind, f"{condition.kind} links {links}"
    groups = sorted({tuple(b for b in hosts if (a, b) not in affected) for a in hosts}, key=len)
    crossing = {(a, b) for group in groups for a in group for b in hosts if b not in group}
    if crossing != affected or sum(map(len, groups)) != len(hosts):
        return "cut", f"cut {links}"
    if len(groups) == 2 and len(groups[0]) == 1 < len(groups[1]):
        return "isolate", f"isolate {groups[0][0]}"
    return "partition", "partition " + " / ".join(",".join(group) for group in sorted(groups))


class ManualRun(Run):
    """A chaos test that a pytest test drives. `title` and `command` appear in the report."""

    def __init__(self, options: RunOptions, title: str, command: str) -> None:
        super().__init__(options)
        self._about = {"title": title, "command": command}
        self._failed = ""

    async def _prepare(self, cluster: LabCluster) -> None:
        await super()._prepare(cluster)
        log = FaultLog(cluster.hosts, self._on_fault)
        cluster.on_change, cluster.links.on_change = log.host_changed, log.links_changed

    async def inject_fault(self, seconds: float) -> None:
        token = BY_NEMESIS.set(True)
        try:
            await super().inject_fault(seconds)
        finally:
            BY_NEMESIS.reset(token)

    async def finish(self, failure: str | None) -> RunResult:
        """Check the history and write the results.

        `failure` says why the test failed. It is empty after a pass, and None if interrupted.
        """
        self._failed = failure or ""
        if failure is None:
            self._doubts.append("the test did not finish")
        return await self._finish(interrupted=failure is None)

    def _summary(
        self, history: History, evaluated: list[Verdict], per_s: float
    ) -> verdicts.Summary:
        """Leave the load and the faults to the test, but never report a failed test as held."""
        doubts = self._doubts if history.operations else ["no operation was recorded"]
        found = verdicts.summary(evaluated, per_s=None, doubts=doubts)
        if self._failed:
            return replace(found, word="broken", notes=[self._failed, *found.notes])
        return found

    def _facts(self) -> dict[str, Any]:
        return super()._facts() | self._about | {"test_failed": bool(self._failed)}
