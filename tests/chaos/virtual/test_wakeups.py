"""A waiting call continues in the instant in which its condition becomes true."""

import asyncio

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from tests.scenarios import FAST

STEP_S = 0.0005
LARGE = bytes(2 << 20)


async def waiting(call):
    task = asyncio.ensure_future(call)
    await asyncio.sleep(0.51)
    assert not task.done()
    return task


async def result_as_soon_as(condition, task):
    async with asyncio.timeout(5):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(STEP_S)
    return await asyncio.wait_for(task, STEP_S)


async def settled_store(cluster):
    stores = [host.store("s", consistency="eventual") for host in cluster.hosts.values()]
    for store in stores:
        await store.put("first", 0, consistency="eventual")
    await asyncio.sleep(3)
    return stores[0]


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("is_repeated", [False, True])
@pytest.mark.parametrize("message", ["ack", "hello"])
async def test_a_write_returns_when_a_peer_confirms_it(is_repeated, message, monkeypatch):
    async with VirtualCluster.local(2, **FAST) as cluster:
        store = await settled_store(cluster)
        own, peer = (host.runtime.stores.replica for host in cluster.hosts.values())
        with monkeypatch.context() as patch:
            patch.setattr(type(own.incoming), "_acked", lambda *_: None)
            if is_repeated:
                await store.put("k", 1, consistency="eventual", request_id="r")
            write = await waiting(
                store.put("k", 1, consistency="eventual", request_id="r", wait_for=2)
            )
        if message == "hello":
            peer.announcements.greet("a")
        await result_as_soon_as(lambda: own.outgoing.holding(own.actor, own.durable), write)


async def test_a_read_continues_when_a_commit_without_updates_is_on_disk():
    async with VirtualCluster.local(2, **FAST) as cluster:
        store = await settled_store(cluster)
        own, peer = (host.runtime.stores.replica for host in cluster.hosts.values())
        peer.outgoing.on_down("a")
        await (
            cluster.hosts["b"]
            .store("s", consistency="eventual")
            .put("k", 1, consistency="eventual")
        )
        own.absorb([["s", "k", peer.export_or_cut("s", "k")]], lambda _: None)
        assert not store._parts.core.synced("k")
        read = asyncio.ensure_future(store._parts.reads.synced("k", float("inf")))
        assert await result_as_soon_as(lambda: store._parts.core.synced("k"), read)


async def test_a_request_continues_when_the_definition_of_its_store_arrives():
    async with VirtualCluster.local(2, **FAST) as cluster:
        await settled_store(cluster)
        stores = cluster.hosts["a"].runtime.stores.parts
        request = await waiting(stores.request_handler._await_definition("new"))
        cluster.hosts["b"].store("new", consistency="eventual")
        await result_as_soon_as(lambda: stores.plane.catalog.peek("new"), request)
