"""Helpers for the tests of key ownership."""

import asyncio

KEYS = [f"k{number}" for number in range(16)]


def increment(number):
    return number + 1


async def collect_tombstones(cluster):
    """Make every host collect a tombstone, so that its cut covers all updates so far."""
    for host in cluster.hosts.values():
        store = host.store("everywhere", replicas=64, consistency="eventual")
        await store.put(host.id, 1)
        await store.delete(host.id)
    await asyncio.sleep(7)


def block(cluster, *names):
    network = cluster.world.network
    for name in names:
        for link in network.of(name):
            network.block(link, 0)


def stall_replication(host, *kinds):
    """Drop these kinds of replication messages while the host's requests still get through."""
    send = host.runtime.mesh.send

    def filtered(peer, message, *lane):
        stalled = message.get("type") == "st" and message.get("k") in kinds
        return stalled or send(peer, message, *lane)

    host.runtime.mesh.send = filtered
    return lambda: delattr(host.runtime.mesh, "send")
