"""Reminders, with real bindings and turns in virtual time."""

from typing import Any

import pytest

from quorate.core.errors import LimitExceeded, UsageError
from quorate.hosts.agents.model.durable_message import DEAD, RETRY
from quorate.hosts.api.agent import Agent
from tests.hosts.agents.reminders.fake_cluster import FakeCluster, run_on_fakes

pytestmark = pytest.mark.runner(run=run_on_fakes)

fired: list[tuple[str, str, Any, int]] = []
"""(host, id, data, how many were missed) of every run of a handler, committed or not."""
failing: set[str] = set()


class Clerk(Agent):
    """Counts in its state what its reminders told it."""

    kind = "clerk"
    idle_after_s = None

    async def on_reminder(self, id: str, data: Any) -> None:
        firing = self.reminder
        assert firing is not None and firing.id == id
        fired.append((self.host_id, id, data, firing.missed))
        if id in failing:
            raise ValueError(f"{id} does not work")
        state: Any = self.state
        state.put(id, (state.get(id) or 0) + 1 + firing.missed)


@pytest.fixture(autouse=True)
def fresh() -> None:
    fired.clear()
    failing.clear()


def remind(id_: str, **when: Any) -> Any:
    async def work(agent: Agent) -> None:
        await agent.remind(id_, **when)

    return work


async def test_a_one_shot_fires_once_and_is_gone(harness: FakeCluster, /) -> None:
    await harness.start(Clerk)
    await harness.turn("x", remind("bill", after=5, data={"sum": 3}))
    assert [r.id for r in harness.b.group.machine.reminders("x")] == ["bill"]
    await harness.pass_time(4.9)
    assert fired == []
    await harness.pass_time(0.2)
    assert fired == [("a", "bill", {"sum": 3}, 0)] and harness.value("x", "bill") == 1
    await harness.pass_time(100)
    assert len(fired) == 1 and harness.a.group.machine.reminders("x") == []


async def test_a_periodic_one_fires_at_each_period(harness: FakeCluster, /) -> None:
    await harness.start(Clerk)
    await harness.turn("x", remind("tick", every=10))
    for n in range(1, 6):
        await harness.pass_time(10)
        assert harness.value("x", "tick") == n
    assert {missed for _, _, _, missed in fired} == {0}


async def test_a_reminder_is_set_atomically_with_its_turn(harness: FakeCluster, /) -> None:
    await harness.start(Clerk)

    async def breaks(agent: Any) -> None:
        await agent.remind("never", after=1)
        agent.state.put("half", 1)
        raise ValueError("no")

    with pytest.raises(Exception, match="no"):
        await harness.turn("x", breaks)
    await harness.pass_time(5)
    assert fired == [] and harness.value("x", "half") is None
    assert harness.a.group.machine.reminders("x") == []


async def test_a_turn_sees_what_it_set_and_forgot(harness: FakeCluster, /) -> None:
    record = await harness.start(Clerk)

    async def work(agent: Any) -> None:
        await agent.remind("b", after=1, data=[1])
        await agent.remind("a", every=60)
        await agent.remind("b", after=9, data=[2])
        shown = agent.reminders()
        assert [(r.id, r.every, r.data) for r in shown] == [("a", 60.0, None), ("b", None, [2])]
        await agent.forget("a")
        await agent.forget("not there")
        assert [r.id for r in agent.reminders()] == ["b"]

    await harness.turn("x", work)
    rows = harness.a.group.machine.reminders("x")
    assert [row.id for row in rows] == ["b"]
    assert harness.a.group.machine.agent("x").reminders == 1 and record.reminders == 0  # type: ignore[union-attr]
    await harness.pass_time(20)
    assert fired == [("a", "b", [2], 0)]


async def test_setting_it_in_every_activation_does_not_put_it_off_for_ever(
    harness: FakeCluster, /
) -> None:
    await harness.start(Clerk)
    for _ in range(10):
        await harness.turn("x", remind("tick", every=10, data="d"))
        await harness.pass_time(4)
    assert harness.value("x", "tick") == 4


async def test_a_handler_may_set_its_own_reminder_again(harness: FakeCluster, /) -> None:
    class Chain(Agent):
        kind = "chain"
        idle_after_s = None

        async def on_reminder(self, id: str, data: Any) -> None:
            fired.append((self.host_id, id, data, 0))
            if data < 3:
                await self.remind(id, after=2, data=data + 1)

    await harness.start(Chain)
    await harness.turn("x", remind("step", after=2, data=1))
    await harness.pass_time(30)
    assert [data for _, _, data, _ in fired] == [1, 2, 3]
    assert harness.a.group.machine.reminders("x") == []


async def test_a_reminder_activates_a_passive_agent(harness: FakeCluster, /) -> None:
    await harness.start(Clerk)
    await harness.turn("x", remind("bill", after=5))
    harness.a.deactivate("x")
    assert harness.a.live == {}
    await harness.pass_time(6)
    assert harness.value("x", "bill") == 1 and "x" in harness.a.live


async def test_missed_ones_fire_on_recovery_and_say_how_many_there_were(
    harness: FakeCluster, /
) -> None:
    await harness.start(Clerk)
    await harness.turn("x", remind("once", after=5))
    await harness.turn("x", remind("tick", every=10))
    harness.mini.cut("a")
    harness.mini.lead("b")
    await harness.pass_time(48)  # due at 5; at 10, 20, 30, 40
    assert harness.value("x", "once") is None
    await harness.take_over("x", "b")
    await harness.pass_time(1)
    assert [one for one in fired if one[0] == "b"] == [
        ("b", "once", None, 0),
        ("b", "tick", None, 3),
    ]
    await harness.pass_time(10)
    assert [one for one in fired if one[0] == "b"][-1] == ("b", "tick", None, 0)
    harness.mini.heal("a")
    await harness.pass_time(20)
    assert harness.b.parts.reminders.statistics()["failed_total"] == 0


async def test_a_reminder_fires_once_though_two_hosts_think_they_own_the_agent(
    harness: FakeCluster, /
) -> None:
    """The old host has not seen the new binding, considers its lease valid, and also fires. Its
    turn's writes are refused.
    """

    await harness.start(Clerk)
    await harness.turn("x", remind("tick", every=10))
    harness.mini.lead("b")
    refused: list[str] = []

    async def stand_still(name: str) -> None:
        """The old host is slow: its commit arrives after the agent has moved."""
        refused.append(name)
        await harness.pass_time(5)

    harness.a.before_commit = stand_still
    await harness.pass_time(10)
    assert fired == [("a", "tick", None, 0)]
    harness.mini.cut("a")  # it hears nothing from now on
    await harness.take_over("x", "b")
    await harness.pass_time(4)
    assert [host for host, *_ in fired] == ["a", "b"] and harness.value("x", "tick", "b") == 1
    assert harness.a.live["x"].turn is not None
    harness.mini.hosts["a"].cut = False  # its commit comes through; it has applied nothing yet
    await harness.pass_time(2)
    assert harness.a.live == {} and refused == ["x"]
    assert harness.value("x", "tick", "b") == 1
    await harness.pass_time(30)
    assert [host for host, *_ in fired] == ["a", "b", "b", "b", "b"]
    assert harness.value("x", "tick", "b") == 4


async def test_a_second_turn_for_the_same_firing_is_refused(harness: FakeCluster, /) -> None:
    """Two engines of one host, as after a mistake of ours: the mark names the due time."""

    record = await harness.start(Clerk)
    await harness.turn("x", remind("once", after=5))
    row = harness.a.group.machine.reminder("x", "once")
    assert row is not None
    await harness.pass_time(6)
    assert harness.value("x", "once") == 1
    with pytest.raises(Exception, match="already fired"):
        await harness.a.bindings.commit(
            "x", record.epoch, [], [["reminded", "once", row.due_ms, 0]], timeout=1
        )


async def test_a_handler_that_raises_is_rolled_back_and_tried_again(
    harness: FakeCluster, /
) -> None:
    await harness.start(Clerk)
    failing.add("bill")
    await harness.turn("x", remind("bill", after=5))
    harness.a.group.rng.random = lambda: 0.0  # no jitter
    await harness.pass_time(5 + 0.5 + 1 + 0.6)  # at 5, 5.5, 6.5
    assert len(fired) == 3 and harness.value("x", "bill") is None
    failing.clear()
    await harness.pass_time(2)
    assert len(fired) == 4 and harness.value("x", "bill") == 1
    assert harness.a.problems == []


async def test_a_one_shot_that_always_fails_becomes_a_dead_letter(harness: FakeCluster, /) -> None:
    await harness.start(Clerk)
    failing.add("bill")
    await harness.turn("x", remind("bill", after=1))
    await harness.pass_time(120)
    assert len(fired) == RETRY.tries
    (problem,) = harness.a.problems
    assert (
        "reminder 'bill' of agent 'x' was dead-lettered" in problem and "does not work" in problem
    )
    await harness.pass_time(1300)
    assert len(fired) == RETRY.tries and len(harness.a.problems) == 1
    assert not harness.a.group.machine.reminders("x")
    assert len(harness.a.group.machine.kv_range(ns=DEAD)) == 1


async def test_a_periodic_one_that_always_fails_goes_on_with_the_next_period(
    harness: FakeCluster, /
) -> None:
    await harness.start(Clerk)
    failing.add("tick")
    await harness.turn("x", remind("tick", every=600))
    await harness.pass_time(600 + 120)
    assert len(fired) == RETRY.tries and len(harness.a.problems) == 1
    failing.clear()
    await harness.pass_time(480 + 1)
    assert len(fired) == RETRY.tries + 1 and harness.value("x", "tick") == 1


async def test_a_cluster_fault_does_not_count_as_a_failed_attempt(harness: FakeCluster, /) -> None:
    await harness.start(Clerk)
    await harness.turn("x", remind("bill", after=5))
    harness.mini.lead(None)
    await harness.pass_time(120)
    assert harness.value("x", "bill") is None
    statistics = harness.a.parts.reminders.statistics()
    assert statistics["failed_total"] == 0 and statistics["put_off_total"] > 0
    harness.mini.lead("a")
    await harness.pass_time(10)
    assert harness.value("x", "bill") == 1 and harness.a.problems == []


async def test_nothing_fires_while_the_host_may_not_act(harness: FakeCluster, /) -> None:
    await harness.start(Clerk)
    await harness.turn("x", remind("bill", after=5))
    harness.a.host_lease.believes = False
    await harness.pass_time(60)
    assert fired == []
    harness.a.host_lease.believes = True
    harness.a.parts.reminders.on_held()
    await harness.settle()
    assert harness.value("x", "bill") == 1


async def test_a_reminder_ends_with_the_incarnation_of_its_agent(harness: FakeCluster, /) -> None:
    await harness.start(Clerk)
    await harness.turn("x", remind("tick", every=10))
    await harness.a.bindings.stop("x")
    await harness.start(Clerk)
    await harness.pass_time(60)
    assert fired == [] and len(harness.a.parts.reminders.schedule) == 0


async def test_a_snapshot_in_place_of_entries_loses_none(harness: FakeCluster, /) -> None:
    for n in range(5):
        await harness.start(Clerk, f"x{n}")
        await harness.turn(f"x{n}", remind("tick", every=10))
    reminders = harness.a.parts.reminders
    reminders.schedule.clear()
    reminders.on_snapshot_installed()
    await harness.pass_time(11)
    assert [harness.value(f"x{n}", "tick") for n in range(5)] == [1] * 5


async def test_many_due_at_once_are_tried_some_at_a_time(harness: FakeCluster, /) -> None:
    await harness.start(Clerk)

    async def many(agent: Agent) -> None:
        for n in range(200):
            await agent.remind(f"r{n}", after=5)

    await harness.turn("x", many)
    await harness.start(Clerk, "y")
    await harness.turn("y", many)
    await harness.pass_time(10)
    done = [harness.value(name, f"r{n}") for name in "xy" for n in range(200)]
    assert done == [1] * 400


async def test_invalid_reminder_arguments_are_refused(harness: FakeCluster, /) -> None:
    await harness.start(Clerk)

    async def wrong(agent: Any) -> None:
        for bad in ({"after": "1"}, {}, {"every": 0}):
            with pytest.raises(UsageError):
                await agent.remind("x", **bad)
        with pytest.raises(UsageError):
            await agent.remind("", after=1)
        with pytest.raises(LimitExceeded):
            await agent.remind("x", after=1, data="d" * 20_000)

    await harness.turn("x", wrong)
    with pytest.raises(UsageError, match="must be called in a turn"):
        await harness.a.live["x"].agent.remind("x", after=1)
    assert harness.a.group.machine.reminders("x") == []
