"""A fleet that changes keeps its target number of voters, spread over its zones."""

import asyncio
from collections import Counter

import pytest

from quorate import ConfigError, Host
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.node.membership import members, voters
from quorate.hosts.node.membership.voter_records import VoterRecords
from tests.chaos.virtual.support import roles

pytestmark = pytest.mark.slow


async def join(cluster, host_id, **settings):
    host = await cluster.restart(host_id, peers={}, **{"join": "a:1"} | settings)
    await host.ready(30)
    return host


async def problems(host):
    return [problem.kind for problem in (await host.health()).problems]


@pytest.mark.parametrize("injected", [False, True])
async def test_a_learner_gets_the_vote_of_a_removed_host(injected, monkeypatch):
    """Injected bug: the removal is not recorded."""
    if injected:
        monkeypatch.setattr(members, "HAS_REMOVED_VOTER", "unknown")
    async with VirtualCluster.local(3) as cluster:
        a = cluster.hosts["a"]
        for host_id in "de":
            await join(cluster, host_id)
        assert await problems(a) == []
        await cluster.hosts["c"].leave()
        await asyncio.sleep(5)
        assert roles(a) == ("ab/de" if injected else "abd/e")
        assert await problems(a) == ["few_voters"] * injected
        if not injected:
            await cluster.kill("b")
            await asyncio.sleep(40)
            await a.kv.put("orders", 1)
            assert roles(a) == "abd/e", "only keep-voters replaces a silent voter"


@pytest.mark.parametrize("count", [0, 3])
@pytest.mark.parametrize("injected", [False, True])
async def test_a_learner_that_an_operator_has_chosen_is_skipped(count, injected, monkeypatch):
    """Injected bug: the choice is not recorded."""
    if injected:
        monkeypatch.setattr(members, "LEARNER", "unknown/")
    async with VirtualCluster.local(3) as cluster:
        a = cluster.hosts["a"]
        await a.members.keep_voters(count)
        await cluster.restart("d", peers={}, join=True)
        await a.members.add("d", "d:1", role="learner")
        await a.members.remove("c")
        await asyncio.sleep(5)
        assert roles(a) == ("abd/" if injected else "ab/d")


async def test_a_chosen_learner_stays_one_when_it_rejoins_but_can_replace_a_silent_voter():
    async with VirtualCluster.local(3) as cluster:
        a = cluster.hosts["a"]
        await cluster.restart("d", peers={}, join=True, leave_on_stop=True)
        await a.members.add("d", "d:1", role="learner")
        await cluster.stop_host("d")
        await a.members.remove("c")
        await join(cluster, "d")
        await asyncio.sleep(3)
        assert (roles(a), await problems(a)) == ("ab/d", ["few_voters"])
        await join(cluster, "e")
        await a.members.keep_voters(3, silent_s=4)
        await asyncio.sleep(2)
        await cluster.kill("e")
        await asyncio.sleep(8)
        assert roles(a) == "abd/e"


async def test_one_voter_keeps_its_learner_and_is_healthy():
    async with VirtualCluster.local(1) as cluster:
        a = cluster.hosts["a"]
        await cluster.restart("b", peers={}, join=True)
        await a.members.add("b", "b:1", role="learner")
        await asyncio.sleep(5)
        assert (roles(a), await problems(a)) == ("a/b", [])
        await cluster.hosts["b"].leave()
        await asyncio.sleep(2)
        assert a.members.voters.records.get(members.LEARNER + "b") is None


@pytest.mark.parametrize("injected", [False, True])
async def test_a_rolling_restart_keeps_five_voters(injected, monkeypatch):
    """Injected bug: a leave does not record the vote."""
    if injected:
        store = VoterRecords.set

        async def forget(self, key, value, timeout_s):
            await store(self, key, None if key.startswith(voters.VOTED) else value, timeout_s)

        monkeypatch.setattr(VoterRecords, "set", forget)
    async with VirtualCluster.local(5, leave_on_stop=True) as cluster:
        for batch in "a", "bc":
            for host_id in batch:
                await cluster.stop_host(host_id)
                assert host_id not in roles(cluster.hosts["e"])
            for host_id in batch:
                await cluster.restart(host_id)
                await asyncio.sleep(4)
        assert len(cluster.hosts["e"].configuration.voters) == (3 if injected else 5)
        if not injected:
            await cluster.stop_host("a")
            await cluster.hosts["e"].members.keep_voters(3)
            await (await cluster.restart("a")).ready(30)
            await asyncio.sleep(2)
            assert roles(cluster.hosts["e"]) == "bcde/a"


@pytest.mark.parametrize("injected", [False, True])
async def test_promotions_spread_the_voters_over_the_zones(injected, monkeypatch):
    """Injected bug: the zones are ignored."""
    async with VirtualCluster.local(3, labels={"zone": "north"}) as cluster:
        a = cluster.hosts["a"]
        await join(cluster, "d")
        await join(cluster, "e", labels={"zone": "east"})
        await join(cluster, "f", labels={"zone": "east"})
        await asyncio.sleep(2)
        assert await problems(a) == [], "two zones cannot do better"
        await join(cluster, "g", labels={"zone": "west"})
        await asyncio.sleep(2)
        assert await problems(a) == ["voters_in_one_zone"]
        with monkeypatch.context() as patch:
            if injected:
                patch.setattr(VoterRecords, "voters_by_zone", lambda *_: Counter())
            for host_id in "bc":
                await a.members.remove(host_id)
                await asyncio.sleep(3)
        assert roles(a) == ("ade/fg" if injected else "aeg/df")
        assert await problems(a) == ["voters_in_one_zone"] * injected


@pytest.mark.parametrize("addresses", ["d:1, c:1,b:1", ["c:1", "b:1", "a:1"]])
async def test_a_host_joins_through_any_address_that_answers(addresses):
    async with VirtualCluster.local(3) as cluster:
        await cluster.kill("c")
        assert roles(await join(cluster, "d", join=addresses)) == "abc/d"


@pytest.mark.parametrize("addresses", [[], "", "a:1,", ["a:1", "b"], ["a:1", 2]])
def test_a_faulty_list_of_addresses_is_refused(addresses, tmp_path):
    with pytest.raises(ConfigError, match="join"):
        Host("d", data=tmp_path, join=addresses)
