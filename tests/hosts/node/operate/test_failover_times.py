"""The failover times that the guide to embedding states."""

import asyncio

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from tests.hosts.client.cluster_support import until


@pytest.mark.parametrize("raft_leader", [True, False])
@pytest.mark.parametrize(("settings", "lease_s"), [({}, 10), ({"session_lease_s": 3}, 3)])
async def test_failover_takes_about_one_lease(settings, lease_s, raft_leader):
    async with VirtualCluster.local(3, **settings) as cluster:
        hosts = cluster.hosts.values()
        victim, b, c = sorted(hosts, key=lambda host: (host.leader == host.id) != raft_leader)
        config, now = await c.kv.follow("config/"), asyncio.get_running_loop().time
        await victim.lock("export").acquire()
        # In its own task, because losing the leadership cancels the task that entered.
        await asyncio.create_task(victim.election("reports").campaign().__aenter__())
        await victim.kill()
        began = now()

        await b.kv.put("config/discount", 10)
        await until(lambda: "config/discount" in config)
        assert now() - began < 2

        async def seconds_until_held(claim):
            async with claim:
                return now() - began

        claims = b.lock("export", timeout=30), c.election("reports").campaign()
        for seconds in await asyncio.gather(*map(seconds_until_held, claims)):
            assert lease_s * 2 / 3 < seconds < lease_s + 2
