"""Code that is shared by `test_recovery.py` and related tests."""

import asyncio
from typing import Any

from quorate import Cluster
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.errors import QuorateError
from tests.hosts.agents.state.commit_support import after, both, shown
from tests.hosts.agents.state.state_cluster import Agent, Place, cut, end_lease, heal, until
from tests.scenarios import FAST


async def settled(cluster: Cluster, replicas: int = 3) -> dict[str, Place]:
    """Places on a running cluster whose ring is whole, led by the second host if it can be."""
    places = {host_id: Place(host) for host_id, host in cluster.hosts.items()}
    for place in places.values():
        now = place.plane.clock.monotonic()
        await place.states.shared.ready(now + 10)
        await until(place, lambda place=place: whole(place, len(places)))
    return places


def whole(place: Place, hosts: int) -> bool:
    placement = place.plane.placement
    if placement is None:
        return False
    ring = placement.ring
    return len(ring.hosts) == hosts and ring.before is None


async def lead(cluster: Cluster, host_id: str) -> None:
    """Have this host lead, so that the death of another one disturbs nothing."""
    while (await cluster.leader()).id != host_id:
        leader = await cluster.leader()
        try:
            await leader.transfer_leadership(host_id)
        except QuorateError:
            await asyncio.sleep(0)


async def take_over(agent: Agent, place: Place) -> Agent:
    """End the lease of the agent's host, and resume the agent here."""
    await end_lease(place, agent.place)
    record = await place.take(agent.holder.record, "take")
    return await place.open(record)


def nothing(*_: object) -> None: ...
async def reached_one_other() -> None:
    """Host c heard nothing of what host a wrote; host b did, and a dies."""
    async with VirtualCluster.local(3, **FAST) as cluster:
        places = await settled(cluster)
        await lead(cluster, "b")
        a, c = places["a"], places["c"]
        for place in places.values():  # or an exchange tells c before the agent is there
            maintenance: Any = place.host.runtime.stores.rebalancer.maintenance
            maintenance.work = maintenance.on_peer_up = maintenance.sync_needed = nothing
        agent = await a.open(await a.start("cart:1"))
        await both(agent, 1)
        cut(a.host, [c.host])
        for number in (2, 3):
            async with agent.turn():
                await agent.state.put("k", number, wait_for=2)
                await agent.state.pn_counter("n").increment(number)
                await agent.state.or_map("m")["f"].set(number)
        assert agent.progress.mark.number == 3
        await cluster.kill("a")
        there = await take_over(agent, c)
        assert await there.state.get("k") == 3
        assert await there.state.pn_counter("n").value() == 5
        assert await there.state.or_map("m").value() == {"f": 3}
        assert await shown(there) == after(1)
        assert there.progress.mark.number == 3
        await there.put("k", 4)
        assert await there.state.get("k") == 4
        assert [r for r in c.states.reports() if r.name == "cart:1"] == []


async def counted_once() -> None:
    async with VirtualCluster.local(3, **FAST) as cluster:
        places = await settled(cluster)
        await lead(cluster, "b")
        a, b, c = (places[one] for one in "abc")
        agent = await a.open(await a.start("cart:1"))
        await both(agent, 1)

        def at(step: str) -> None:
            if step == "strong":  # what follows stays on a's disk
                cut(a.host, [b.host, c.host])

        agent.committer.on_step = at
        await both(agent, 2)
        assert await shown(agent) == after(1, 2)
        await cluster.kill("a")
        there = await take_over(agent, b)
        assert there.resolver.redone == 1
        assert await shown(there) == after(1, 2)
        await both(there, 3)
        again = await cluster.restart("a")
        assert again is not None
        late = Place(again)
        heal(again, [b.host, c.host])
        actor = agent.progress.plane.replica.actor
        assert late.plane.replica.identity.actor == actor, "the same folder: it brings what it had"
        seq = max(agent.progress.redo_seqs.values())
        for place in (b, c):
            await until(place, lambda p=place: p.plane.replica.covers({actor: seq}))
        assert await shown(there) == after(1, 2, 3), "joined twice, counted once"
