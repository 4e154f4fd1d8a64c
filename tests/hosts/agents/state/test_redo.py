"""An agent keeps committing, atomically, while all other owners of its state are down."""

import asyncio
from typing import Any

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.errors import Overloaded
from quorate.hosts.agents.state import redo
from quorate.hosts.agents.state.markers import REDO_ENTRIES_MAX
from quorate.hosts.agents.state.progress import Progress
from tests.hosts.agents.state.commit_support import after, both, shown
from tests.hosts.agents.state.state_cluster import Agent, Place, until
from tests.scenarios import FAST, run_scenario

TURNS = range(1, 3 * REDO_ENTRIES_MAX + 5)


async def last_owner(cluster: VirtualCluster) -> tuple[Agent, list[str]]:
    """Return an agent on an owner of its state, and the other owners, which were killed."""
    first = Place(cluster.hosts["a"])
    agent = await first.open(await first.start("agent"))
    await until(first, lambda: len(agent.progress.keyspace.homes(agent.progress.keys.turns)) == 3)
    here, *others = agent.progress.keyspace.homes(agent.progress.keys.turns)
    place = Place(cluster.hosts[here])
    agent = await place.open(await place.take(agent.holder.record))
    for host in others:
        await cluster.kill(host)
    await cluster.ready()
    return agent, others


def records(agent: Agent) -> int:
    core, keys = agent.progress.keyspace, agent.progress.keys
    return sum(core.record(keys.redo_record(n)).value is not None for n in range(10))


async def survives_the_last_owner() -> None:
    async with VirtualCluster.local(5, **FAST) as cluster:
        agent, others = await last_owner(cluster)
        for number in TURNS:
            await both(agent, number)
        assert records(agent) == 4
        await cluster.kill(agent.place.host)
        await asyncio.gather(*map(cluster.restart, others))
        await cluster.ready()
        place = Place(cluster.hosts[others[0]])
        there = await place.open(await place.take(agent.holder.record))
        assert await shown(there) == after(*TURNS), "turns were lost"
        more = range(TURNS.stop, TURNS.stop + 8)
        for number in more:
            await both(there, number)
        assert await shown(there) == after(*TURNS, *more)
        assert records(there) == 1


def test_turns_go_on_and_survive_the_loss_of_the_last_owner() -> None:
    run_scenario(survives_the_last_owner())


def test_injected_bug_closed_records_are_not_replayed(monkeypatch: pytest.MonkeyPatch) -> None:
    real = Progress.read_redo
    monkeypatch.setattr(Progress, "read_redo", lambda self: real(self)[-len(self.open_redo) :])
    with pytest.raises(AssertionError, match="turns were lost"):
        run_scenario(survives_the_last_owner())


async def test_the_records_are_kept_when_the_agent_is_activated_again() -> None:
    async with VirtualCluster.local(5, **FAST) as cluster:
        agent, _ = await last_owner(cluster)
        for number in TURNS:
            await both(agent, number)
            if number % 7 == 0:
                agent.state.close()
                agent = await agent.place.open(agent.holder.record)
        assert [one.mark.number for one in agent.progress.read_redo()] == list(TURNS)


async def test_turns_wait_at_the_limit_until_an_owner_returns(monkeypatch: Any) -> None:
    monkeypatch.setattr(redo, "REDO_CLOSED_BYTES_MAX", 100)

    async with VirtualCluster.local(5, **FAST) as cluster:
        agent, others = await last_owner(cluster)
        numbers = range(1, REDO_ENTRIES_MAX + 1)
        for number in numbers:
            await both(agent, number)
        with pytest.raises(Overloaded, match="have not acknowledged"):
            await both(agent, 0)
        await cluster.restart(others[0])
        await both(agent, numbers.stop)
        assert await shown(agent) == after(*numbers, numbers.stop)


@pytest.mark.parametrize("event", ["acknowledges", "goes down"])
async def test_a_turn_at_the_limit_wakes_for_the_other_owner(event: str, monkeypatch: Any) -> None:
    async with VirtualCluster.local(2, **FAST) as cluster:
        place, peer = Place(cluster.hosts["a"]), Place(cluster.hosts["b"])
        agent = await place.open(await place.start("agent"))
        await asyncio.sleep(3)  # tidy-ok: virtual time
        monkeypatch.setattr(type(place.plane.replica.incoming), "_acked", lambda *_: None)
        for number in range(REDO_ENTRIES_MAX):
            await both(agent, number)
        turn = asyncio.create_task(both(agent, REDO_ENTRIES_MAX))
        await asyncio.sleep(0.2)  # tidy-ok: virtual time
        assert place.plane._ack_waiters
        if event == "acknowledges":
            monkeypatch.undo()
            peer.plane.replica.announcements.greet("a")
        else:  # only for the stores, so that the turn can commit
            monkeypatch.setattr(redo, "_may_close", lambda _: True)
            cluster.hosts["a"].runtime.stores.on_peer("b", up=False)
        await asyncio.sleep(0.03)  # tidy-ok: virtual time
        assert not place.plane._ack_waiters
        await turn
