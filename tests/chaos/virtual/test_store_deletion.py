"""A deleted store is freed, and its data never enters a store of the same name."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from tests.scenarios import FAST, run_scenario


@pytest.mark.parametrize("name", ["s", "é" * 23])
def test_a_host_that_was_away_brings_nothing_back(name):
    async def scenario():
        async with VirtualCluster.local(3, **FAST) as cluster:
            a, b, _ = cluster.hosts.values()
            old, changes = b.store(name), []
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
            await b.store(name, resolver="siblings", replicas=5).put("new", 2)
            assert await a.delete_store(name, request_id="first")
            await cluster.restart("c")
            early = cluster.hosts["c"].store(name)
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
                assert not any(host.machine.kv_range(ns=ns + name) for ns in ("s:", "e:"))
                assert not host.machine.tombstones.page("s:" + name, "", 1)
            assert (await a.health()).ok

    run_scenario(scenario())


def test_only_a_store_with_keys_blocks_a_stop():
    async def scenario():
        async with VirtualCluster.local(3, **FAST) as cluster:
            a = cluster.hosts["a"]

            async def refusals():
                await asyncio.sleep(3)
                answers = [await a.request("members.ok_to_stop", member=id_) for id_ in "abc"]
                return sum(not answer["ok"] for answer in answers)

            store = a.store("s", replicas=1)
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


def test_deletion_waits_for_an_upgrade_and_spares_internal_stores():
    async def scenario():
        async with VirtualCluster.local(3, command_version_max=9, **FAST) as cluster:
            with pytest.raises(quorate.NotCommitted, match="finalize"):
                await cluster.hosts["a"].delete_store("s")
            with pytest.raises(quorate.UsageError, match="own"):
                await cluster.hosts["a"].delete_store("quorate.agents")

    run_scenario(scenario())
