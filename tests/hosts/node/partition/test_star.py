"""A host that reaches the leader, but no majority, is cut off only if the leader is."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run

pytestmark = pytest.mark.slow


class Writer(quorate.Agent):
    kind = "star.Writer"

    async def write(self) -> str:
        await self.state.put("n", 1, consistency="strong")
        return self.host_id


@pytest.mark.parametrize("spokes", [1, 4])
@pytest.mark.runner(run=run)
async def test_a_spoke_writes_and_is_ready_until_its_leader_loses_the_majority(spokes: int) -> None:
    async with VirtualCluster.local(5) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Writer)
            await host.agents.ready(30)
        leader, network = await cluster.leader(), cluster.world.network
        followers = [host for host in cluster.hosts.values() if host is not leader]
        spoke, spoke_ids = followers[0], {host.id for host in followers[:spokes]}
        await asyncio.sleep(1)  # tidy-ok: virtual time
        await leader.agents.start(Writer, "writer", hints={"host": spoke.id})
        for pair, link in network.links.items():
            if leader.id not in pair and spoke_ids.intersection(pair):
                network.block(link, 0.0)
        await asyncio.sleep(2)  # tidy-ok: virtual time
        for number in range(15):
            assert await leader.agents.get("writer").write() == spoke.id
            await spoke.store("s", consistency="eventual").put("k", number, consistency="strong")
            assert spoke.status()["ready"]
            await asyncio.sleep(1)  # tidy-ok: virtual time

        for link in network.of(leader.id):
            if spoke.id not in (link.source, link.target):
                network.block(link, 0.0)
        await asyncio.sleep(3)  # tidy-ok: virtual time
        assert not spoke.status()["ready"]
        with pytest.raises(quorate.NoQuorum):
            await spoke.store("s", consistency="eventual").put("k", 0, consistency="strong")


@pytest.mark.runner(run=run)
async def test_a_follower_in_a_minority_with_its_leader_is_cut_off_at_once() -> None:
    async with VirtualCluster.local(5) as cluster:
        leader, network = await cluster.leader(), cluster.world.network
        follower = next(host for host in cluster.hosts.values() if host is not leader)
        await asyncio.sleep(3)  # tidy-ok: virtual time
        for pair, link in network.links.items():
            if len({leader.id, follower.id}.intersection(pair)) == 1:
                network.block(link, 0.0)
        for _ in range(100):
            await asyncio.sleep(0.05)  # tidy-ok: virtual time
            assert not follower.status()["ready"]
            with pytest.raises(quorate.NoQuorum):
                await follower.store("s", consistency="eventual").put("k", 0, consistency="strong")
