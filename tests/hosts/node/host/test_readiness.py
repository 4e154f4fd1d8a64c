"""`/readyz` and `ok-to-stop` agree about a host that catches up, and load does not change that."""

import asyncio
import logging
import os

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.raft.follower import Follower
from quorate.hosts.node.health.readiness import not_ready_reason
from tests.hosts.node.host.support import set_sync_time, wait


@pytest.fixture(autouse=True)
def quiet(caplog):
    caplog.set_level(logging.CRITICAL, quorate.__name__)


async def watch_return(size):
    """Return (is ready, has the last key) for each moment after a host's return."""
    async with VirtualCluster.local(size) as cluster:
        leader = await cluster.leader()
        absent, other, *rest = [host.id for host in cluster.hosts.values() if host is not leader]
        for host_id in [absent, *rest[1:]]:
            await cluster.stop_host(host_id)
        for number in range(20):
            await leader.kv.put(f"files/{number}", os.urandom(200_000))
        host, moments = await cluster.restart(absent), set()
        set_sync_time(cluster, host, 0.2)
        while (True, True) not in moments:
            has_all = await host.kv.get_record("files/19", level="local") is not None
            moments.add((not_ready_reason(host.status()) is None, has_all))
            if await leader.ok_to_stop(other):
                assert not_ready_reason(host.status()) is None
            await wait(0.01)
        assert await leader.ok_to_stop(other)
        return moments


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize("size", [3, 5])
def test_a_host_is_ready_once_it_has_what_it_missed(size):
    assert run(watch_return(size)) == {(False, False), (True, True)}


def test_injected_bug_a_host_that_only_knows_a_leader_is_ready_too_soon(monkeypatch):
    ignored = property(lambda _: 0, lambda *_: None)
    monkeypatch.setattr(Follower, "catch_up_index", ignored, raising=False)
    assert (True, False) in run(watch_return(3))


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize("size", [1, 3, 5])
@pytest.mark.runner(run=run)
async def test_hosts_stay_ready_under_load(size):
    async with VirtualCluster.local(size) as cluster:
        leader = await cluster.leader()
        for number, host in enumerate(cluster.hosts.values()):
            set_sync_time(cluster, host, 0.02 * (number + 1))

        async def write(number):
            for value in range(10):
                await leader.kv.put(f"key {number}", value)
                await wait(number / 1000)

        load = asyncio.gather(*map(write, range(100)))
        while not load.done():
            assert not any(not_ready_reason(host.status()) for host in cluster.hosts.values())
            await wait(0.01)
        await load
