"""Keeps the last 15 minutes of a host's main counters in memory, for the dashboard's charts.

A sample reads a few numbers and sends nothing. Hosts exchange samples only when the charts are
requested, and give their times as ages, so wall clocks need not agree.

    health.history [] -> [[age in seconds, {counter: total}], ...], the oldest first
"""

import asyncio
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.admission import LineStatistics
from quorate.core.system.clock import NO_TIMER
from quorate.core.system.tasks import answers_of

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.hosts.node.engine.engine import AgentEngine
    from quorate.hosts.node.stores.stores import Stores
    from quorate.hosts.queues.job_service import Jobs

HISTORY: Final = "health.history"
STEP_S: Final = 10
STEPS: Final = 90
ASK_MAX_S: Final = 1.0
Sample = tuple[float, Mapping[str, float]]


class History:
    """The samples of one host. Sampling begins with `start`, or with the first request."""

    def __init__(
        self,
        group: Group,
        loop: asyncio.AbstractEventLoop,
        stores: Stores,
        agents: AgentEngine,
        queues: Jobs,
    ) -> None:
        self._group = group
        self._loop = loop
        self._read = partial(_counters, group, stores, agents, queues)
        self._samples: deque[Sample] = deque(maxlen=STEPS + 2)
        self._timer = NO_TIMER
        self._is_stopped = False
        group.requests.handle(HISTORY, lambda peer, args, reply: reply(self._by_age()))

    def start(self) -> None:
        if self._timer is NO_TIMER and not self._is_stopped:
            self._sample()

    def stop(self) -> None:
        self._is_stopped = True
        self._timer.cancel()

    def _sample(self) -> None:
        self._timer = self._loop.call_later(STEP_S, self._sample)
        self._samples.append((self._group.clock.monotonic(), self._read()))

    def _by_age(self) -> list[list[Any]]:
        self.start()
        now = self._group.clock.monotonic()
        return [*([now - at, one] for at, one in self._samples), [0.0, self._read()]]

    async def of_cluster(self, members: Sequence[str], timeout_s: float) -> dict[str, Any]:
        """Add up the histories of the members that answer, and name the others in `missing`."""
        group = self._group
        now = self._group.clock.wall()
        seconds = min(timeout_s, ASK_MAX_S)
        found = await answers_of(
            members, lambda host: group.requests.ask(host, HISTORY, [], seconds)
        )
        missing = [host for host in members if host not in found]
        return {**added_up(found.values(), now), "missing": missing}


def added_up(histories: Iterable[Sequence[Sample]], now: float) -> dict[str, Any]:
    """Spread the growth of each counter over intervals of `STEP_S`. Pure.

    Args:
        histories: Each host's samples as (age in seconds, totals), the oldest first.
        now: The Unix time at which the age is 0.

    Returns:
        `start` (Unix time), `step_s`, `seconds` (how much of each interval any host has covered),
        and `counts` (each counter's growth in each interval).
    """
    start = (now // STEP_S - STEPS + 1) * STEP_S
    counts: dict[str, list[float]] = {}
    oldest = now
    for samples in histories:
        oldest = min(oldest, now - samples[0][0])
        for (age, before), (next_age, after) in pairwise(samples):
            begin = now - age - start
            end = now - next_age - start
            for at in range(max(0, int(begin // STEP_S)), min(STEPS, int(end // STEP_S) + 1)):
                share = _overlap(at, begin, end) / (end - begin) if end > begin else 1.0
                for name, total in after.items():
                    growth = max(0, total - before.get(name, total))
                    counts.setdefault(name, [0.0] * STEPS)[at] += share * growth
    return {
        "start": start,
        "step_s": STEP_S,
        "seconds": [round(_overlap(at, oldest - start, now - start), 3) for at in range(STEPS)],
        "counts": {name: [round(one, 6) for one in row] for name, row in counts.items()},
    }


def _overlap(interval: int, begin: float, end: float) -> float:
    return max(0.0, min(end, (interval + 1) * STEP_S) - max(begin, interval * STEP_S))


def waiting_lines(group: Group, stores: Stores, agents: AgentEngine) -> dict[str, LineStatistics]:
    """Return the refusals and waits of a host's waiting lines, by kind."""
    parts = agents.parts
    return {
        "writes": group.submitter.proposer.backlog.statistics,
        "stores": stores.request_handler.plane.backlog.statistics
        if stores.is_open
        else LineStatistics(),
        "mailboxes": parts.activations.mailboxes,
        "turns": parts.activations.gate.statistics,
        "threads": parts.activations.pools.lines,
        "links": parts.envelopes.links,
    }


def _counters(group: Group, stores: Stores, agents: AgentEngine, queues: Jobs) -> dict[str, float]:
    parts = agents.parts
    reported = queues.writes.reported
    found: dict[str, float] = {
        "store_writes": stores.replica.writer.written if stores.is_open else 0,
        "jobs_done": reported["done"] + reported["finish"],
        "jobs_failed": reported["fail"] + reported["give up"],
        "runs_done": parts.local_runs.ended["done"],
        "runs_failed": parts.local_runs.ended["failed"],
    }
    for name, latency in (
        ("commits", group.submitter.latency),
        ("reads", group.reads.latency),
        ("asks", parts.calls.latency),
    ):
        found[name], found[f"{name}_s"] = latency.calls, latency.sum_s
    for kind, line in waiting_lines(group, stores, agents).items():
        name = "writes" if kind in ("writes", "stores") else "asks"
        for key, total in (
            (f"refused_{name}", line.refused),
            (f"waiting_{name}", line.calls),
            (f"waiting_{name}_s", line.sum_s),
        ):
            found[key] = found.get(key, 0) + total
    return found
