"""An agent on an overloaded host catches up."""

import asyncio

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.activation.yielding import TurnGate
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST


class Slow(quorate.Agent):
    async def work(self, seconds):
        await pause(seconds)


async def test_expired_calls_do_not_each_wait_for_a_turn(monkeypatch):
    async with VirtualCluster.local(3, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Slow)
        await cluster.hosts["a"].agents.start(Slow, "slow", hints={"host": "a"})
        slow = cluster.hosts["b"].agents.get(Slow, "slow")
        monkeypatch.setattr(TurnGate, "enter", lambda *_, **__: pause(0.1))  # a busy event loop
        first = asyncio.ensure_future(slow.work(2))
        await pause(0.5)
        calls = (slow.options(timeout=0.5).work(0) for _ in range(100))
        ends = await asyncio.gather(*calls, return_exceptions=True)
        assert all(isinstance(end, quorate.Unavailable) for end in ends)
        await first
        await slow.options(timeout=1).work(0)
