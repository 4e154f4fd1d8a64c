"""A bounded read on the majority side answers while a host is down, and says so."""

import pytest

from quorate import StaleReplica, bounded
from quorate.consistency.store.rpc import StoreRpc
from tests.consistency.store.sides import isolate, key_owned, pass_time, rejoin, running
from tests.scenarios import run_scenario

BOUNDS = (bounded(ms=1), bounded(versions=0))


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("leader_dies", [True, False])
async def test_reads_answer_from_the_moment_a_host_dies(size, leader_dies):
    async with running(size) as (cluster, stores):
        hosts = cluster.hosts.values()
        dead = next(host.id for host in hosts if host.runtime.group.leads == leader_dies)
        reader, writer = [name for name in stores if name != dead][:2]
        key = key_owned(cluster, by=dead, not_by=reader * (size > 3))
        await stores[dead].put(key, "before", wait_for=3)
        await cluster.kill(dead)
        assert await stores[reader].get(key, level=BOUNDS[0]) == "before"
        for bound in BOUNDS:
            for level in ("eventual", "strong"):
                await stores[writer].put(key, f"{bound} {level}", consistency=level)
                await pass_time(0.002 if bound.ms else 0)
                entry = await stores[reader].get_entry(key, level=bound, timeout=1)
                assert (entry.value, entry.degraded) == (f"{bound} {level}", True)
        with pytest.raises(StaleReplica):
            await stores[reader].get(key, level=BOUNDS[0], on_partition="pause", timeout=1)


async def only_another_owner_has_the_write():
    async with running(3) as (cluster, stores):
        network = cluster.world.network
        for link in set(network.of("a")) & set(network.of("c")):
            network.block(link, 0)
        await stores["a"].pn_counter("k").increment(5, wait_for=2)
        await cluster.kill("a")
        assert await stores["c"].pn_counter("k").value(level=BOUNDS[1]) == 5


def test_a_write_of_the_dead_host_that_any_reachable_owner_has_is_read():
    run_scenario(only_another_owner_has_the_write())


def test_a_read_that_asks_no_other_owner_is_caught(monkeypatch):
    async def nothing(*args):
        return None

    monkeypatch.setattr(StoreRpc, "gather", nothing)
    with pytest.raises(AssertionError):
        run_scenario(only_another_owner_has_the_write())


async def test_the_minority_refuses_and_the_full_bound_returns_after_the_heal():
    async with running(3) as (cluster, stores):
        await isolate(cluster, "a")
        await stores["a"].put("k", 1)
        with pytest.raises(StaleReplica):
            await stores["a"].get("k", level=BOUNDS[0], timeout=1)
        entry = await stores["b"].get_entry("k", level=BOUNDS[0])
        assert (entry.value, entry.degraded) == (None, True)
        await rejoin(cluster)
        entry = await stores["b"].get_entry("k", level=BOUNDS[0])
        assert (entry.value, entry.degraded) == (1, False)
