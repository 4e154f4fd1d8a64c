"""Health reports a host's recent loss of its agents, with the cause."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.node.health import report
from tests.chaos.virtual.owners import block
from tests.consistency.store.sides import rejoin


class Idle(quorate.Agent):
    pass


async def pause(cluster):
    cluster.world.machines["c"].pause()
    await asyncio.sleep(7)
    cluster.world.machines["c"].resume()


async def partition(cluster):
    block(cluster, "c")
    await asyncio.sleep(7)
    await rejoin(cluster)


async def restart(cluster):
    await cluster.stop_host("c")
    await cluster.restart("c")


@pytest.mark.parametrize(
    ("event", "cause"),
    [(pause, "raise `standstill_max_s`"), (partition, "no leader confirmed"), (restart, None)],
)
async def test_health_gives_the_cause_of_an_eviction_for_a_while(event, cause, monkeypatch):
    monkeypatch.setattr(report, "EVICTION_SHOWN_S", 30)
    async with VirtualCluster.local(3) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Idle)
            await host.agents.ready(10)
        a = cluster.hosts["a"]
        await a.agents.start(Idle, "idle", hints={"host": "c"})
        await event(cluster)
        await asyncio.sleep(10)
        health = await a.health()
        assert health.ok
        assert health.text.count("evicted") == (cause is not None)
        assert cause is None or cause in health.text.partition("host c were evicted")[2]
        await asyncio.sleep(30)
        assert "evicted" not in (await a.health()).text
