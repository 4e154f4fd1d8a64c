"""The only voter has nobody to wait for."""

from quorate.chaos.virtual.cluster import VirtualCluster


async def test_a_single_voter_serves_before_an_election_is_due():
    async with VirtualCluster.local(1, election_min_s=20, election_max_s=40) as cluster:
        await cluster.hosts["a"].kv.put("k", 1)
        await cluster.kill("a")
        assert await (await cluster.restart("a")).kv.get("k", timeout=1) == 1
