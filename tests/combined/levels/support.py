"""Healthy but uneven clusters, in which a call that relies on a lucky order fails."""

import os
from contextlib import asynccontextmanager

from quorate.chaos.virtual.cluster import VirtualCluster
from tests.consistency.store.sides import pass_time

LEVELS = ("strong", "session", "eventual")
KEYS = ("k0", "k1", "k2")
SEEDS = range(
    int(os.environ.get("QUORATE_MODEL_SEEDS", 40 if os.environ.get("QUORATE_SOAK") else 3))
)
SKEW_MAX_S = 0.3
DELAYS_S = (0.0, 0.0, 0.002, 0.03)


def draw_delays(cluster, rng):
    """Give each link its own delay, so that one message can overtake another."""
    for link in cluster.world.network.links.values():
        link.fault.slow_s = rng.choice(DELAYS_S)


@asynccontextmanager
async def uneven_cluster(size, rng):
    """Yield a cluster whose clocks differ by less than the permitted drift."""
    cluster = VirtualCluster.local(size)
    for machine in cluster.world.machines.values():
        machine.hardware.skew_s = rng.uniform(-SKEW_MAX_S, SKEW_MAX_S)
    async with cluster:
        draw_delays(cluster, rng)
        await pass_time(2)
        yield cluster


async def restart(cluster, host_id):
    """Stop a host gracefully, and start it again."""
    await cluster.stop_host(host_id)
    return await cluster.restart(host_id)
