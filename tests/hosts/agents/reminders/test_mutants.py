"""Each injected bug fails a scenario that passes without it."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import pytest

from quorate.core.machine.records import AgentRecord
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.reminders import due_times
from quorate.hosts.agents.reminders.due_queue import Delivery, Key
from quorate.hosts.agents.reminders.reminders import Reminders
from quorate.hosts.api.agent import Agent
from tests.hosts.agents.reminders.fake_cluster import FakeCluster, run_on_fakes

fails_first: list[str] = []


class Counter(Agent):
    """Counts what its reminders told it, in its state."""

    kind = "counter"
    idle_after_s = None

    async def on_reminder(self, id: str, data: Any) -> None:
        if fails_first:
            raise ValueError(fails_first.pop())
        state: Any = self.state
        state.put(id, (state.get(id) or 0) + 1)


def remind(id_: str, **when: Any) -> Any:
    async def work(agent: Agent) -> None:
        await agent.remind(id_, **when)

    return work


# --- scenarios ------------------------------------------------------------------------------------


async def crash_right_after_the_commit(harness: FakeCluster) -> None:
    """The host is gone the moment the turn has been committed; another takes over."""
    await harness.start(Counter)
    await harness.turn("x", remind("bill", after=5))
    harness.mini.lead("b")

    def crash(*_: Any) -> None:
        if harness.value("x", "bill", "b"):
            harness.mini.cut("a")

    harness.b.listeners.append(crash)
    await harness.pass_time(5.5)
    assert harness.mini.hosts["a"].cut
    await harness.take_over("x", "b")
    await harness.pass_time(30)
    assert harness.value("x", "bill", "b") == 1


async def due_while_nobody_ran_it(harness: FakeCluster) -> None:
    await harness.start(Counter)
    await harness.turn("x", remind("bill", after=5))
    harness.mini.cut("a")
    harness.mini.lead("b")
    await harness.pass_time(60)
    await harness.take_over("x", "b")
    await harness.pass_time(1)
    assert harness.value("x", "bill", "b") == 1


async def the_handler_raises_once(harness: FakeCluster) -> None:
    await harness.start(Counter)
    fails_first.append("not today")
    await harness.turn("x", remind("bill", after=5))
    await harness.pass_time(30)
    assert harness.value("x", "bill") == 1


async def set_by_each_activation(harness: FakeCluster) -> None:
    await harness.start(Counter)
    for _ in range(8):
        await harness.turn("x", remind("tick", every=10))
        await harness.pass_time(5)
    assert harness.value("x", "tick") == 4


async def taken_out_of_memory(harness: FakeCluster) -> None:
    await harness.start(Counter)
    await harness.turn("x", remind("bill", after=5))
    harness.a.deactivate("x")
    await harness.pass_time(10)
    assert harness.value("x", "bill") == 1


# --- faults ---------------------------------------------------------------------------------------


class SettlesAfterwards(Reminders):
    """The firing is settled in a separate commit, after the turn's commit."""

    async def _run(self, delivery: Delivery, agent: Agent) -> None:
        await super()._run(delivery, agent)
        turn = current_turn.get()
        assert turn is not None
        mark = turn.marks.pop()
        activation: Any = turn.activation
        commit = activation.host.bindings.commit
        loop = activation.host.context.loop

        def settle() -> None:
            work = commit(delivery.name, activation.epoch, [], [mark], timeout=0.5)
            loop.create_task(work).add_done_callback(lambda task: task.exception())

        loop.call_later(0.02, settle)


class ForgetsTheMissed(Reminders):
    """Reminders that were due before the agent arrived are skipped."""

    def _standing(self, record: AgentRecord) -> Mapping[Key, int]:
        rows = super()._standing(record)
        return {key: due_ms for key, due_ms in rows.items() if due_ms > self.now_ms()}


class SettlesWhateverHappens(Reminders):
    """A handler that raises has handled it."""

    async def _run(self, delivery: Delivery, agent: Agent) -> None:
        try:
            await super()._run(delivery, agent)
        except ValueError:
            return


class NeverSettles(Reminders):
    async def _run(self, delivery: Delivery, agent: Agent) -> None:
        await super()._run(delivery, agent)
        turn = current_turn.get()
        assert turn is not None
        turn.marks.clear()


class OnlyInMemory(Reminders):
    """Fires for agents that are in memory."""

    def _begin(self, delivery: Delivery) -> None:
        here = self._this_host.activate.__self__.live  # type: ignore[attr-defined]
        if delivery.name in here:
            super()._begin(delivery)


SCENARIOS: dict[str, tuple[Callable[[FakeCluster], Awaitable[None]], type[Reminders] | None]] = {
    "fires twice after a failover": (crash_right_after_the_commit, SettlesAfterwards),
    "a missed one is forgotten": (due_while_nobody_ran_it, ForgetsTheMissed),
    "a crash of the handler loses it": (the_handler_raises_once, SettlesWhateverHappens),
    "fires again and again": (taken_out_of_memory, NeverSettles),
    "only wakes who is awake": (taken_out_of_memory, OnlyInMemory),
    "put off by each activation": (set_by_each_activation, None),
}


@pytest.fixture(autouse=True)
def fresh() -> None:
    fails_first.clear()


@pytest.mark.parametrize("what", SCENARIOS)
def test_each_scenario_passes_without_its_injected_bug(what: str) -> None:
    scenario, _ = SCENARIOS[what]
    run_on_fakes(scenario)


@pytest.mark.parametrize("what", SCENARIOS)
def test_the_fault_is_found(what: str, monkeypatch: pytest.MonkeyPatch) -> None:
    scenario, fault = SCENARIOS[what]
    if fault is None:
        monkeypatch.setattr(due_times, "stands_already", lambda *_, **__: False)
    with pytest.raises(AssertionError):
        run_on_fakes(scenario, fault or Reminders)
