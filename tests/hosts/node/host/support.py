"""Code that is shared by the tests of this folder."""

import asyncio
from contextlib import asynccontextmanager, suppress

import quorate
from quorate import Host
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.wire.port_allocator import free_addresses
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario


class Cart(quorate.Agent):
    pass


async def serve(*hosts):
    for host in hosts:
        host.agents.register(Cart)
        await host.agents.ready(20)
    await pause(0.5)


def cut(host: Host, others: list[Host]) -> None:
    """Partition in both directions, by redirecting the hosts to addresses where nothing listens."""
    nowhere = free_addresses(1)[0]
    for other in others:
        host.runtime.mesh.set_override(other.id, nowhere)
        other.runtime.mesh.set_override(host.id, nowhere)


def heal(host: Host, others: list[Host]) -> None:
    for other in others:
        host.runtime.mesh.set_override(other.id, None)
        other.runtime.mesh.set_override(host.id, None)


class Counter(quorate.Agent):
    async def add(self) -> int:
        total = await self.state.get("total", default=0) + 1
        await self.state.put("total", total, consistency="strong")
        return self.epoch


class Importer(quorate.Agent):
    release: asyncio.Event

    @quorate.durable
    async def load(self) -> str:
        return await quorate.step("wait", wait_for_release)


async def wait_for_release() -> str:
    await Importer.release.wait()
    return "done"


async def wait(seconds):
    await asyncio.sleep(seconds)  # tidy-ok: virtual time


def disk_of(cluster, host):
    return cluster.world.machines[host.id].disk.model


def set_sync_time(cluster, host, seconds):
    disk = disk_of(cluster, host)
    disk.latency_min_s = disk.latency_max_s = seconds


@asynccontextmanager
async def busy_cluster(size=3, **settings):
    """Yield (cluster, leader, follower), while a follower writes five times a second."""

    async def write(host):
        while True:
            with suppress(quorate.Unavailable):
                await host.kv.put("load", 1, timeout=0.2)
            await wait(0.2)

    async with VirtualCluster.local(size, **settings) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Counter)
            host.agents.register(Importer)
            await host.agents.ready(30)
        leader = await cluster.leader()
        followers = [host for host in cluster.hosts.values() if host is not leader] or [leader]
        load = asyncio.create_task(write(followers[-1]))
        try:
            yield cluster, leader, followers[0]
        finally:
            load.cancel()
            for host in cluster.hosts.values():
                disk_of(cluster, host).hung = False
                set_sync_time(cluster, host, 0.001)


def on_cluster(test, count, **settings):
    async def main():
        async with VirtualCluster.local(count, **FAST, **settings) as cluster:
            await test(cluster)

    run_scenario(main())
