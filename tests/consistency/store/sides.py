"""Helpers for tests that partition a virtual cluster."""

import asyncio
from contextlib import asynccontextmanager

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.store.options import Defaults
from tests.scenarios import FAST


async def pass_time(seconds):
    await asyncio.sleep(seconds)  # tidy-ok: virtual time


@asynccontextmanager
async def running(size, **options):
    """Yield a cluster and the store "s" of each host, once its keys have their owners."""
    options.setdefault("consistency", "eventual")
    async with VirtualCluster.local(size, **FAST) as cluster:
        stores = {name: host.store("s", **options) for name, host in cluster.hosts.items()}
        for store in stores.values():
            await store.get("any")
        await pass_time(4)
        yield cluster, stores


async def isolate(cluster, name):
    """Cut one host off, and wait until everybody has noticed."""
    network = cluster.world.network
    for link in network.of(name):
        network.block(link, 0)
    await pass_time(4)


async def rejoin(cluster):
    cluster.world.network.heal()
    await pass_time(5)


def key_owned(cluster, *, by="", not_by="", prefix="k"):
    """Return a key of the store "s" that the hosts `by` own and the hosts `not_by` do not."""
    replica = next(iter(cluster.hosts.values())).runtime.stores.replica
    for number in range(1000):
        owners = set(replica.owners("s", f"{prefix}{number}"))
        if owners >= set(by) and owners.isdisjoint(not_by):
            return f"{prefix}{number}"
    raise AssertionError("no such key")


async def feed(store):
    return [one async for one in store.conflicts(follow=False)]


def weak_defaults(*fields):
    """An injected bug for `stores.Defaults`: a store that names no level is eventual."""
    defaults = Defaults(*fields)
    return defaults._replace(consistency="eventual") if defaults.is_implicit else defaults
