"""Agents that ignore cancellation do not delay their host's shutdown past the drain's limit."""

import asyncio
from contextlib import suppress

from quorate import Agent
from quorate.chaos.virtual.cluster import VirtualCluster
from tests.hosts.agents.conftest import FAST, until

going_on: list[str] = []


class Stubborn(Agent):
    async def hello(self) -> None:
        return

    async def go_on(self) -> None:
        going_on.append(self.name)
        while True:
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()

    async def on_stop(self, reason: str) -> None:
        await self.go_on()


def test_a_host_stops_though_its_agents_go_on() -> None:
    cluster = VirtualCluster(1, {**FAST, "drain_timeout_s": 1.0}, seed=0)
    loop = cluster.loop
    going_on.clear()

    async def scenario() -> float:
        await cluster.start()
        agents = cluster.hosts["a"].agents
        agents.register(Stubborn)
        await agents.ready()
        (await agents.start(Stubborn, "in a turn")).tell.go_on()
        await (await agents.start(Stubborn, "in its last words")).hello()
        await agents.stop("in its last words")
        await until(lambda: len(going_on) == 2)
        began = loop.time()
        host = cluster.hosts["a"]
        await host.stop()
        assert "2 agent turns kept running" in host.runtime.stores.problems[-1]
        return loop.time() - began

    assert loop.run_until_complete(scenario()) < 5
    assert not [task for task in asyncio.all_tasks(loop) if not task.done()]
    loop.close()
