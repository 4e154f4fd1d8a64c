"""The first turn of an agent on a host that does not own its state sees all earlier turns."""

from contextlib import suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.state.event_logs import AgentLogStorage
from quorate.hosts.agents.state.progress import Progress
from quorate.hosts.agents.state.reads import StateReads
from tests.hosts.agents.state.state_cluster import cut
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow


def total(state, event):
    return state + event.value


class Keeper(quorate.Agent):
    consistency = "eventual"

    async def owners(self):
        progress = self.state._progress
        return progress.keyspace.homes(progress.keys.turns)

    async def fill(self):
        for name in ("read", "rebuild", "version"):
            for value in (1, 2):
                await self.state.events(name).append(value)
        for key in ("kept", "compared"):
            await self.state.g_counter(key).increment(5)
        await self.state.or_set("set").add("old")
        await self.state.put("plain", 1, wait_for=2)

    async def set_old(self, *, exists):
        if exists:
            await self.state.put("old", 1, wait_for=3)
        else:
            await self.state.delete("old")

    async def write_and_read(self):
        state = self.state
        for name in ("read", "rebuild", "version"):
            await state.events(name).append(3)
        await state.g_counter("kept").increment(1)
        await state.delete("set")
        await state.delete("plain")
        with suppress(quorate.WrongType, quorate.CompareFailed):
            await state.cas("compared", 1, version=0)
        return {
            "read": [event.value for event in await state.events("read").read()],
            "rebuild": await state.events("rebuild").rebuild(total, 0),
            "version": sum((await state.events("version").version()).values()),
            "counter": await state.g_counter("kept").value(),
            "compared": await state.get("compared"),
            "keys": list(await state.keys()),
        }


EXPECTED = {
    "read": [1, 2, 3],
    "rebuild": 6,
    "version": 3,
    "counter": 6,
    "compared": 5,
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
    assert run_scenario(after_move()) == EXPECTED


def test_an_append_that_does_not_fetch_the_strands_is_caught(monkeypatch):
    async def without_fetch(self, key, options):
        return self.turns.writing(key)

    monkeypatch.setattr(AgentLogStorage, "_buffer_for", without_fetch)
    assert run_scenario(after_move()) == {**EXPECTED, "read": [3], "rebuild": 3, "version": 1}


async def test_a_turn_that_writes_sees_earlier_turns_after_a_failover():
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


async def with_a_stale_owner(stale):
    """One owner reaches only the host that the agent moves to, so it misses the earlier turns."""
    async with VirtualCluster.local(5, **FAST) as cluster:
        keeper, owners, others = await started(cluster)
        hosts, target = cluster.hosts, others[0]
        await hosts["a"].agents.move("keeper", owners[stale - 1])
        await keeper.set_old(exists=True)
        apart = [host for name, host in hosts.items() if name not in (owners[stale], target)]
        cut(hosts[owners[stale]], apart)
        agents = hosts[target].agents
        keeper = agents.get("keeper").options(timeout=30, retry=5)
        await keeper.set_old(exists=False)
        await keeper.fill()
        await agents.move("keeper", target)
        return await keeper.write_and_read()


@pytest.mark.parametrize("stale", range(3))
def test_an_owner_that_missed_earlier_turns_is_not_believed(stale):
    assert run_scenario(with_a_stale_owner(stale)) == EXPECTED


def test_a_fetch_from_a_stale_owner_is_caught(monkeypatch):
    async def from_first_owner(self, key, until):
        await self.fetch(self.keyspace, key, until, first=self.keyspace.homes(key)[0])

    monkeypatch.setattr(Progress, "fetch_current", from_first_owner)
    assert run_scenario(with_a_stale_owner(0))["read"] == [3]


def test_a_listing_by_a_stale_owner_is_caught(monkeypatch):
    async def first_owner(self, until):
        return self._core.homes(self._progress.keys.turns)[0]

    monkeypatch.setattr(StateReads, "current_owner", first_owner)
    assert "old" in run_scenario(with_a_stale_owner(0))["keys"]
