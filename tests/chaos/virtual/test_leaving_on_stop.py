"""A cluster grows and shrinks only by starting and stopping hosts."""

import asyncio
from contextlib import suppress

import pytest

from quorate import OutcomeUnknown, QuorateError, RemovedFromCluster
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.raft.journal import Journal
from quorate.hosts.node.membership.store_handover import HandOver
from quorate.hosts.node.membership.voter_records import VoterRecords
from quorate.hosts.node.membership.voters import Voters
from tests.chaos.virtual.support import roles


async def start(cluster, host_id):
    joining = {"peers": {}, "join": "c:1"} if host_id in "de" else {}
    return await cluster.restart(host_id, **joining)


def stores_of(host):
    return {
        "strong": host.store("strong"),
        "single": host.store("single", replicas=1, consistency="eventual"),
        "triple": host.store("triple", replicas=3, consistency="eventual"),
    }


async def write(cluster, acknowledged):
    for number in range(10**6):
        hosts = list(cluster.hosts.values())
        if hosts:
            with suppress(QuorateError):
                name, store = list(stores_of(hosts[number % len(hosts)]).items())[number // 5 % 3]
                await store.put(f"key:{number}", number, timeout=1)
                acknowledged.append((name, number))
        await asyncio.sleep(0.1)


def test_three_hosts_become_five_and_three_again_without_loss():
    async def scenario():
        async with VirtualCluster.local(3, leave_on_stop=True) as cluster:
            acknowledged = []
            load = asyncio.create_task(write(cluster, acknowledged))

            async def settle(voters, learners):
                before = len(acknowledged)
                await cluster.ready(20)
                await asyncio.sleep(2)
                sizes = [list(map(len, roles(host).split("/"))) for host in cluster.hosts.values()]
                assert sizes == [[voters, learners]] * (voters + learners)
                assert len(acknowledged) > before

            await settle(3, 0)
            for host_id in "de":
                await start(cluster, host_id)
            await settle(3, 2)
            for host_id in "abcde":
                await start(cluster, host_id)
                await settle(3, 2)
            await asyncio.gather(*map(cluster.stop_host, "abcde"))
            for host_id in "abcde":
                await start(cluster, host_id)
            await settle(3, 2)
            leaving = cluster.hosts["a"].configuration.voters[:2]
            await asyncio.gather(*map(cluster.stop_host, leaving))
            await settle(3, 0)
            load.cancel()
            stores = stores_of(await cluster.leader())
            assert {name for name, _ in acknowledged} == set(stores)
            for name, number in acknowledged:
                assert await stores[name].get(f"key:{number}") == number, name

    run(scenario())


@pytest.mark.parametrize("injected", [False, True])
@pytest.mark.parametrize("learner", ["none", "dead"])
def test_a_voter_stays_a_member_unless_enough_voters_remain(learner, injected, monkeypatch):
    """Injected bug: any number of voters is enough."""

    async def scenario():
        async with VirtualCluster.local(3, leave_on_stop=True) as cluster:
            if learner == "dead":
                await (await start(cluster, "d")).ready()
                await cluster.kill("d")
            if injected:
                monkeypatch.setattr(VoterRecords, "target", 1)
            await cluster.stop_host("b")
            first = cluster.hosts["a"]
            await first.kv.put("after", 1)
            assert first.configuration.is_voter("b") != injected
            if not injected:
                await first.members.remove("b")
                with pytest.raises(RemovedFromCluster):
                    await (await start(cluster, "b")).ready(4)

    run(scenario())


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_host_that_may_have_left_returns_unless_an_operator_removes_it(is_removed):
    async def scenario():
        async with VirtualCluster.local(3, leave_on_stop=True) as cluster:
            d = await start(cluster, "d")
            await d.ready()
            await asyncio.sleep(3)
            journal, stop = d.runtime.folder.journal, asyncio.create_task(cluster.stop_host("d"))
            while not journal.ticket:  # noqa: ASYNC110
                await asyncio.sleep(0.00001)
            for host_id in "abc":
                cluster.world.machines[host_id].pause()
            await stop
            for host_id in "abc":
                await cluster.kill(host_id)
            for host_id in "abc":
                await start(cluster, host_id)
            await asyncio.sleep(10)
            a = cluster.hosts["a"]
            assert roles(a) == "abc/d"
            if is_removed:
                await a.members.remove("d")
            await start(cluster, "d")
            await asyncio.sleep(10)
            assert roles(a) == ("abc/" if is_removed else "abc/d")

    run(scenario())


@pytest.mark.parametrize("injected", [False, True])
def test_a_leader_leaves_with_its_locks_released_and_rejoins(injected, monkeypatch):
    """Injected bug: the folder does not record that it has left."""
    if injected:
        monkeypatch.setattr(Journal, "set_ticket", lambda *_: None)

    async def scenario():
        async with VirtualCluster.local(3, leave_on_stop=True) as cluster:
            other = await start(cluster, "d")
            await other.ready()
            await other.transfer_leadership("a")
            await cluster.hosts["a"].lock("report").acquire()
            await cluster.stop_host("a")
            async with other.lock("report", timeout=0.5):
                assert roles(other) == "bcd/"
            await asyncio.sleep(6)
            await start(cluster, "a")
            await asyncio.sleep(3)
            assert roles(other) == ("bcd/" if injected else "bcd/a")

    run(scenario())


@pytest.mark.parametrize("is_applied", [False, True])
def test_a_host_asks_again_when_the_answer_is_lost(is_applied, monkeypatch):
    release = Voters._release

    async def lose_answer(self, host_id):
        monkeypatch.setattr(Voters, "_release", release)
        if is_applied:
            await release(self, host_id)
        raise OutcomeUnknown("injected")

    async def scenario():
        async with VirtualCluster.local(3, leave_on_stop=True) as cluster:
            await (await start(cluster, "d")).ready()
            await cluster.stop_host("d")
            assert roles(cluster.hosts["a"]) == "abc/"
            await (await start(cluster, "d")).ready()
            assert roles(cluster.hosts["a"]) == "abc/d"

    monkeypatch.setattr(Voters, "_release", lose_answer)
    run(scenario())


def test_a_host_that_cannot_hand_over_its_keys_stays_a_member(monkeypatch):
    """Injected bug: the keys that only this host has are not moved."""

    async def skip(*_):
        return None

    async def scenario():
        async with VirtualCluster.local(3, leave_on_stop=True, drain_timeout_s=2) as cluster:
            await (await start(cluster, "d")).ready()
            await asyncio.sleep(2)
            for number in range(30):
                await stores_of(cluster.hosts["a"])["single"].put(f"key:{number}", number)
            await cluster.stop_host("b")
            assert roles(cluster.hosts["a"]) == "abc/d"

    monkeypatch.setattr(HandOver, "before_removing", skip)
    run(scenario())
