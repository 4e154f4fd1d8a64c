"""A host that is catching up over a narrow link keeps its locks, and blocks nobody."""

import asyncio
import random
from contextlib import asynccontextmanager

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.coordination.claims import Claims
from quorate.core.raft import slow_member
from quorate.core.wire.limits import WireLimits
from tests.hosts.node.host.support import disk_of, wait

pytestmark = pytest.mark.slow

LINK_BYTES_PER_S = 1_000_000


@asynccontextmanager
async def with_distant_host():
    """Yield the cluster, its leader, and a follower behind a narrow link."""
    cluster = VirtualCluster.local(3)
    network = cluster.world.network
    weather = network.weather
    weather.limits, weather.socket_bytes_max, weather.bytes_per_s = WireLimits(), 1 << 18, 1e9
    for link in network.links.values():
        link.lanes = network.make_lanes(weather.limits)
    async with cluster:
        leader = await cluster.leader()
        distant = next(host for host in cluster.hosts.values() if host is not leader)
        for link in network.of(distant.id):
            link.fault.bytes_per_s = LINK_BYTES_PER_S
        yield cluster, leader, distant


async def write_backlog(leader, seconds):
    value = random.Random(0).randbytes(LINK_BYTES_PER_S // 2)
    for _ in range(2 * seconds):
        await leader.kv.put("import", value)


@pytest.mark.parametrize("obstacle", [None, "lag over the limit", "hung disk"])
async def test_a_lock_is_kept_only_while_the_host_is_catching_up(obstacle, monkeypatch):
    if obstacle == "lag over the limit":
        monkeypatch.setattr(slow_member, "CATCH_UP_MAX_S", 7)
    async with with_distant_host() as (cluster, leader, distant):
        lock = distant.lock("held", ttl=6)
        await lock.acquire()
        await write_backlog(leader, 20)
        await wait(6)
        disk_of(cluster, distant).hung = obstacle == "hung disk"
        await wait(10)
        disk_of(cluster, distant).hung = False
        assert distant.runtime.group.stalled
        assert lock.lost == (leader.runtime.group.machine.lock("held") is None) == bool(obstacle)


@pytest.mark.parametrize("is_injected", [False, True])
async def test_a_grant_that_the_host_cannot_see_yet_expires(is_injected, monkeypatch):
    if is_injected:
        monkeypatch.setattr(Claims, "are_all_held", lambda *_: True)
    async with with_distant_host() as (_, leader, distant):
        await distant.lock("held").acquire()
        async with leader.lock("wanted"):
            waiter = asyncio.create_task(distant.lock("wanted", timeout=60).acquire())
            await wait(1)
            await write_backlog(leader, 20)
        await wait(16)
        assert (leader.runtime.group.machine.lock("wanted") is not None) == is_injected
        waiter.cancel()
        await asyncio.gather(waiter, return_exceptions=True)


def test_a_member_that_receives_nothing_is_not_catching_up():
    lag = slow_member.LagMonitor(0.0)
    for tick in range(60):
        lag.tick(tick / 10, received=1, committed=2, durable=1, syncing=False)
    assert lag.is_behind and not lag.is_catching_up
