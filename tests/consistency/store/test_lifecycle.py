"""The lifecycle of stores: opened on demand, kept across restarts, and no name used twice."""

import asyncio
import shutil
from functools import partial
from pathlib import Path

import pytest

from quorate import Cluster, Host, NoLeader, NoQuorum, StaleReplica, Timeout, UsageError
from quorate.chaos.virtual.cluster import VirtualCluster
from tests.consistency.store.conftest import everywhere, until
from tests.scenarios import FAST, run_real, run_scenario

pytestmark = pytest.mark.runner(run=run_real)


async def test_a_cluster_without_stores_opens_none() -> None:
    async with Cluster.local(3, **FAST) as cluster:
        a, b, c = cluster.hosts.values()
        await a.kv.put("k", 1)
        for host in (a, b, c):
            assert not host.runtime.stores.is_open
            assert not host.runtime.folder.has_stores
            assert host.statistics()["stores"] == {}
        await a.store("s", consistency="eventual").put("k", 1, wait_for=3)
        for host in (b, c):
            assert host.runtime.stores.is_open, "it owns keys though its program names no store"
            agreed = (
                host.runtime.stores.request_handler.plane.catalog.agreed
            )  # comes through the log, by itself
            await until(host, partial(agreed.get, "s"))
            assert agreed["s"].resolver == "lww"


async def test_everything_is_there_after_a_restart(tmp_path: Path) -> None:
    token = None
    for restart in range(3):
        async with Host.open(tmp_path / "a", **FAST) as host:
            store = host.store("s", resolver="siblings", consistency="eventual")
            assert await store.get("n", default=0) == restart
            assert await store.pn_counter("count").value() == 2 * restart
            await store.update("n", lambda v: v + 1, default=0)
            await store.pn_counter("count").increment(2)
            await store.put("strong", restart, consistency="strong")
            if restart:
                old = host.session(token)
                assert await store.get("n", session=old) == restart + 1
            receipt = await store.put("last", restart)
            token = receipt.token
            actor = receipt.version.actor
    assert actor


async def test_a_killed_host_keeps_what_it_acknowledged(tmp_path: Path) -> None:
    host = Host.open(tmp_path / "a", **FAST)
    await host.start()
    store = host.store("s", consistency="eventual")
    first = await store.put("warm", 0)
    for n in range(50):
        await store.put(f"k{n}", n)
    flying = [asyncio.ensure_future(store.put("late", n)) for n in range(5)]
    await asyncio.sleep(0)
    await host.kill()
    await asyncio.gather(*flying, return_exceptions=True)
    async with Host.open(tmp_path / "a", **FAST) as again:
        store = again.store("s", consistency="eventual")
        assert [await store.get(f"k{n}") for n in range(50)] == list(range(50))
        after = await store.put("warm", 1)
        assert after.version.actor == first.version.actor
        assert after.version.seq > first.version.seq + 50


async def test_a_host_that_may_have_lost_updates_is_another_actor(tmp_path: Path) -> None:
    host = Host.open(tmp_path / "a", **FAST)
    await host.start()
    before = await host.store("s", consistency="eventual").put("k", 1, durable=False)
    await host.kill()
    async with Host.open(tmp_path / "a", **FAST) as again:
        after = await again.store("s", consistency="eventual").put("k", 2)
        assert after.version.actor != before.version.actor


async def test_a_wiped_host_comes_back_as_another_actor_and_is_filled() -> None:
    async with Cluster.local(3, **FAST) as cluster:
        a, b, c = cluster.hosts.values()
        receipt = await a.store("s", consistency="eventual").put("k", 1, wait_for=3)
        await cluster.kill(a)
        shutil.rmtree(a.data)
        again = await cluster.restart("a")
        await everywhere((again, b, c), "s", "k", 1)
        after = await again.store("s", consistency="eventual").put("k", 2, wait_for=3)
        assert after.version.actor != receipt.version.actor
        assert await b.store("s", consistency="eventual").get("k") == 2
        session = again.session(receipt.token)
        assert (
            await again.store("s", consistency="eventual").get("k", session=session, timeout=10)
            == 2
        )


@pytest.mark.runner(run=run_scenario)
async def test_definitions_and_rings_travel_to_hosts_that_were_away() -> None:
    async with VirtualCluster.local(3, **FAST) as cluster:
        a, b, c = cluster.hosts.values()
        await cluster.stop_host(c)
        receipt = await a.store("s", replicas=2, consistency="eventual").put("k", 1, timeout=10)
        again = await cluster.restart("c")
        await until(again, lambda: "s" in again.runtime.stores.request_handler.plane.catalog.agreed)
        await until(again, lambda: again.runtime.stores.request_handler.plane.epoch)
        assert again.store("s", consistency="eventual")._parts.core.definition.replicas == 2  # pyright: ignore[reportPrivateUsage]
        session = again.session(receipt.token)
        assert (
            await again.store("s", consistency="eventual").get("k", session=session, timeout=10)
            == 1
        )
        with pytest.raises(UsageError):
            again.store("s", replicas=3)
        assert (
            b.runtime.stores.request_handler.plane.epoch
            == a.runtime.stores.request_handler.plane.epoch
        )


async def test_a_stale_read_is_refused_by_a_host_that_was_filled_by_nobody() -> None:
    """Alone after a restart with an empty folder, it must not pretend."""

    async with Cluster.local(3, **FAST) as cluster:
        a, b, c = cluster.hosts.values()
        receipt = await a.store("s", consistency="eventual").put("k", 1, wait_for=3)
        for host in (b, c):
            await cluster.kill(host)
        await cluster.kill(a)
        shutil.rmtree(a.data)
        alone = cluster.hosts["a"] = cluster.make("a")
        await alone.start()
        session = alone.session(receipt.token)
        started = alone.runtime.group.clock.monotonic()
        with pytest.raises((StaleReplica, NoQuorum, NoLeader, Timeout)):
            await alone.store("s", consistency="eventual").get("k", session=session, timeout=0.5)
        assert alone.runtime.group.clock.monotonic() - started < 1.0
