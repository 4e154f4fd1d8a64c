"""Timers run as separate turns, for as long as the agent is in this host's memory."""

from typing import Any

import pytest

from quorate.core.errors import Fenced, LimitExceeded, UsageError
from quorate.hosts.agents.reminders.timers import TIMERS_PER_AGENT_MAX, Timers
from quorate.hosts.api.agent import Agent
from tests.hosts.agents.reminders.fake_cluster import FakeCluster, run_on_fakes

pytestmark = pytest.mark.runner(run=run_on_fakes)


class Clock(Agent):
    kind = "clock"
    idle_after_s = None

    def __init__(self) -> None:
        self.ticks: list[float] = []
        self.slow_s = 0.0
        self.broken = False

    async def tick(self) -> None:
        activation: Any = self._activation
        host = activation.host
        self.ticks.append(host.now())
        if self.slow_s:
            passed = host.context.loop.create_future()
            host.context.loop.call_later(self.slow_s, passed.set_result, None)
            await passed
        if self.broken:
            raise ValueError("a tick went wrong")
        state: Any = self.state
        state.put("ticks", (state.get("ticks") or 0) + 1)


async def clock_of(harness: FakeCluster) -> Clock:
    await harness.start(Clock)
    agent: Any = harness.a.activate("x").agent
    await harness.settle()
    return agent


async def test_timers_fire_once_or_periodically_until_cancelled(harness: FakeCluster, /) -> None:
    clock = await clock_of(harness)
    began = harness.a.now()
    clock.timer(clock.tick, after=3)
    every = clock.timer(clock.tick, every=10)
    await harness.pass_time(31)
    assert [round(at - began) for at in clock.ticks] == [3, 10, 20, 30]
    assert harness.value("x", "ticks") == 4
    every.cancel()
    every.cancel()
    await harness.pass_time(31)
    assert len(clock.ticks) == 4
    assert not harness.a.parts.timers.has(harness.a.live["x"])


async def test_timers_that_came_due_during_a_suspension_fire_on_waking(
    harness: FakeCluster, /
) -> None:
    clock = await clock_of(harness)
    clock.timer(clock.tick, after=60)
    clock.timer(clock.tick, after=90)
    await harness.pass_time(10)
    harness.a.host.clock.slept_s = 70
    harness.a.parts.timers.on_woke()
    await harness.settle()
    assert len(clock.ticks) == 1
    await harness.pass_time(9)
    assert len(clock.ticks) == 1
    await harness.pass_time(2)
    assert len(clock.ticks) == 2


async def test_each_is_a_turn_that_is_rolled_back_when_it_raises(harness: FakeCluster, /) -> None:
    clock = await clock_of(harness)
    clock.broken = True
    clock.timer(clock.tick, every=1)
    await harness.pass_time(2.5)
    assert len(clock.ticks) == 2 and harness.value("x", "ticks") is None
    assert "a timer raised ValueError: a tick went wrong" in harness.a.problems[0]
    clock.broken = False
    await harness.pass_time(1)
    assert harness.value("x", "ticks") == 1


async def test_a_timer_that_outlasts_its_period_does_not_pile_up(harness: FakeCluster, /) -> None:
    clock = await clock_of(harness)
    began = harness.a.now()
    clock.slow_s = 2.5
    clock.timer(clock.tick, every=1)
    await harness.pass_time(10.5)
    assert [round(at - began, 1) for at in clock.ticks] == [1.0, 4.0, 7.0, 10.0]
    assert len(harness.a.live["x"].queue) == 0


async def test_a_timer_ends_with_its_activation(harness: FakeCluster, /) -> None:
    clock = await clock_of(harness)
    clock.timer(clock.tick, every=1)
    activation = harness.a.live["x"]
    assert harness.a.parts.timers.has(activation)
    harness.a.deactivate("x")
    await harness.pass_time(10)
    assert clock.ticks == [] and not harness.a.parts.timers.has(activation)
    with pytest.raises(Fenced):
        clock.timer(clock.tick, every=1)


async def test_no_turn_begins_while_the_host_may_not_act(harness: FakeCluster, /) -> None:
    clock = await clock_of(harness)
    clock.timer(clock.tick, every=1)
    harness.a.host_lease.believes = False
    late_ticks = []
    clock.timer(lambda: late_ticks.append(1), after=1)
    await harness.pass_time(10)
    assert clock.ticks == late_ticks == []
    harness.a.host_lease.believes = True
    harness.a.live["x"].nudge()
    await harness.pass_time(1.5)
    assert late_ticks == [1]
    assert len(clock.ticks) == 2  # the delayed one, and then on schedule


async def test_a_timer_that_fires_on_an_old_host_is_fenced(harness: FakeCluster, /) -> None:
    clock = await clock_of(harness)
    clock.timer(clock.tick, every=5)
    harness.mini.cut("a")
    harness.mini.lead("b")
    await harness.take_over("x", "b")
    await harness.pass_time(5)
    harness.mini.hosts["a"].cut = False  # the old host commits what its timer wrote
    await harness.pass_time(5)
    assert len(clock.ticks) >= 1 and harness.value("x", "ticks", "b") is None
    assert harness.a.live == {}


class RunsAtOnce(Timers):
    """Injected bug: the work bypasses the mailbox instead of running as a turn."""

    def _fire(self, timer: Any) -> None:
        self._context.loop.create_task(timer.work()).add_done_callback(
            lambda task: task.exception()
        )


def test_a_timer_beside_the_mailbox_is_found() -> None:
    async def scenario(harness: FakeCluster) -> None:
        me: Any = harness.a
        harness.a.parts.timers = RunsAtOnce(me.context)
        clock = await clock_of(harness)
        clock.timer(clock.tick, after=1)
        harness.a.host_lease.believes = False
        await harness.pass_time(10)
        assert clock.ticks == []

    with pytest.raises(AssertionError):
        run_on_fakes(scenario)


async def test_invalid_timer_arguments_are_refused(harness: FakeCluster, /) -> None:
    clock = await clock_of(harness)
    bad: Any
    for bad in ({}, {"after": "1"}, {"every": 0}, {"every": "1"}, {"after": float("nan")}):
        with pytest.raises(UsageError):
            clock.timer(clock.tick, **bad)
    bad = 7
    with pytest.raises(UsageError, match="function without arguments"):
        clock.timer(bad, after=1)
    for _ in range(TIMERS_PER_AGENT_MAX):
        clock.timer(clock.tick, after=1000)
    with pytest.raises(LimitExceeded):
        clock.timer(clock.tick, after=1000)
