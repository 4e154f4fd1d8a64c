"""An operator limits the history for the whole cluster, and its readers recover."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from tests.scenarios import FAST

pytestmark = pytest.mark.slow

MIB = 1 << 20


def history_bytes(cluster):
    return {
        host.runtime.group.machine.statistics()["events_bytes"] for host in cluster.hosts.values()
    }


@pytest.mark.heavy_if(lambda hosts: hosts > 1)
@pytest.mark.parametrize("hosts", [1, 3])
async def test_a_lower_limit_shrinks_the_history_of_an_idle_cluster(hosts):
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        host = cluster.hosts["a"]
        await host.topic("news").publish("subject", "early", consistency="strong")
        behind = host.kv.watch("document")
        for _ in range(80):
            await host.kv.put("document", bytes(MIB // 2))
        await host.request("disk.limit_history", bytes=16 * MIB)
        await asyncio.sleep(40)  # a follower on a slow link needs up to 20 s for the 40 MiB
        (size_bytes,) = history_bytes(cluster)
        assert 15 * MIB < size_bytes < 17 * MIB
        with pytest.raises(quorate.Compacted) as raised:
            await anext(behind)
        resumed = host.kv.watch("document", from_revision=raised.value.oldest_revision)
        assert (await anext(resumed)).revision == raised.value.oldest_revision
        assert (await anext(host.topic("news").watch(after=0))).value == "early"
        await cluster.kill("a")
        host = await cluster.restart("a")
        await cluster.ready(60)
        assert (await host.request("disk.usage"))["history_bytes_max"] == 16 * MIB


async def test_a_limit_that_is_too_small_is_refused():
    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        with pytest.raises(quorate.UsageError):
            await host.request("disk.limit_history", bytes=MIB)
