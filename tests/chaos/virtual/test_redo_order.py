"""Replaying the local part of a turn does not hide the strong writes of later turns."""

import asyncio

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.state import redo
from tests.chaos.virtual.owners import stall_replication
from tests.hosts.agents.state.state_cluster import Place
from tests.scenarios import FAST, run_scenario

LATER = bytes(5000)


def state_after_a_failover():
    async def scenario():
        async with VirtualCluster.local(3, **FAST) as cluster:
            a, b = Place(cluster.hosts["a"]), Place(cluster.hosts["b"])
            await a.hold(600)
            await b.hold(600)
            agent = await a.open(await a.start("inbox"))
            await agent.put("before", "strong", consistency="strong")
            await asyncio.sleep(2)
            stall_replication(cluster.hosts["a"], "push", "ae")
            async with agent.turn():
                await agent.state.put("both", "strong", consistency="strong")
                await agent.state.put("both", "plain")
                await agent.state.put("before", "plain")
                await agent.state.delete("later")
            await agent.put("later", LATER, consistency="strong")
            agent.state.close()
            await cluster.kill("a")
            await asyncio.sleep(5)
            again = await b.open(await b.take(agent.holder.record))
            await again.put("other", 1)
            await asyncio.sleep(5)
            return [await again.state.get(key) for key in ("before", "both", "later")]

    return run_scenario(scenario())


@pytest.mark.parametrize("has_bug", [False, True])
def test_a_replayed_turn_keeps_its_place_among_strong_writes(has_bug, monkeypatch):
    if has_bug:
        as_redo = redo.as_redo
        monkeypatch.setattr(redo, "as_redo", lambda *args: as_redo(*args)._replace(floors=()))
    assert state_after_a_failover() == ["plain", "plain", None if has_bug else LATER]
