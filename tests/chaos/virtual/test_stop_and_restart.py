"""A host of a virtual cluster that was stopped cleanly rejoins after any downtime."""

import asyncio
from contextlib import suppress

import pytest

from quorate import Cluster, NoQuorum, QuorateError, Timeout
from quorate.chaos.virtual.cluster import VirtualCluster, run


async def stop_and_restart(count, down_s):
    async with VirtualCluster.local(count) as cluster:
        await cluster.hosts["a"].kv.put("key", "value")
        await cluster.stop_host("a")
        await asyncio.sleep(down_s)
        host = await cluster.restart("a")
        await cluster.ready(10)
        return await host.kv.get("key")


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [1, 3, 5])
@pytest.mark.parametrize("down_s", [0, 3])
def test_a_stopped_host_rejoins(count, down_s):
    assert run(stop_and_restart(count, down_s)) == "value"


def test_injected_bug_the_machine_of_a_stopped_host_stays_connected(monkeypatch):
    monkeypatch.setattr(VirtualCluster, "stop_host", Cluster.stop_host)
    with pytest.raises((NoQuorum, Timeout)):
        run(stop_and_restart(3, 3))


@pytest.mark.parametrize("end", ["stop_host", "kill"])
def test_no_release_outlives_its_host(end):
    async def abandon_grants(host):
        while True:
            with suppress(TimeoutError, QuorateError):
                await asyncio.wait_for(host.runtime.leases.grant(30), 0.1)
            await asyncio.sleep(0.1)

    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            host = cluster.hosts["a"]
            releases = host.runtime.leases.undoing
            await cluster.kill("b")
            await cluster.kill("c")
            caller = asyncio.create_task(abandon_grants(host))
            await asyncio.sleep(1)
            assert releases.waiting
            await getattr(cluster, end)("a")
            assert not releases.waiting
            caller.cancel()

    run(scenario())
