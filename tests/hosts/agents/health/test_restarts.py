"""Agents that fail, hang or grow, with real bindings and turns in virtual time."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import pairwise
from typing import Any

import pytest

from quorate.core.errors import (
    BreakerOpen,
    Fenced,
    NoQuorum,
    QuorateError,
    StartFailed,
    StorageFull,
    UsageError,
)
from quorate.hosts.agents.health.monitor import BEAT_S, LATE_S, HealthMonitor
from quorate.hosts.agents.health.restarts import Restarts
from quorate.hosts.api.agent import Agent
from tests.async_tests import run_test
from tests.hosts.agents.reminders.fake_cluster import FakeCluster, MiniEngine, run_on_fakes

log: list[tuple[Any, ...]] = []
world_errors: list[QuorateError] = []


class Fragile(Agent):
    """Fails on request, during activation or with a turn that never ends."""

    kind = "fragile"
    idle_after_s = None
    turn_timeout_s = 2.0
    memory_mb = 1.0

    breaks: int = 0

    async def on_activate(self) -> None:
        log.append(("up", round(self._activation.host.now(), 2), self.epoch))
        if world_errors:
            raise world_errors.pop()
        if Fragile.breaks:
            Fragile.breaks -= 1
            raise ValueError("a leg came off")

    async def on_cleanup(self) -> None:
        log.append(("clean_up", round(self._activation.host.now())))


@pytest.fixture(autouse=True)
def fresh() -> None:
    log.clear()
    world_errors.clear()
    Fragile.breaks = 0


def ups() -> list[tuple[Any, ...]]:
    return [one for one in log if one[0] == "up"]


def beat(engine: MiniEngine) -> None:
    """What the engine does five times a second."""

    def on_beat() -> None:
        now = engine.now()
        for activation in list(engine.running):
            turn = activation.turn
            if turn is not None and turn.until and now > turn.until:
                turn.until = 0.0
                activation.interrupt(turn, "too long")
        engine.parts.health_monitor.on_beat(now)
        engine.context.loop.call_later(BEAT_S, on_beat)

    on_beat()


def scenario_with_beat(scenario: Callable[[FakeCluster], Awaitable[None]]) -> None:
    async def with_beat(harness: FakeCluster) -> None:
        for engine in harness.engines.values():
            beat(engine)
        await scenario(harness)

    run_on_fakes(with_beat)


pytestmark = pytest.mark.runner(run=scenario_with_beat)


async def hang(agent: Any) -> None:
    """A turn that does not end, whatever anybody does about it, and then writes."""
    loop = asyncio.get_running_loop()
    until = loop.time() + 60
    while loop.time() < until:
        passed = loop.create_future()
        timer = loop.call_later(1.0, passed.set_result, None)
        try:
            await passed
        except asyncio.CancelledError:
            timer.cancel()
    log.append(("hung", agent.epoch))
    agent.state.put("late", 1)


# --- agents that fail to activate -----------------------------------------------------------------


async def test_a_broken_agent_is_restarted_with_backoff(harness: FakeCluster, /) -> None:
    await harness.start(Fragile)
    Fragile.breaks = 3
    harness.a.activate("x")
    await harness.pass_time(10)
    began = ups()[0][1]
    assert [round(at - began, 1) for _, at, _ in ups()] == [0.0, 0.0, 0.2, 0.6]
    assert "x" in harness.a.live and harness.a.problems == []


async def test_restarts_outside_the_window_do_not_count(harness: FakeCluster, /) -> None:
    await harness.start(Fragile)
    for _ in range(2):
        log.clear()
        Fragile.breaks = 5
        harness.a.activate("x")
        await harness.pass_time(Fragile.restart_window_s + 10)
        waits = [round(later[1] - one[1], 1) for one, later in pairwise(ups())]
        assert waits == [0.0, 0.2, 0.4, 0.8, 1.6]
        harness.a.deactivate("x")


async def test_an_agent_that_breaks_too_often_is_failed(harness: FakeCluster, /) -> None:
    await harness.start(Fragile)
    Fragile.breaks = 100
    harness.a.activate("x")
    await harness.pass_time(50)
    assert len(ups()) == 6  # and five restarts
    record = harness.b.group.machine.agent("x")
    assert record is not None and record.status == "failed"
    assert (
        "until a later call or due work restarts it: ValueError: a leg came off"
        in harness.a.problems[0]
    )
    with pytest.raises(StartFailed):
        harness.a.activate("x")


@pytest.mark.parametrize(
    ("error", "starts", "status"),
    [
        (StorageFull("the disk is full"), 13, "placed"),
        (BreakerOpen("open", retry_after=3), 13, "placed"),
        (NoQuorum("raised by the agent on a host that has a majority"), 6, "failed"),
        (UsageError("wrong"), 1, "failed"),
    ],
)
async def test_the_error_decides_whether_it_counts(
    harness: FakeCluster, /, error: Exception, starts: int, status: str
) -> None:
    await harness.start(Fragile)
    world_errors.extend([error] * 12)
    harness.a.activate("x")
    await harness.pass_time(200)
    record = harness.a.group.machine.agent("x")
    assert record is not None and (len(ups()), record.status) == (starts, status)


async def test_messages_wait_while_their_agent_restarts(harness: FakeCluster, /) -> None:
    await harness.start(Fragile)
    Fragile.breaks = 2
    harness.a.activate("x")
    await harness.pass_time(0.1)
    with pytest.raises(Fenced, match="a leg came off"):
        harness.a.activate("x")
    await harness.pass_time(5)
    assert harness.a.activate("x") is harness.a.live["x"]


# --- agents that hang -----------------------------------------------------------------------------


async def test_a_hung_agent_is_restarted_and_its_old_activation_writes_nothing(
    harness: FakeCluster, /
) -> None:
    record = await harness.start(Fragile)
    former = harness.a.activate("x")
    former.post(hang, label="hang")
    await harness.pass_time(20)
    assert harness.a.live["x"] is not former and not former.alive
    bound = harness.b.group.machine.agent("x")
    assert bound is not None and bound.epoch > record.epoch and bound.host == "a"
    assert [epoch for _, _, epoch in ups()] == [record.epoch, bound.epoch]
    await harness.pass_time(60)
    assert ("hung", record.epoch) in log and harness.value("x", "late") is None
    (problem,) = harness.a.problems
    assert "agent 'x': unresponsive: a turn has run for" in problem


async def test_a_mailbox_that_does_not_move_is_found(harness: FakeCluster, /) -> None:
    await harness.start(Fragile)
    former = harness.a.activate("x")
    await harness.settle()
    assert former.loop_task is not None
    former.loop_task.cancel()  # a mistake of ours: nobody takes the messages
    waiting = former.post(hang, label="work")
    await harness.pass_time(20)
    assert harness.a.live["x"] is not former and waiting.ended
    assert "messages are waiting, but no turn starts" in harness.a.problems[0]


@pytest.mark.runner(run=run_on_fakes)
async def test_a_paused_host_blames_nobody(harness: FakeCluster, /) -> None:
    await harness.start(Fragile)
    former = harness.a.activate("x")
    former.post(hang, label="hang")
    await harness.settle()
    health_monitor: HealthMonitor = harness.a.parts.health_monitor
    for _ in range(100):  # every tick is late: this host gets no CPU time
        health_monitor.on_beat(harness.a.now())
        health_monitor._beat_at -= LATE_S + BEAT_S  # pyright: ignore[reportPrivateUsage]
        await harness.pass_time(0.1)
    assert harness.a.live["x"] is former and harness.a.problems == []


# --- agents that grow -----------------------------------------------------------------------------


async def test_an_agent_that_uses_too_much_memory_is_asked_to_clean_up(
    harness: FakeCluster, /
) -> None:
    await harness.start(Fragile)
    harness.a.activate("x")
    await harness.pass_time(5)
    assert not [one for one in log if one[0] == "clean_up"]
    harness.a.used_bytes["x"] = 1024 * 1024
    await harness.pass_time(5)
    assert len([one for one in log if one[0] == "clean_up"]) == 1
    assert harness.a.parts.health_monitor.of(harness.a.live["x"])["findings"] == ["high_memory"]
    harness.a.used_bytes["x"] = 1000
    await harness.pass_time(5)
    assert harness.a.parts.health_monitor.of(harness.a.live["x"])["findings"] == []


async def test_the_memory_that_an_object_references_is_counted(harness: FakeCluster, /) -> None:
    await harness.start(Fragile)
    agent: Any = harness.a.activate("x").agent
    await harness.settle()
    agent.leak = [b"x" * 10_000 for _ in range(200)]
    await harness.pass_time(15)
    assert [one for one in log if one[0] == "clean_up"]
    assert harness.a.parts.health_monitor.of(harness.a.live["x"])["used_bytes"] > 1_900_000


# --- injected bugs --------------------------------------------------------------------------------


class SameEpoch(Restarts):
    """The agent restarts without a new epoch, and its old instance may still act."""

    async def _rebind(self, name: str, epoch: int) -> None:
        return


class NoLimit(Restarts):
    def _give_up(self, activation: Any, why: str, **_: Any) -> None:
        self._later(activation, why, 1.0, fresh=False)


def test_a_restart_without_another_epoch_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.hosts.agents.reminders.fake_cluster.Restarts", SameEpoch)
    with pytest.raises(AssertionError):
        run_test(test_a_hung_agent_is_restarted_and_its_old_activation_writes_nothing)


def test_endless_restarts_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.hosts.agents.reminders.fake_cluster.Restarts", NoLimit)
    with pytest.raises(AssertionError):
        run_test(test_an_agent_that_breaks_too_often_is_failed)
