"""Three hosts in virtual time, for the tests of runs."""

import asyncio
from contextlib import asynccontextmanager

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.time_skip import skip_time
from tests.scenarios import FAST


@asynccontextmanager
async def one_on_b(cls, *others, **start):
    """The agent "one" runs on host b, and is called from host a."""
    async with VirtualCluster.local(3, **FAST) as cluster:
        for host in cluster.hosts.values():
            for one in (cls, *others):
                host.agents.register(one)
            await host.agents.ready()
        agents = cluster.hosts["a"].agents
        yield cluster, await agents.start(cls, "one", hints={"host": "b"}, **start)


async def pause(seconds):
    await asyncio.sleep(seconds)  # tidy-ok: virtual time


async def skip(cluster, seconds):
    """Let a long time pass, without simulating the heartbeats of its idle parts."""
    await skip_time(cluster.world, cluster.hosts, seconds)


def set_clocks(cluster, by_s):
    """The hosts of a scenario share one wall clock."""
    cluster.incarnation._hardware.jump(by_s)


def standing(pieces):
    """What a reader has on its screen."""
    kept = []
    for piece in pieces:
        if isinstance(piece, quorate.TakenBack):
            del kept[-piece.pieces :]
        else:
            kept.append(piece)
    return kept
