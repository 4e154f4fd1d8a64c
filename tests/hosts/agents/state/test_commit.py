"""A turn commits atomically, even if it is refused, crashes midway, or has an unknown outcome."""

import asyncio
from typing import Any

import pytest

from quorate.core.errors import Fenced, InvariantBroken, NoQuorum, OutcomeUnknown, Overloaded
from quorate.hosts.agents.state.marker_scan import find_last
from quorate.hosts.agents.state.markers import TurnMark
from tests.hosts.agents.state.commit_support import (
    Doubt,
    after,
    both,
    done_once,
    fenced_leaves_nothing,
    shown,
    write_both,
)
from tests.hosts.agents.state.state_cluster import StateCluster, until

pytestmark = pytest.mark.runner(fixture="harness")


async def test_a_mixed_turn_happens_in_both_planes(harness: StateCluster) -> None:
    agent = await harness.agent()
    for number in (1, 2, 3):
        await both(agent, number)
    assert await shown(agent) == after(1, 2, 3)
    assert agent.progress.mark.number == 3
    again = await harness.place("b").take(agent.holder.record)
    there = await harness.place("b").open(again)
    assert await shown(there) == after(1, 2, 3)
    assert there.resolver.redone == 0, "it had come from a: nothing to do again"
    await both(there, 4)
    assert await shown(there) == after(1, 2, 3, 4)


async def test_a_fenced_commit_leaves_nothing_local(harness: StateCluster) -> None:
    agent = await harness.agent()
    await both(agent, 1)
    await harness.place("b").take(agent.holder.record)
    await fenced_leaves_nothing(agent)


async def test_the_next_host_completes_a_commit_that_a_crash_interrupted(
    harness: StateCluster,
) -> None:
    for where in ("a", "b"):
        agent = await harness.agent("a")
        await both(agent, 1)
        agent.fail_at("strong")
        with pytest.raises(InvariantBroken):
            await both(agent, 2)
        agent.state.close()
        record = await harness.place(where).take(agent.holder.record)
        there = await harness.place(where).open(record)
        assert there.resolver.redone == 1
        assert await shown(there) == after(1, 2)
        assert there.progress.mark.number == 2
        await both(there, 3)
        assert await shown(there) == after(1, 2, 3)


async def test_a_crash_before_the_strong_part_leaves_nothing(harness: StateCluster) -> None:
    agent = await harness.agent()
    await both(agent, 1)
    agent.fail_at("asked")
    with pytest.raises(InvariantBroken):
        await both(agent, 2)
    record = await harness.place("b").take(agent.holder.record)
    assert await shown(await harness.place("b").open(record)) == after(1)


def test_a_redone_turn_is_not_redone_again(harness: StateCluster) -> None:
    harness.run(done_once(harness))


async def test_turns_with_local_updates_are_counted(harness: StateCluster) -> None:
    agent = await harness.agent()
    await agent.put("k", 1)
    await agent.put("k", 2, consistency="strong")
    async with agent.turn():
        assert await agent.state.get("k") == 2
    await both(agent, 1)
    with pytest.raises(RuntimeError):
        async with agent.turn():
            await agent.state.put("k", 3)
            raise RuntimeError
    await agent.put("k", 4)
    assert agent.progress.mark.place == (agent.holder.epoch, 3)
    found = find_last(agent.place.plane, agent.progress.keys.scope)
    assert found.mark == agent.progress.mark
    assert found.actor == agent.place.plane.replica.actor
    record = await agent.place.take(agent.holder.record)
    again = await agent.place.open(record)
    await again.put("k", 5)
    mark = again.progress.mark
    assert mark.place == (record.epoch, 4)
    assert (mark.from_epoch, mark.from_number) == (agent.holder.record.life, 3)


@pytest.mark.parametrize("fate", ["happened", "lost", "late"])
async def test_an_unknown_commit_is_resolved_before_the_next_turn(
    harness: StateCluster, fate: str
) -> None:
    agent = await harness.agent()
    await both(agent, 1)
    doubt = Doubt(agent, fate)
    epoch = agent.holder.epoch
    with pytest.raises(OutcomeUnknown):
        await both(agent, 2)
    assert agent.state.in_doubt
    expected = after(1, 2) if fate == "happened" else after(1)
    assert await shown(agent) == expected, "a read finds out first"
    assert not agent.state.in_doubt and agent.holder.epoch > epoch
    await doubt.arrive()
    assert await shown(agent) == expected
    await both(agent, 3)
    assert await shown(agent) == (after(1, 2, 3) if fate == "happened" else after(1, 3))


async def test_a_turn_that_was_cut_short_in_its_commit_is_in_doubt(harness: StateCluster) -> None:
    agent = await harness.agent()
    await both(agent, 1)
    gate = asyncio.Event()

    class Slow(Doubt):
        async def commit(self, *args: Any, **options: Any) -> Any:
            if gate.is_set():
                return await self._real.commit(*args, **options)
            done = await self._real.commit(*args, **options)
            gate.set()
            await asyncio.get_running_loop().create_future()
            return done

    Slow(agent, "clear")
    cut = asyncio.get_running_loop().create_task(both(agent, 2))
    await gate.wait()
    cut.cancel()
    with pytest.raises(asyncio.CancelledError):
        await cut
    assert agent.state.in_doubt
    agent.state.close()  # passivated with it: the next activation of the binding finds out
    again = await agent.place.open(agent.holder.record)
    assert await shown(again) == after(1, 2)
    assert again.holder.epoch > agent.holder.epoch


async def test_the_local_part_waits_for_a_host_that_may_act_again(harness: StateCluster) -> None:
    agent = await harness.agent()
    await both(agent, 1)

    def lose(step: str) -> None:
        if step == "strong":
            agent.holder.holds = False

    agent.committer.on_step = lose
    await both(agent, 2)
    assert agent.state.in_doubt, "it is in the group, and not yet here"
    agent.holder.holds = True
    assert await shown(agent) == after(1, 2)
    agent.committer.on_step = lose
    agent.holder.holds = True
    await both(agent, 3)
    record = await harness.place("b").take(agent.holder.record)
    assert await shown(await harness.place("b").open(record)) == after(1, 2, 3)


async def test_a_host_that_cannot_be_sure_writes_nothing_local(harness: StateCluster) -> None:
    agent = await harness.agent()
    await agent.put("k", 1)
    agent.holder.holds = False
    with pytest.raises(Fenced):
        await agent.put("k", 2)
    agent.holder.holds = True
    assert await agent.state.get("k") == 1


async def test_a_disk_that_takes_nothing_for_a_moment_delays_the_local_part(
    harness: StateCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    agent = await harness.agent()
    await both(agent, 1)
    replica = agent.place.plane.replica
    real, refusals = replica.admit, iter(range(3))

    def admit(updates: int, size_bytes: int) -> None:
        if next(refusals, None) is not None:
            raise Overloaded("planted: slow disk")
        real(updates, size_bytes)

    monkeypatch.setattr(replica, "admit", admit)
    await both(agent, 2)
    assert await shown(agent) == after(1, 2)
    with monkeypatch.context() as inner:
        inner.setattr(replica, "admit", _refuse)
        with pytest.raises(Overloaded):
            await agent.put("e", "local only: refused, nothing done")
        with pytest.raises(OutcomeUnknown, match="committed"):
            async with agent.turn(left=0.3):
                await write_both(agent, 3)
    assert await shown(agent) == after(1, 2, 3)


def _refuse(updates: int, size_bytes: int) -> None:
    raise Overloaded("planted: full")


async def test_marks_and_writes_are_one_commit(harness: StateCluster) -> None:
    place = harness.place("a")
    if not place.lease:
        await place.hold()
    record, _ = await place.bindings.start(
        harness.name(), "tests.Kind", host="a", lease=place.lease, status="starting"
    )
    agent = await place.open(record)
    async with agent.turn(marks=[["started"], ["remind", "tea", 10**15, 0, b""]]):
        await agent.state.put("k", 1)
    machine = place.host.runtime.group.machine
    assert machine.agent(record.name).status == "placed"
    assert [one.id for one in machine.reminders(record.name)] == ["tea"]
    assert await agent.state.get("k") == 1
    async with agent.turn(marks=[["forget", "tea"]]):
        pass
    assert machine.reminders(record.name) == []


async def test_the_redo_record_stays_small(harness: StateCluster) -> None:
    agent = await harness.agent()
    for number in range(1, 60):
        await both(agent, number)
        assert len(agent.progress.open_redo) <= 16
    assert await agent.state.pn_counter("c").value() == 590


async def test_a_clock_that_is_ahead_makes_no_old_turn_the_last_one(harness: StateCluster) -> None:
    a, b = harness.place("a"), harness.place("b")
    agent = await a.open(await a.take((await harness.agent("a")).holder.record))
    await both(agent, 1)
    await agent.put("e", "newer than what can be done again")
    core, keys, epoch = agent.progress.keyspace, agent.progress.keys, agent.holder.epoch
    late = TurnMark(epoch - 1, 99).encode()
    ahead = b.plane.replica.hlc.now(0) + (500 << 16)
    b.plane.replica.put(core.name, keys.turn(epoch - 1), late, floor=ahead)
    await until(a, lambda: core.view(keys.turn(epoch - 1)).value == late)
    agent.state.close()
    again = await a.open(agent.holder.record)
    assert again.progress.mark.place == (epoch, 2)
    there = await b.open(await b.take(again.holder.record))
    assert there.progress.mark.place == (epoch, 2)
    assert await there.state.get("e") == "newer than what can be done again"
    await there.put("k", 1)
    registers = find_last(b.plane, keys.scope).keys
    assert registers == (keys.turn(there.holder.epoch),), "the former ones went with the turn"


async def test_nothing_is_written_over_a_doubt_that_cannot_be_ended(harness: StateCluster) -> None:
    agent = await harness.agent()
    await both(agent, 1)
    Doubt(agent, "happened")
    with pytest.raises(OutcomeUnknown):
        await both(agent, 2)
    agent.holder.degraded = True
    with pytest.raises(NoQuorum, match="earlier commit"):
        await agent.put("e", 3)
    assert await agent.state.get("e") == 1, "served from what is here"
    agent.holder.degraded = False
    await agent.put("k", 1)
    assert await shown(agent) == after(1, 2)
