"""Clusters in virtual time with narrow links, and load that does not wait for answers."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.wire.limits import WireLimits


class Worker(quorate.Agent):
    async def on_start(self):
        self.seen = []

    async def work(self, seconds=0.05, tag=None):
        await asyncio.sleep(seconds)  # tidy-ok: virtual time
        self.seen.append(tag)

    async def quick(self, payload=b""):
        return len(payload)

    async def download(self, size_bytes):
        return bytes(size_bytes)

    @quorate.shared
    async def poll(self, seconds):
        await asyncio.sleep(seconds)  # tidy-ok: virtual time

    @quorate.shared
    async def tags(self):
        return self.seen


@asynccontextmanager
async def cluster_of(hosts=3, bytes_per_s=None, sync_s=0.001, seed=0, **settings):
    cluster = VirtualCluster(hosts, settings, seed=seed, loop=asyncio.get_running_loop())
    network = cluster.world.network
    network.weather.limits, network.weather.socket_bytes_max = WireLimits(), 288 * 1024
    for link in network.links.values():
        link.lanes = network.make_lanes(network.limits)
    for machine in cluster.world.machines.values():
        machine.disk.model.latency_max_s = sync_s
    async with cluster:
        for host in cluster.hosts.values():
            host.agents.register(Worker)
        for host in cluster.hosts.values():
            await host.agents.ready(10)
        for link in network.links.values():
            link.fault.bytes_per_s = bytes_per_s
        yield cluster


async def follower_of(cluster):
    leader = await cluster.leader()
    return next((host for host in cluster.hosts.values() if host is not leader), leader)


async def outcome(call):
    """Return (the name of the call's error or "ok", its seconds)."""
    now = asyncio.get_running_loop().time
    began = now()
    try:
        await call()
    except quorate.Overloaded as error:
        assert error.retry_after > 0 and error.outcome == "not_applied"
        return "Overloaded", now() - began
    except quorate.QuorateError as error:
        return type(error).__name__, now() - began
    return "ok", now() - began


async def offer(call, rate, seconds):
    """Start calls at a fixed rate, and return a future of their outcomes."""
    tasks = []
    for _ in range(round(rate * seconds)):
        tasks.append(asyncio.create_task(outcome(call)))
        await asyncio.sleep(1 / rate)  # tidy-ok: virtual time
    return asyncio.gather(*tasks)


def at_once(call, count):
    return asyncio.gather(*(outcome(call) for _ in range(count)))


def counted(outcomes):
    return Counter(name for name, _ in outcomes)


def slowest_s(outcomes, name):
    return max(seconds for one, seconds in outcomes if one == name)
