"""Strong tombstones are collected, and nothing that they hid comes back."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.replica.progress import Report
from quorate.consistency.store import tombstones
from quorate.consistency.store.tombstones import TombstoneCollector
from tests.chaos.virtual.owners import block
from tests.consistency.store.sides import rejoin
from tests.hosts.agents.state.state_cluster import Place
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow

KEYS = [f"order/{number}" for number in range(12)]
COLLECTED_S = 40


@pytest.fixture(autouse=True)
def frequent_passes(monkeypatch):
    monkeypatch.setattr(tombstones, "PASS_S", 4.0)


def tombstone_count(cluster):
    machines = [host.runtime.group.machine for host in cluster.hosts.values()]
    return max(len(machine.tombstones.page("s:s", "", 100)) for machine in machines)


async def visible(cluster):
    stores = [host.store("s", consistency="eventual") for host in cluster.hosts.values()]
    listed = {key for store in stores for key in await store.keys()}
    return listed | {key for key in KEYS for store in stores if await store.get(key) is not None}


def visible_after_collection(hosts):
    async def scenario():
        async with VirtualCluster.local(hosts) as cluster:
            store = cluster.hosts["a"].store("s", consistency="eventual")
            for number, key in enumerate(KEYS):
                await store.put(key, 1, consistency=("strong", "eventual")[number % 2])
                await store.delete(key, consistency="strong")
            await store.put(KEYS[0], "written again")
            await asyncio.sleep(COLLECTED_S)
            return await visible(cluster), tombstone_count(cluster)

    return run_scenario(scenario())


@pytest.mark.parametrize("hosts", [1, 3, 5])
def test_tombstones_go_with_the_values_that_they_hid(hosts):
    assert visible_after_collection(hosts) == ({KEYS[0]}, 1)


def test_injected_collection_over_hidden_values_brings_them_back(monkeypatch):
    async def collect_all(collector, store, *_):
        await tombstones.remove_tombstones(
            collector._plane.group, store, [(r.key, r.version) for r in collector._page(store, "")]
        )

    monkeypatch.setattr(TombstoneCollector, "_collect", collect_all)
    assert len(visible_after_collection(3)[0]) > 1


def visible_after_a_partition():
    """An isolated host writes keys, and the majority deletes them strongly later."""

    async def scenario():
        async with VirtualCluster.local(4, store_dead_after_s=3) as cluster:
            store = cluster.hosts["a"].store("s", consistency="eventual")
            await store.get("any")
            await asyncio.sleep(2)
            block(cluster, "d")
            await asyncio.sleep(8)
            for key in KEYS:
                await cluster.hosts["d"].store("s", consistency="eventual").put(key, 1)
            await asyncio.sleep(2)
            for key in KEYS:
                await store.delete(key, consistency="strong")
            await asyncio.sleep(COLLECTED_S)
            await rejoin(cluster)
            await asyncio.sleep(COLLECTED_S)
            return await visible(cluster), tombstone_count(cluster)

    return run_scenario(scenario())


def test_tombstones_wait_for_an_absent_member():
    assert visible_after_a_partition() == (set(), 0)


def test_injected_collection_without_an_absent_member_brings_keys_back(monkeypatch):
    monkeypatch.setattr(TombstoneCollector, "_has_all_updates", lambda _: asyncio.sleep(0, True))
    assert visible_after_a_partition()[0]


async def test_a_session_that_saw_a_collected_delete_never_sees_the_value_again():
    async with VirtualCluster.local(3) as cluster:
        host = cluster.hosts["a"]
        store, session = host.store("s", consistency="eventual"), host.session()
        await store.put("k", 1, consistency="strong")
        await store.delete("k", consistency="strong")
        deleted_at = host.runtime.group.machine.applied_index
        await asyncio.sleep(COLLECTED_S)
        assert tombstone_count(cluster) == 0
        assert await store.get("k", session=session) is None
        assert session.past.strong >= deleted_at


async def test_a_strong_delete_invalidates_a_cached_value_before_and_after_its_collection():
    async with VirtualCluster.local(3) as cluster:
        host = cluster.hosts["a"]
        store, cache = host.store("s", consistency="eventual"), host.cache("prices", ttl=3600)

        async def cached(key):
            async def compute():
                return await store.get(key)

            return await cache.get_or_compute(key, compute, depends_on=[(store, key)])

        for key in ("early", "late"):
            await store.put(key, 1, wait_for=3)
            assert await cached(key) == 1
            await store.delete(key, consistency="strong")
        assert await cached("early") is None
        await asyncio.sleep(COLLECTED_S)
        assert tombstone_count(cluster) == 0
        assert await cached("late") is None


async def test_tombstones_that_are_stored_as_keys_are_collected(monkeypatch):
    version = "quorate.core.machine.tombstones.TOMBSTONES_VERSION"
    async with VirtualCluster.local(3) as cluster:
        host = cluster.hosts["a"]
        with monkeypatch.context() as patch:
            patch.setattr(version, 1000)  # the state machine writes them as 0.1.0 did
            for key in KEYS:
                await host.store("s", consistency="eventual").put(key, 1)
                await host.store("s", consistency="eventual").delete(key, consistency="strong")
            await asyncio.sleep(0.5)
            assert len(host.runtime.group.machine.kv_range(ns="s:s")) == len(KEYS)
        await asyncio.sleep(COLLECTED_S)
        assert not host.runtime.group.machine.kv_range(ns="s:s")
        assert (await visible(cluster), tombstone_count(cluster)) == (set(), 0)


@pytest.mark.parametrize("call", ["promote", "update"])
async def test_a_write_from_an_eventual_value_does_not_undo_a_concurrent_strong_delete(call):
    async with VirtualCluster.local(3) as cluster:
        a, b = (
            cluster.hosts["a"].store("s", consistency="eventual"),
            cluster.hosts["b"].store("s", consistency="eventual"),
        )
        await b.get("any")

        async def rewrite(key):
            await asyncio.sleep(0.003)
            if call == "promote":
                await a.promote(key)
            else:
                with suppress(quorate.UsageError):  # after the delete, the function returns None
                    await a.update(key, lambda old: old, consistency="strong", start_from="newest")

        for number, key in enumerate(KEYS):
            await a.put(key, "old", wait_for=3)
            rewriting = asyncio.create_task(rewrite(key))
            await asyncio.sleep(number * 0.0005)
            await asyncio.gather(b.delete(key, consistency="strong"), rewriting)
            assert await a.get(key, level="linearizable") is None


async def test_an_agent_sees_its_delete_and_the_right_versions_after_a_collection():
    async with VirtualCluster.local(5) as cluster:
        place = Place(cluster.hosts["a"])
        await place.hold(600)
        await asyncio.sleep(3)
        leader = (await cluster.leader()).id
        for number in range(40):
            agent = await place.open(await place.start(f"inbox{number}"))
            await agent.put("k", "deleted", consistency="strong")
            if not agent.progress.is_home:
                break
        owners = agent.progress.keyspace.homes(agent.progress.keys.turns)
        lagging = next(owner for owner in owners[1:] if owner != leader)
        await asyncio.sleep(2)
        cluster.hosts[lagging].runtime.raft._apply = lambda: None
        async with agent.turn():
            await agent.state.delete("k", consistency="strong")
        deleted_at = place.host.runtime.group.machine.applied_index
        await asyncio.sleep(COLLECTED_S)
        agent.state.close()
        agent = await place.open(agent.holder.record)
        agent.progress.preferred_owner, session = lagging, place.host.session()
        assert await agent.state.get("k", session=session) is None
        assert session.past.strong >= deleted_at
        del cluster.hosts[lagging].runtime.raft._apply
        async with agent.turn():
            await agent.state.put("new", 1, consistency="strong")
            shown = (await agent.state.get_entry("new", level="linearizable")).version.seq
        assert 1 < shown == (await agent.state.get_entry("new")).version.seq


@pytest.mark.parametrize("level", ["strong", "eventual"])
async def test_a_value_computed_from_a_deleted_key_stays_invalid_after_its_collection(level):
    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        store, cache = host.store("s", consistency=level), host.cache("roles", ttl=3600)

        async def compute():
            await store.put("k", "admin")
            return await store.get("k")

        assert await cache.get_or_compute("k", compute, depends_on=[(store, "k")]) == "admin"
        await store.delete("k")
        await asyncio.sleep(90)
        assert await cache.get("k") is None


def tombstones_left_under_constant_writes():
    async def write_constantly(host):
        while True:
            await host.store("other", consistency="eventual").put(
                host.id, 1, timeout=60, durable=False
            )
            await asyncio.sleep(0.3)

    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            store = cluster.hosts["a"].store("s", consistency="eventual")
            await store.put(KEYS[0], 1)
            await cluster.hosts["a"].store("other", consistency="eventual").put("a", 1)
            await asyncio.sleep(3)
            for machine in cluster.world.machines.values():
                machine.disk.model.latency_min_s = machine.disk.model.latency_max_s = 0.5
            writers = [asyncio.create_task(write_constantly(h)) for h in cluster.hosts.values()]
            await asyncio.sleep(3)
            await store.delete(KEYS[0], consistency="strong", timeout=30)
            await asyncio.sleep(COLLECTED_S)
            assert all(writer.cancel() for writer in writers)
            return tombstone_count(cluster)

    return run_scenario(scenario())


def test_tombstones_go_although_slow_disks_never_catch_up_with_the_writes():
    assert tombstones_left_under_constant_writes() == 0


def test_injected_use_of_only_the_latest_report_starves_the_collection(monkeypatch):
    monkeypatch.setattr(Report, "continues", lambda *_: False)
    assert tombstones_left_under_constant_writes() == 1
