"""Measures what operations and idleness cost each host of a simulated cluster."""

import asyncio
import gc
from collections.abc import Generator
from contextlib import ExitStack, contextmanager
from statistics import fmean, median

import quorate
from quorate.bench.simulated.cluster import HOP_S, MeteredCluster, Usage, metered_cluster
from quorate.bench.simulated.loads import Subject, perform, start_agents, start_workers

CALLERS = 192
DIRECT = ("ask", "eventual turn")
"""These bypass the Raft group. They get one caller per host, because more callers would share
messages in a small cluster but not in a large one.
"""
ROUNDS = {"ask": 20, "eventual turn": 50, "strong turn": 1, "step": 5, "job": 2}
"""The operations of one caller in a burst."""
SETTLE_S = 1.0
TAIL_S = 0.2
"""Work that follows the last result within this time counts as part of a load."""
WATCHED_WRITES = 9
WRITE_PAUSE_S = 0.037


@contextmanager
def _without_collections() -> Generator[None]:
    """Pause the garbage collector, which would charge one host for the objects of all hosts."""
    gc.collect()
    gc.freeze()  # so that the next collection is quick
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


def _idle_per_s(cluster: MeteredCluster, seconds: float) -> dict[str, Usage]:
    before = cluster.usage()
    cluster.advance(seconds)
    used = cluster.usage_since(before)
    return {host: Usage(*(total / seconds for total in used[host])) for host in used}


class BurstRunner:
    """One cluster's side of a paired comparison.

    Virtual time stands still between two bursts, so together they are one continuous load.
    """

    _cluster: MeteredCluster

    def __init__(self) -> None:
        self._stack = ExitStack()
        self._operation, self._callers, self._bursts_left = "", 0, 0
        self._idle: dict[str, Usage] = {}

    def start(self, hosts: int, learners: int) -> None:
        """Start the cluster and its agents."""
        self._cluster = self._stack.enter_context(metered_cluster(hosts, [Subject], learners))
        start_agents(self._cluster, CALLERS)

    def close(self) -> None:
        """Stop the cluster."""
        self._stack.close()

    def prepare(self, operation: str, bursts: int) -> None:
        """Warm up for this many bursts of an operation, and measure the work of idle hosts."""
        cluster = self._cluster
        self._operation, self._bursts_left = operation, bursts
        self._callers = callers = len(cluster.ids) if operation in DIRECT else CALLERS
        if operation == "job":
            start_workers(cluster, CALLERS // len(cluster.ids))
        perform(cluster, operation, callers, -(-CALLERS // callers), agents=CALLERS)
        cluster.advance(SETTLE_S)
        with _without_collections():
            self._idle = _idle_per_s(cluster, SETTLE_S)

    def burst(self) -> dict[str, float]:
        """Return the work per operation of one burst by role, without the idle work."""
        cluster, rounds = self._cluster, ROUNDS[self._operation]
        self._bursts_left -= 1
        with _without_collections():
            before, began = cluster.usage(), cluster.world.now
            perform(cluster, self._operation, self._callers, rounds, agents=CALLERS)
            if not self._bursts_left:
                cluster.advance(TAIL_S)
        seconds, count = cluster.world.now - began, self._callers * rounds
        costs = {
            host: Usage(*(total / count for total in used.minus(self._idle[host], seconds)))
            for host, used in cluster.usage_since(before).items()
        }
        return _by_role(costs, cluster.leader)


def _by_role(costs: dict[str, Usage], leader: str) -> dict[str, float]:
    followers = [cost for host, cost in costs.items() if host != leader]
    return {
        "leader_cpu_us": costs[leader].cpu_s * 1e6,
        "follower_cpu_us": fmean(cost.cpu_s for cost in followers) * 1e6,
        "total_cpu_us": sum(cost.cpu_s for cost in costs.values()) * 1e6,
        "leader_bytes": costs[leader].sent_bytes,
        "follower_bytes": fmean(cost.sent_bytes for cost in followers),
        "total_bytes": sum(cost.sent_bytes for cost in costs.values()),
    }


def commit_wait_ms() -> float:
    """Return the median virtual time from a commit until a watcher on a follower sees the write.

    The one hop over the network is subtracted, and computing takes no time, so only waits remain.
    """
    committed: list[float] = []
    seen: list[float] = []
    with metered_cluster(3, [Subject]) as cluster:
        leader = cluster.leader

        async def write_or_watch(host: quorate.Host) -> None:
            changes = None if host.id == leader else host.kv.watch("watched")
            for number in range(WATCHED_WRITES):
                if changes is None:
                    await asyncio.sleep(WRITE_PAUSE_S)
                    await host.kv.put("watched", number)
                    committed.append(cluster.world.now)
                else:
                    await anext(changes)
                    seen.append(cluster.world.now)

        follower = next(host for host in cluster.ids if host != leader)
        cluster.on_hosts(write_or_watch, (leader, follower))
    waits = (after - before - HOP_S for before, after in zip(committed, seen, strict=True))
    return max(0.0, round(1000 * median(waits), 1))
