"""Busy agents and agents that wait for each other delay nobody else."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.hosts.agents.messaging import deadlocks
from quorate.hosts.agents.reminders import fairness
from tests.combined.attempts.support import pause


class Clerk(quorate.Agent):
    fired = 0

    async def plan(self, count, seconds, after=0):
        for number in range(count):
            await self.remind(str(number), after=after, data=seconds)

    async def on_reminder(self, id, data):
        await pause(data)
        self.fired += 1

    async def count(self):
        return self.fired

    async def relay(self, to, seconds):
        await pause(seconds)
        return await self.agents.get(to).count()


def idle_agent_is_served(agents, reminders):
    async def scenario():
        async with VirtualCluster.local(1, timeout_s=60) as cluster:
            start = cluster.hosts["a"].agents.start
            idle, *busy = await asyncio.gather(*(start(Clerk, f"c{n}") for n in range(agents + 1)))
            await asyncio.gather(*(one.plan(reminders, 20, after=1) for one in busy))
            await idle.plan(40, 0, after=1)
            await pause(2)
            return await idle.count() == 40

    return run(scenario())


@pytest.mark.parametrize(("agents", "reminders"), [(2, 250), (30, 30), (600, 2)])
def test_busy_agents_do_not_delay_an_idle_one(agents, reminders):
    assert idle_agent_is_served(agents, reminders)


def test_slots_that_are_never_released_are_noticed(monkeypatch):
    monkeypatch.setattr(fairness, "STARTING_AGENTS_MAX", 8)
    assert idle_agent_is_served(20, 2)
    monkeypatch.setattr(fairness.FairQueue, "release_slow", lambda *_: None)
    assert not idle_agent_is_served(20, 2)


def ring(hosts, size, callers, seconds=0.01):
    """Return the classes of the errors and the time taken when each agent asks the next one."""

    async def scenario():
        async with VirtualCluster.local(hosts) as cluster:
            host, ids = cluster.hosts["a"], list(cluster.hosts)
            agents = [
                await host.agents.start(Clerk, f"c{n}", hints={"host": ids[n % hosts]})
                for n in range(size)
            ]
            now = asyncio.get_running_loop().time
            began = now()
            asks = [
                one.relay(agents[(n + 1) % size].name, seconds)
                for _ in range(callers)
                for n, one in enumerate(agents)
            ]
            answers = await asyncio.gather(*asks, return_exceptions=True)
            return {type(one) for one in answers if one != 0}, now() - began

    return run(scenario())


@pytest.mark.parametrize(
    ("hosts", "size", "callers"), [(1, 2, 12), (3, 2, 12), (3, 3, 12), (5, 7, 12), (3, 2, 40)]
)
def test_every_caller_of_a_ring_gets_an_answer_or_circular_ask_promptly(hosts, size, callers):
    errors, seconds = ring(hosts, size, callers)
    assert errors == {quorate.CircularAsk} and seconds < 2.5


def test_slow_probing_is_noticed(monkeypatch):
    monkeypatch.setattr(deadlocks, "ALERT_S", 0)
    assert ring(3, 2, 40)[0] != {quorate.CircularAsk}
