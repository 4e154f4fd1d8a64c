"""An agent whose host died continues elsewhere, with all the state that reached another member."""

from typing import Any

from quorate.chaos.virtual.cluster import VirtualCluster
from tests.hosts.agents.state.commit_support import after, both, shown
from tests.hosts.agents.state.recovery_support import (
    counted_once,
    lead,
    reached_one_other,
    settled,
    take_over,
)
from tests.hosts.agents.state.state_cluster import cut, heal, until
from tests.scenarios import FAST, run_scenario


def test_a_failover_reads_what_reached_one_other_host() -> None:
    run_scenario(reached_one_other())


def test_a_turn_in_both_planes_survives_though_its_local_part_reached_nobody() -> None:
    run_scenario(counted_once())


async def test_turns_that_come_late_are_joined_counted_and_reported() -> None:
    async with VirtualCluster.local(3, **FAST) as cluster:
        places = await settled(cluster)
        await lead(cluster, "b")
        a, b, c = (places[one] for one in "abc")
        agent = await a.open(await a.start("cart:1"))
        await agent.put("k", 1, wait_for=3)
        cut(a.host, [b.host, c.host])
        for number in (2, 3, 4):
            async with agent.turn():
                await agent.state.put("k", number)
                await agent.state.pn_counter("n").increment()
        there = await take_over(agent, b)
        assert await there.state.get("k") == 1 and there.progress.mark.number == 1
        await there.put("mine", 1)
        agent.holder.holds = False
        heal(a.host, [b.host, c.host])
        await until(b, lambda: any(r.turns_late == 3 for r in b.states.reports()))
        (report,) = b.states.reports()
        assert (report.name, report.host, report.from_host) == ("cart:1", "b", "a")
        assert (report.turns_recovered, report.turns_late) == (1, 3)
        assert report.from_epoch == agent.holder.epoch and report.epoch == there.holder.epoch
        assert await there.state.get("k") == 4 and await there.state.get("mine") == 1
        assert await there.state.pn_counter("n").value() == 3
        await there.put("k", 5)
        assert await there.state.get("k") == 5


async def test_a_member_that_does_not_answer_is_gone_without_and_named() -> None:
    async with VirtualCluster.local(3, **FAST) as cluster:
        places = await settled(cluster)
        a, b = places["a"], places["b"]
        agent = await a.open(await a.start("cart:1"))
        await agent.put("k", 1, wait_for=3)
        silent: Any = lambda peer, args, reply: None  # noqa: E731
        places["c"].host.runtime.group.requests.handle("agent.recover", silent)
        there = await take_over(agent, b)
        assert await there.state.get("k") == 1
        (report,) = b.states.reports()
        assert report.missing == ("c",) and report.turns_late == 0


async def test_a_host_that_owns_no_key_of_an_agent_runs_it_all_the_same() -> None:
    async with VirtualCluster.local(4, **FAST) as cluster:
        places = await settled(cluster)
        for host_id in places:
            place = places[host_id]
            agent = await place.open(await place.start(f"cart:{host_id}"))
            if not agent.progress.is_home:
                break
        number = 0
        while agent.progress.is_home:
            number += 1
            agent = await place.open(await place.start(f"cart:more:{number}"))
        for n in (1, 2):
            await both(agent, n)
        assert await shown(agent) == after(1, 2)
        async with agent.turn():
            await agent.state.put("x", 1)
            await agent.state.put("y", 1)
            await agent.state.put("y", 2)
            await agent.state.delete("x")
            assert await agent.state.keys() == ["c", "e", "list", "s", "tags", "y"]
        assert await agent.state.keys() == ["c", "e", "list", "s", "tags", "y"]
        home = agent.progress.keyspace.homes(agent.progress.keys.turns)[0]
        there = await places[home].open(await places[home].take(agent.holder.record))
        assert there.progress.is_home and await shown(there) == after(1, 2)
        assert await there.state.get("y") == 2
        await both(there, 3)
        back = await place.open(await place.take(there.holder.record))
        assert not back.progress.is_home and await shown(back) == after(1, 2, 3)
        assert back.progress.mark.number == there.progress.mark.number
        await both(back, 4)
        assert await shown(back) == after(1, 2, 3, 4)
