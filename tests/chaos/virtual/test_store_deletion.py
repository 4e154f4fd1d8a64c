"""A deleted store is freed, and its data never enters a store of the same name."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.catalog import Catalog
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("name", ["s", "é" * 23])
def test_a_host_that_was_away_brings_nothing_back(name):
    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            a, b, _ = cluster.hosts.values()
            old, changes = b.store(name, consistency="eventual"), []
            log = old.events("log")
            for level in ("eventual", "strong"):
                await old.put(level, 1, consistency=level)
                await log.append(1, consistency=level)
            await old.delete("gone", consistency="strong")
            await asyncio.sleep(1)
            await cluster.kill("c")
            await asyncio.sleep(3)
            old.on_change(lambda *change: changes.append(change))
            assert await a.delete_store(name, request_id="first")
            assert not await a.delete_store(name)
            assert (await b.request("stores.list"))["stores"] == []
            await b.store(name, resolver="siblings", replicas=5, consistency="eventual").put(
                "new", 2
            )
            assert await a.delete_store(name, request_id="first")
            await cluster.restart("c")
            early = cluster.hosts["c"].store(name, consistency="eventual")
            await asyncio.sleep(70)
            assert await early.keys() == await old.keys() == ["new"]
            assert changes == [(name, "new")]
            assert (await a.request("stores.get", store=name, key="new"))["value"] == 2
            for level in ("eventual", "strong"):
                with pytest.raises(quorate.NotFound):
                    await log.append(2, consistency=level)
                await old.events("log").append(2, consistency=level)
            for host in cluster.hosts.values():
                assert name not in host.runtime.stores.replica.key_states.stores
                assert not any(
                    host.runtime.group.machine.kv_range(ns=ns + name) for ns in ("s:", "e:")
                )
                assert not host.runtime.group.machine.tombstones.page("s:" + name, "", 1)
            assert (await a.health()).ok

    run_scenario(scenario())


def test_a_read_that_outlasts_its_store_returns_the_value_of_the_successor():
    async def scenario():
        async with VirtualCluster.local(1) as cluster:
            host = cluster.hosts["a"]
            store, release = host.store("s"), asyncio.Event()
            await store.put("k", "deleted")
            read = store._reads.read

            async def slow_read(*args, **options):
                seen = await read(*args, **options)
                await release.wait()
                return seen

            store._reads.read = slow_read
            reading = asyncio.ensure_future(store.get("k", timeout=30))
            await asyncio.sleep(0.1)
            await host.delete_store("s")
            await asyncio.sleep(1)
            await store.put("k", "new")
            release.set()
            assert await reading == "new"

    run_scenario(scenario())


def test_a_retry_that_outlasts_its_store_waits_until_the_successor_is_defined():
    async def scenario():
        async with VirtualCluster.local(1) as cluster:
            host = cluster.hosts["a"]
            store = host.store("s", consistency="eventual")
            await store.put("k", "deleted", retry=2)  # also defines the store of request IDs
            writes = store._writes
            catalog = store._plane.catalog
            agree = catalog.agree
            may_fail = asyncio.Event()
            may_agree = asyncio.Event()

            async def fail_once(*_):
                del writes.put
                await may_fail.wait()
                raise quorate.NotCommitted("the first attempt fails")

            async def slow_agree(*args):
                await may_agree.wait()
                await agree(*args)

            writes.put = fail_once
            catalog.agree = slow_agree
            writing = asyncio.ensure_future(store.put("k", "new", retry=2, timeout=60))
            await asyncio.sleep(0.1)
            await host.delete_store("s")
            await asyncio.sleep(1)
            reading = asyncio.ensure_future(store.get("other", timeout=60))  # binds the handle
            may_fail.set()
            await asyncio.sleep(5)
            assert not writing.done()
            may_agree.set()
            await asyncio.gather(writing, reading)
            assert await store.get("k") == "new"

    run_scenario(scenario())


def test_only_a_store_with_keys_blocks_a_stop():
    async def scenario():
        async with VirtualCluster.local(3, **FAST) as cluster:
            a = cluster.hosts["a"]

            async def refusals():
                await asyncio.sleep(3)
                answers = [await a.request("members.ok_to_stop", member=id_) for id_ in "abc"]
                return sum(not answer["ok"] for answer in answers)

            store = a.store("s", replicas=1, consistency="eventual")
            for remove in (lambda: store.delete("k", request_id="x"), lambda: a.delete_store("s")):
                await store.put("k", 1)
                assert await refusals() == 1
                await remove()
                assert await refusals() == 0

    run_scenario(scenario())


def test_a_cache_follows_a_store_that_was_created_again():
    async def scenario():
        async with VirtualCluster.local(3, **FAST) as cluster:
            a = cluster.hosts["a"]
            store, cache = a.store("s", consistency="strong"), a.cache("c")
            await store.put("k", 0)
            await a.delete_store("s")
            for value in (1, 2):
                await store.put("k", value)
                await asyncio.sleep(1)
                read = cache.get_or_compute("k", lambda: store.get("k"), depends_on=[(store, "k")])
                assert await read == value

    run_scenario(scenario())


def test_deletion_spares_internal_stores():
    async def scenario():
        async with VirtualCluster.local(3, **FAST) as cluster:
            with pytest.raises(quorate.UsageError, match="own"):
                await cluster.hosts["a"].delete_store("quorate.agents")

    run_scenario(scenario())


async def with_majority(call):
    while True:
        try:
            return await call()
        except quorate.NoQuorum, quorate.NoLeader:
            await asyncio.sleep(0.001)


def test_calls_on_a_host_that_missed_the_deletion_reach_the_successor():
    async def scenario():
        async with VirtualCluster.local(3, **FAST) as cluster:
            leader, network = await cluster.leader(), cluster.world.network
            away = next(host for host in cluster.hosts.values() if host is not leader)
            store = away.store("s", consistency="strong")
            await store.put("old", 0)
            await leader.delete_store("s")  # so that the storage name is not the public one
            await store.put("cas", 0)
            log = store.events("log")
            for link in network.of(away.id):
                network.block(link, 0)
            await asyncio.sleep(8)
            await leader.delete_store("s")
            await leader.store("s", consistency="eventual").put("new", 1, consistency="strong")
            await leader.store("s", consistency="eventual").put("gone", 1, consistency="strong")
            network.heal()
            calls = [
                lambda: store.get("new"),
                lambda: log.append(1),
                lambda: store.put("put", 1),
                lambda: store.put("retry", 1, retry=2),
                lambda: store.cas("cas", 1, version=0),
                lambda: store.update("update", lambda _: 1, request_id="u"),
                lambda: store.delete("gone"),
            ]
            value, error, *receipts = await asyncio.gather(
                *map(with_majority, calls), return_exceptions=True
            )
            assert value == 1
            assert isinstance(error, quorate.NotFound)
            assert "store 's' was deleted" in str(error)
            assert {receipt.achieved for receipt in receipts} == {"strong"}
            assert await leader.store("s", consistency="eventual").keys() == [
                "cas",
                "new",
                "put",
                "retry",
                "update",
            ]

    run_scenario(scenario())


@pytest.mark.parametrize("level", ["eventual", "strong"])
def test_a_ready_host_writes_to_the_successor(level):
    async def scenario():
        async with VirtualCluster.local(3, **FAST) as cluster:
            a = cluster.hosts["a"]
            await a.store("s", consistency="eventual").put("old", 0, consistency="strong")
            await asyncio.sleep(8)
            await cluster.stop_host("c")
            await asyncio.sleep(3)
            await a.delete_store("s")
            await asyncio.sleep(5)
            c = await cluster.restart("c")
            await c.ready()
            await c.store("s", consistency="eventual").put("new", 1, consistency=level)
            await asyncio.sleep(5)
            assert await a.store("s", consistency="eventual").keys() == ["new"]

    run_scenario(scenario())


@pytest.mark.parametrize("kind", ["put", "append"])
def test_a_host_with_a_full_disk_acknowledges_no_write_to_a_deleted_store(kind):
    async def scenario():
        async with VirtualCluster.local(3, **FAST) as cluster:
            leader = cluster.hosts[cluster.hosts["a"].runtime.group.leader]
            name, host = next(pair for pair in cluster.hosts.items() if pair[1] is not leader)

            def writer(store_name):
                store = host.store(store_name, consistency="strong")
                log = store.events("log")
                return (lambda: store.put("k", 1)) if kind == "put" else (lambda: log.append(1))

            write_kept, write_deleted = writer("kept"), writer("deleted")
            await write_kept()
            await write_deleted()
            await asyncio.sleep(1)
            cluster.world.machines[name].disk.model.full = True
            await leader.kv.put("fills the disk", 1)
            await asyncio.sleep(1)
            await leader.delete_store("deleted")
            await write_kept()
            with pytest.raises(quorate.Unavailable) as refusal:
                await write_deleted()
            assert refusal.value.outcome == "not_applied"
            cluster.world.machines[name].disk.model.full = False

    run_scenario(scenario())


def test_jobs_cause_no_scan_of_the_catalog(monkeypatch):
    async def scenario():
        async with VirtualCluster.local(1, **FAST) as cluster:
            host, scans = cluster.hosts["a"], []
            await host.store("s", consistency="eventual").put("k", 1)
            await asyncio.sleep(1)
            monkeypatch.setattr(Catalog, "refresh_deletions", lambda _: scans.append(1))
            await host.queue("q").put(1)
            assert not scans

    run_scenario(scenario())
