"""Clusters in virtual time whose hosts restart with other code."""

from contextlib import asynccontextmanager

from quorate.chaos.virtual.cluster import VirtualCluster
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST


@asynccontextmanager
async def running(*classes, hosts=3):
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        for host in cluster.hosts.values():
            await register(host, classes)
        yield cluster


async def register(host, classes):
    for cls in classes:
        host.agents.register(cls)
    if classes:
        await host.agents.ready(20)
    await pause(0.5)


async def deploy(cluster, *classes, on=None):
    """Restart the hosts one after another with these classes. Return the first of them."""
    ids = list(on or sorted(cluster.hosts))
    for host_id in ids:
        await register(await cluster.restart(host_id), classes)
    return cluster.hosts[ids[0]]
