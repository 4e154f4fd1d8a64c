"""The subject `shards`: every host runs a singleton and shards, and sometimes leaves them."""

import asyncio
import random
from collections import Counter, defaultdict
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from quorate.chaos.selftest.subjects.coordination.subject import FAST_FAILOVER
from quorate.chaos.virtual.faults import KINDS
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.subject import Subject
from quorate.chaos.virtual.world import World
from quorate.core.errors import QuorateError
from quorate.core.system.fence import Fence, current_fence
from quorate.hosts.node.host import Host

NAMESPACE = "shards"
COUNTS = {"singleton": 1, "shards": 7}
WRITE_S = 8.0
"""Longer than a lease, so that a write which a fault has delayed arrives after the loss."""


class Tenure(NamedTuple):
    """One grant of a shard."""

    group: str
    shard: int
    token: int
    host: str


class ShardsSubject(Subject):
    """Checks that a shard has one owner, that its writes are fenced, and that the spread heals.

    A token is the revision of its grant, and every write stores its revision under its own key.
    """

    name = "shards"
    kinds = tuple(KINDS)

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self._rng = random.Random(f"{self.name} {options.seed}")
        self._running: dict[Tenure, Fence] = {}
        self._tokens = defaultdict[tuple[str, int], set[int]](set)
        self._writes: dict[str, Tenure] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._answered = 0
        self._calm = False

    def settings(self) -> dict[str, Any]:
        return FAST_FAILOVER

    def on_process(self, machine: Machine) -> None:
        for group in COUNTS:
            machine.spawn(self._program(machine.live_host, group))

    def on_killed(self, machine: Machine) -> None:
        self._running = {one: f for one, f in self._running.items() if one.host != machine.id}

    async def _program(self, host: Host, group: str) -> None:
        work = partial(self._work, host, group)
        while True:
            await asyncio.sleep(self._rng.random())
            with suppress(TimeoutError, QuorateError):
                async with asyncio.timeout(None if self._calm else self._rng.uniform(1, 8)):
                    if group == "singleton":
                        await host.singleton(group, work)
                    await host.shards(group, COUNTS[group], work)

    async def _work(self, host: Host, group: str, shard: int = 0, *, token: int) -> None:
        tenure, fence = Tenure(group, shard, token, host.id), current_fence.get()
        assert fence is not None
        for other, its_fence in self._running.items():
            its_fence.grants[0].check_lease()
            if other[:2] == tenure[:2] and not its_fence.grants[0].why_lost:
                self.world.find(f"two owners: {tenure} began while {other} ran")
        self._tokens[group, shard].add(token)
        self._running[tenure] = fence
        try:
            while not self._calm:
                self._tasks.append(asyncio.create_task(self._write(host, tenure)))
                await asyncio.sleep(self._rng.uniform(0.05, 0.6) * self.options.slowdown)
            await asyncio.Event().wait()
        finally:
            try:
                await asyncio.sleep(self._rng.choice((0, 0.2)))  # a handover must wait for this
            finally:
                self._running.pop(tenure, None)

    async def _write(self, host: Host, tenure: Tenure) -> None:
        self._writes[key := f"w{len(self._writes)}"] = tenure
        await asyncio.sleep(self._rng.choice((0, 0, 0.5)))  # it may outlive its function
        with suppress(QuorateError):
            await host.kv.namespace(NAMESPACE).put(key, 1, timeout=WRITE_S, retry=3)
            self._answered += 1

    def calm(self) -> None:
        self._calm = True

    def missing(self) -> str:
        for group, count in COUNTS.items():
            tenures = [tenure for tenure in self._running if tenure.group == group]
            if sorted(tenure.shard for tenure in tenures) != list(range(count)):
                return f"not every shard has one owner: {tenures}"
            loads = Counter(tenure.host for tenure in tenures)
            each = [loads[host] for host in self.world.machines]
            if max(each) - min(each) > 1:
                return f"the shards are spread unevenly: {loads}"
        return ""

    def judge(self) -> list[str]:
        states = [machine.live_host.runtime.group.machine for machine in self.world.running()]
        findings: list[str] = []
        for record in max(states, key=lambda state: state.revision).kv_rows("", NAMESPACE):
            tenure, revision = self._writes[record.key], record.create_revision
            if any(tenure.token < token <= revision for token in self._tokens[tenure[:2]]):
                findings.append(f"a write of the former owner {tenure} was applied at {revision}")
        return findings

    def counts(self) -> dict[str, int]:
        return {"answered": self._answered, "moves": sum(map(len, self._tokens.values()))}
