"""A waiting call continues in the instant in which its condition becomes true."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.version import COMMAND_VERSION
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
    stores = [host.store("s") for host in cluster.hosts.values()]
    for store in stores:
        await store.put("first", 0, consistency="eventual")
    await asyncio.sleep(3)
    return stores[0]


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
        await cluster.hosts["b"].store("s").put("k", 1, consistency="eventual")
        own.absorb([["s", "k", peer.export_or_cut("s", "k")]], lambda _: None)
        assert not store._parts.core.synced("k")
        read = asyncio.ensure_future(store._parts.reads.synced("k", float("inf")))
        assert await result_as_soon_as(lambda: store._parts.core.synced("k"), read)


async def test_a_request_continues_when_the_definition_of_its_store_arrives():
    async with VirtualCluster.local(2, **FAST) as cluster:
        await settled_store(cluster)
        stores = cluster.hosts["a"].runtime.stores.parts
        request = await waiting(stores.request_handler._await_definition("new"))
        cluster.hosts["b"].store("new")
        await result_as_soon_as(lambda: stores.plane.catalog.peek("new"), request)


async def test_finalizing_returns_with_the_switch():
    async with VirtualCluster.local(3, **FAST, command_version_max=4) as cluster:
        host = cluster.hosts["a"]
        await asyncio.sleep(1)
        call = asyncio.ensure_future(host.finalize_upgrade())
        await result_as_soon_as(
            lambda: host.runtime.group.machine.command_version == COMMAND_VERSION, call
        )


async def test_the_wait_for_a_switch_ends_at_its_deadline_or_with_the_host():
    async with VirtualCluster.local(1, **FAST, command_version_max=4) as cluster:
        versions = cluster.hosts["a"].runtime.group.versions
        assert not await versions.wait_for_switch(COMMAND_VERSION, 1)
        call = await waiting(versions.wait_for_switch(COMMAND_VERSION, 60))
    with pytest.raises(quorate.Stopped):
        await asyncio.wait_for(call, STEP_S)


async def test_an_old_worker_behind_a_large_job_wakes_for_a_small_job_and_for_a_stop():
    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        workers = host.runtime.queues.old_workers
        await host.queue("q").put(LARGE)
        take = await waiting(workers.take("q", 0, 30))
        small = await host.queue("q").put(1)
        assert (await asyncio.wait_for(take, 0.05))["id"] == small.id
        take = await waiting(workers.take("q", 0, 30))
    with pytest.raises(quorate.Stopped):
        await asyncio.wait_for(take, STEP_S)


async def test_a_large_value_waits_for_an_imminent_switch_but_not_past_its_deadline(monkeypatch):
    async with VirtualCluster.local(3, **FAST, command_version_max=4) as cluster:
        leader = await cluster.leader()
        group = next(host for host in cluster.hosts.values() if host is not leader).group
        monkeypatch.setattr(group.versions, "why_not", lambda _: "")
        with pytest.raises(quorate.NotCommitted, match="about to finish"):
            await asyncio.wait_for(group.large.begin(1), 1)
        call = await waiting(group.large.begin(60))
        await asyncio.gather(
            leader.finalize_upgrade(),
            result_as_soon_as(lambda: group.machine.command_version == COMMAND_VERSION, call),
        )
