"""A weaker delete frees a sizeable strong value, with or without a majority at that time."""

from contextlib import asynccontextmanager

import pytest

from quorate import LimitExceeded
from quorate.chaos.virtual.cluster import VirtualCluster
from tests.chaos.virtual.owners import block, stall_replication
from tests.consistency.store.sides import pass_time
from tests.hosts.agents.state.state_cluster import MIB, Place
from tests.scenarios import FAST, run_scenario

pytestmark = [pytest.mark.slow, pytest.mark.runner(fixture="harness")]

LARGE = bytes(MIB + 1)


@asynccontextmanager
async def agent_on(hosts, **options):
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        place = Place(cluster.hosts["a"])
        await place.hold(ttl=600)
        yield cluster, await place.open(await place.start("inbox"), **options)


def stored(agent, key):
    return agent.progress.keyspace.record(agent.progress.keys.full(key)).value


async def delete(agent, *keys, **options):
    async with agent.turn():
        for key in keys:
            await agent.state.delete(key, **options)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("hosts", [1, 3])
@pytest.mark.parametrize("options", [{}, {"consistency": "session"}, {"durable": False}])
@pytest.mark.runner(run=run_scenario)
async def test_a_weaker_delete_frees_the_chunks_on_every_host(hosts, options):
    async with agent_on(hosts) as (cluster, agent):
        await agent.put("file", LARGE, consistency="strong")
        await delete(agent, "file", **options)
        assert agent.state.used_bytes == 0
        await pass_time(100)
        for host in cluster.hosts.values():
            assert host.runtime.group.machine.statistics()["large_values"] == 0
        assert agent.progress.deleted == {}


async def test_one_turn_deletes_more_values_than_it_may_write_strongly(harness):
    agent, keys = await harness.agent(), [f"file{number}" for number in range(130)]
    for key in keys:
        await agent.put(key, bytes(4096), consistency="strong")
    await delete(agent, *keys)
    await pass_time(5)
    assert [key for key in keys if stored(agent, key)] == []
    assert agent.state.used_bytes == 0


async def test_a_small_value_and_an_overwritten_one_stay_for_linearizable_reads(harness):
    agent = await harness.agent()
    await agent.put("small", 1, consistency="strong")
    await agent.put("file", LARGE, consistency="strong")
    await delete(agent, "small")
    await agent.put("file", "newer")
    await pass_time(2)
    assert await agent.state.get("small", level="linearizable") == 1
    assert await agent.state.get("file", level="linearizable") == LARGE
    await delete(agent, "file")
    await pass_time(2)
    assert stored(agent, "file") is None


async def test_a_value_that_the_same_turn_wrote_is_freed(harness):
    agent = await harness.agent()
    async with agent.turn():
        await agent.state.put("file", LARGE, consistency="strong")
        await agent.state.delete("file")
    await pass_time(2)
    assert (stored(agent, "file"), agent.state.used_bytes) == (None, 0)


async def test_a_deleted_value_makes_room_in_the_same_turn_and_only_once(harness):
    agent = await harness.agent(bytes_max=2 * MIB)
    await agent.put("old", LARGE, consistency="strong")
    async with agent.turn():
        await agent.state.delete("old")
        await agent.state.put("new", LARGE, consistency="strong")
    await delete(agent, "old")
    with pytest.raises(LimitExceeded):
        await agent.put("old", LARGE, consistency="strong")


@pytest.mark.parametrize("level", ["eventual", "strong"])
@pytest.mark.runner(run=run_scenario)
async def test_freeing_waits_for_another_owner_and_spares_a_later_write(level):
    async with agent_on(3) as (cluster, agent):
        await agent.put("file", LARGE, consistency="strong")
        resume = stall_replication(cluster.hosts["a"], "push", "ae")
        await delete(agent, "file")
        await pass_time(1)
        assert stored(agent, "file") is not None
        await agent.put("file", "later", consistency=level)
        resume()
        await pass_time(15)
        assert await agent.state.get("file") == "later"
        assert (stored(agent, "file") is None) == (level == "eventual")
        assert 0 < agent.state.used_bytes < 100


@pytest.mark.parametrize("is_reactivated", [False, True])
@pytest.mark.runner(run=run_scenario)
async def test_a_delete_works_without_a_majority_and_frees_the_value_later(is_reactivated):
    async with agent_on(3) as (cluster, agent):
        await agent.put("file", LARGE, consistency="strong")
        block(cluster, "a")
        await delete(agent, "file")  # the host has not noticed the partition yet
        assert await agent.state.keys() == []
        if is_reactivated:
            agent.state.close()
        await pass_time(10)
        assert stored(agent, "file") is not None
        cluster.world.network.heal()
        await pass_time(10)
        if is_reactivated:
            agent = await agent.place.open(agent.holder.record)
            await agent.put("other", 1)
            await pass_time(2)
        assert stored(agent, "file") is None
        assert agent.state.used_bytes < 100
