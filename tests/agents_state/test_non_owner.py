"""The first turn of an agent on a host that does not own its state sees all earlier turns."""

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.state.logs import AgentPort
from tests.stories import FAST, run_story


def total(state, event):
    return state + event.value


class Keeper(quorate.Agent):
    async def owners(self):
        progress = self.state._progress
        return progress.core.homes(progress.keys.turns)

    async def fill(self):
        for name in ("read", "rebuild", "version"):
            for value in (1, 2):
                await self.state.events(name).append(value)
        for key in ("kept", "compared"):
            await self.state.g_counter(key).increment(5)
        await self.state.or_set("set").add("old")
        await self.state.put("plain", 1, wait_for=2)

    async def write_and_read(self):
        state = self.state
        for name in ("read", "rebuild", "version"):
            await state.events(name).append(3)
        await state.g_counter("kept").increment(1)
        await state.delete("set")
        await state.delete("plain")
        with pytest.raises(quorate.WrongType):
            await state.cas("compared", 1, version=0)
        return {
            "read": [event.value for event in await state.events("read").read()],
            "rebuild": await state.events("rebuild").rebuild(total, 0),
            "version": sum((await state.events("version").version()).values()),
            "counter": await state.g_counter("kept").value(),
            "keys": list(await state.keys()),
        }


EXPECTED = {
    "read": [1, 2, 3],
    "rebuild": 6,
    "version": 3,
    "counter": 6,
    "keys": ["compared", "kept"],
}


async def started(cluster):
    """Return a new agent, the owners of its state, and the other hosts."""
    for host in cluster.hosts.values():
        host.agents.register(Keeper)
        await host.agents.ready()
    keeper = await cluster.hosts["a"].agents.start(Keeper, "keeper")
    owners = await keeper.owners()
    return keeper, owners, [host for host in cluster.hosts if host not in owners]


async def after_move():
    async with VirtualCluster.local(5, **FAST) as cluster:
        keeper, owners, others = await started(cluster)
        agents = cluster.hosts["a"].agents
        await agents.move("keeper", owners[0])
        await keeper.fill()
        await agents.move("keeper", others[0])
        return await keeper.write_and_read()


def test_a_turn_that_writes_sees_earlier_turns_after_a_move():
    assert run_story(after_move()) == EXPECTED


def test_an_append_that_does_not_fetch_the_strands_is_caught(monkeypatch):
    async def without_fetch(self, key, options):
        return self.turns.writing(key)

    monkeypatch.setattr(AgentPort, "_buffer_for", without_fetch)
    assert run_story(after_move()) == {**EXPECTED, "read": [3], "rebuild": 3, "version": 1}


def test_a_turn_that_writes_sees_earlier_turns_after_a_failover():
    async def story():
        async with VirtualCluster.local(5, **FAST) as cluster:
            await started(cluster)
            agents = cluster.hosts["a"].agents
            keepers = {f"k{n}": await agents.start(Keeper, f"k{n}") for n in range(8)}
            for name, keeper in keepers.items():
                await agents.move(name, "e")
                await keeper.fill()
            await cluster.kill("e")
            on_non_owners = 0
            for name, keeper in keepers.items():
                assert await keeper.options(timeout=30, retry=5).write_and_read() == EXPECTED
                on_non_owners += (await agents.whereis(name)).host not in await keeper.owners()
            assert on_non_owners

    run_story(story())
