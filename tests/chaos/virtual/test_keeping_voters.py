"""A cluster that keeps its voters gives the vote of a silent one to a learner."""

import asyncio

import pytest

from quorate import Unavailable, UsageError
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.raft.membership import Membership
from quorate.hosts.node.membership import voters
from quorate.hosts.node.membership.members import Members
from quorate.hosts.node.membership.voters import Voters
from tests.chaos.virtual.support import roles


async def with_learner(cluster, *, is_keeping=True):
    learner = await cluster.restart("d", peers={}, join="a:1")
    await learner.ready()
    if is_keeping:
        await learner.request("members.keep_voters", count=3, silent_s=4)
    return learner


@pytest.mark.parametrize("case", ["leaders", "followers", "off", "no demotion"])
def test_three_voters_and_a_learner_survive_two_deaths(case, monkeypatch):
    if case == "no demotion":  # the injected bug
        decide = Voters._next_change

        def only_promote(self):
            change = decide(self)
            return change if change and change.kind == "promote" else None

        monkeypatch.setattr(Voters, "_next_change", only_promote)

    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            learner, dead = await with_learner(cluster, is_keeping=case != "off"), []
            for number in range(2):
                await learner.kv.put(f"key:{number}", number, retry=5)
                leader = await cluster.leader()
                others = [host for host in "abc" if host in cluster.hosts and host != leader.id]
                dead.append(leader.id if case == "leaders" and leader.id != "d" else others[0])
                await cluster.kill(dead[-1])
                await asyncio.sleep(8)
            if case in ("off", "no demotion"):
                with pytest.raises(Unavailable):
                    await learner.kv.put("after", 1)
                return
            await learner.kv.put("after", 1)
            assert [await learner.kv.get(f"key:{number}") for number in range(2)] == [0, 1]
            assert roles(learner).endswith(f"/{dead[0]}")
            assert f"host {dead[0]} is down" in (await learner.health()).text
            await cluster.restart(dead[0])
            await asyncio.sleep(3)
            assert roles(learner).endswith(f"/{dead[1]}")

    run(scenario())


@pytest.mark.parametrize("injected", [False, True])
def test_restarts_and_short_absences_move_no_vote(injected, monkeypatch):
    """Injected bug: a voter counts as silent as soon as its link is down."""
    if injected:
        monkeypatch.setattr(
            Membership,
            "silent_s",
            lambda self, host: (
                99.0 * (host not in (self._node.host_id, *self._node.connected_peers))
            ),
        )

    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            learner = await with_learner(cluster)
            index = learner.runtime.raft.node.configuration_index
            for host_id in "abc":
                await cluster.kill(host_id)
                await asyncio.sleep(3)
                await (await cluster.restart(host_id)).ready()
            for host_id in "abc":
                await cluster.kill(host_id)
            await asyncio.sleep(6)
            for host_id in "abc":
                await cluster.restart(host_id)
            await asyncio.sleep(6)
            assert (learner.runtime.raft.node.configuration_index != index) == injected
            listed = await cluster.hosts["a"].request("members.list")
            assert listed["keep_voters"] == {"count": 3, "silent_s": 4.0}

    run(scenario())


@pytest.mark.parametrize("injected", [False, True])
def test_the_vote_of_a_replaced_member_goes_to_its_successor(injected, monkeypatch):
    """Injected bug: the leader does not know that a replacement is under way."""
    if injected:
        monkeypatch.setattr(voters, "REPLACED_BY", "unknown/")
    add = Members.add

    async def add_late(self, *member, role="voter", **change):
        await asyncio.sleep(3 * (role == "voter"))  # the leader counts its voters meanwhile
        return await add(self, *member, role=role, **change)

    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            learner = await with_learner(cluster, is_keeping=False)
            await learner.members.keep_voters(3, silent_s=60)
            await cluster.kill("c")
            await cluster.restart("e", peers={}, join=True)
            await asyncio.sleep(3)
            monkeypatch.setattr(Members, "add", add_late)
            await cluster.hosts["a"].members.replace("c", "e", "e:1")
            await asyncio.sleep(3)
            assert roles(learner) == ("abde/" if injected else "abe/d")

    run(scenario())


def test_a_successor_is_not_awaited_after_its_replacement_has_ended(monkeypatch):
    is_caught_up = Membership.is_caught_up

    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            a = cluster.hosts["a"]
            await a.transfer_leadership("a")
            await cluster.restart("e", peers={}, join=True)
            await a.members.replace("c", "e", "e:1")
            await with_learner(cluster)
            await cluster.kill("e")
            await asyncio.sleep(8)
            await cluster.restart("e", peers={}, join=True)
            await (await cluster.restart("f", peers={}, join="a:1")).ready()
            assert roles(a) == "abd/ef"
            monkeypatch.setattr(  # the former successor answers, but lags
                Membership,
                "is_caught_up",
                lambda self, peer: peer != "e" and is_caught_up(self, peer),
            )
            await cluster.kill("b")
            await asyncio.sleep(8)
            assert roles(a) == "adf/be"
            monkeypatch.undo()
            assert (await a.members.replace("c", "e", "e:1")).id == "e"

    run(scenario())


def test_the_number_can_be_raised_and_turned_off():
    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            learner = await with_learner(cluster)
            for count, silent_s in [(2, 30), (-1, 30), (65, 30), (True, 30), (3, 1), (3, "9")]:
                with pytest.raises(UsageError):
                    await learner.members.keep_voters(count, silent_s=silent_s)
            await learner.members.keep_voters(5)
            await (await cluster.restart("e", peers={}, join="a:1")).ready()
            await asyncio.sleep(2)
            await learner.members.keep_voters(3)
            await asyncio.sleep(2)
            assert roles(learner) == "abcde/", "a voter that answers is never demoted"
            await learner.members.keep_voters(0)
            assert "keep_voters" not in await learner.request("members.list")

    run(scenario())
