"""Agents on whole hosts. Each scenario forces an order of events that random runs rarely
produce.
"""

import asyncio

from quorate import Agent
from quorate.core.errors import Fenced, OutcomeUnknown
from quorate.hosts.node.host import Host
from tests.chaos.virtual.scenarios import cluster, followers, run_on_host

SLOW_S = 0.05
LATE_S = 0.1


class Plain(Agent):
    kind = "tests.Plain"

    async def think(self) -> None:
        await asyncio.sleep(100.0)


def test_a_start_that_waited_for_a_place_ends_by_its_deadline() -> None:
    """The cluster has just started: no host has said yet that it runs agents. When one has, the
    group cannot be reached any more."""
    world = cluster()
    machine = followers(world)[0]
    links = world.network.of(machine.id)
    for link in links:
        link.fault.slow_s = SLOW_S
    ended: list[float] = []

    async def start(host: Host) -> None:
        host.agents.register(Plain)
        assert not host.agents.hosts()
        cut()
        try:
            await host.agents.start(Plain, "a", timeout=1.0)
        finally:
            ended.append(world.now)

    def cut() -> None:
        assert machine.host is not None
        if not machine.host.agents.hosts():
            world.queue.after(0.001, cut)
            return
        for link in links:
            world.network.block(link, 60.0)

    began = world.now
    assert run_on_host(world, machine, start) is not None
    assert 1.0 <= ended[0] - began < 1.0 + LATE_S
    world.end()


def test_calls_to_local_agents_end_when_their_host_fails() -> None:
    world = cluster()
    machine = followers(world)[0]

    async def ask(host: Host) -> list[BaseException | None]:
        host.agents.register(Plain)
        agent = await host.agents.start(Plain, "a", hints={"host": host.id})
        begun, waiting = agent.ask.think(), agent.ask.think()
        await asyncio.sleep(0.1)
        machine.disk.model.failing = True
        write = host.kv.put("k", 1)
        return list(await asyncio.gather(begun, waiting, write, return_exceptions=True))

    first, second, _ = run_on_host(world, machine, ask)
    assert not machine.running
    assert isinstance(first, OutcomeUnknown) and isinstance(second, Fenced)
    world.end()
