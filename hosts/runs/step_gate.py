"""Holds back new steps while their agent leaves this host, and tracks the steps that still run.

A step runs from the start of an attempt until its result or its failure is committed. Steps that
only record a child run or a job are not tracked, because the next host continues them without a
repeat. A run that running work waits for is not held back, or that work could never finish. Nor is
a run inside a timeout, for as long as an earlier step keeps its agent here anyway.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Generator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

from quorate.hosts.agents.activation.activation import Activation, activation_of
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.runs.rows import stored_run
from quorate.hosts.workers.departure import Departure, Phase

if TYPE_CHECKING:
    from quorate.core.group.group import Group

Wake = Callable[[], object]
step_owner: ContextVar[Activation | None] = ContextVar("quorate_step_owner", default=None)
"""Set while a step runs user code: the activation of its agent."""


class StepGate[Step, Runner]:
    """Decides whether the runs of one host may start steps."""

    def __init__(self, group: Group, departure: Departure) -> None:
        self._group = group
        self._departure = departure
        self.running: dict[str, dict[Step, Runner]] = {}
        """The running steps, by agent."""
        self._late: set[Step] = set()
        """The running steps that began although their agent was leaving."""
        self._moving: Counter[str] = Counter()
        self._awaited_by: dict[str, list[str]] = {}
        """Run ID -> the agents whose steps or turns wait for that run."""
        self._held: dict[str, dict[Wake, None]] = {}
        """By agent, the callbacks of the work that is held back."""
        self._finished: dict[str, asyncio.Event] = {}

    # --- for runs ---------------------------------------------------------------------------------

    def admits(
        self, agent: str, run_id: str, has_timeout: Callable[[], bool], wake: Wake | None
    ) -> bool:
        """Return whether a run may start a step. If not, call `wake` when that may have changed."""
        if not self._is_leaving(agent) or self._is_awaited(agent, run_id):
            return True
        if has_timeout() and not self._late.issuperset(self.running.get(agent, ())):
            return True
        if wake is not None:
            self._held.setdefault(agent, {})[wake] = None
        return False

    def _is_leaving(self, agent: str) -> bool:
        return agent in self._moving or self._departure.phase >= Phase.FINISHING_STEPS

    def _is_awaited(self, agent: str, run_id: str) -> bool:
        """Return whether running work needs this run, or one of its ancestors, to continue here."""
        seen: set[str] = set()
        while self._awaited_by and run_id not in seen:
            seen.add(run_id)
            waiters = self._awaited_by.get(run_id, ())
            # Other agents can wait until a moving agent has arrived on its next host.
            if agent in waiters or (waiters and agent not in self._moving):
                return True
            run = stored_run(self._group.machine, run_id)
            if run is not None and run.parent:
                run_id = run.parent[0]
        return False

    def enter(self, agent: str, step: Step, runner: Runner) -> None:
        """Record that a step is running."""
        self.running.setdefault(agent, {})[step] = runner
        if self._is_leaving(agent):
            self._late.add(step)

    def leave(self, agent: str, step: Step) -> None:
        """Record that a step is not running, whether or not it was."""
        self._late.discard(step)
        steps = self.running.get(agent)
        if steps and steps.pop(step, None) and not steps:
            del self.running[agent]
            if agent in self._finished:
                self._finished.pop(agent).set()

    @contextmanager
    def awaited(self, run_id: str, agent: str) -> Generator[None]:
        """Record that a step or a turn of `agent` waits for a run."""
        waiters = self._awaited_by.setdefault(run_id, [])
        waiters.append(agent)
        for name in list(self._held):
            self._wake(name)
        try:
            yield
        finally:
            waiters.remove(agent)
            if not waiters:
                del self._awaited_by[run_id]

    def _wake(self, agent: str) -> None:
        for wake in self._held.pop(agent, ()):
            wake()

    # --- for moves and shutdowns ------------------------------------------------------------------

    @contextmanager
    def moving(self, agent: str) -> Generator[None]:
        """Hold back the new steps of an agent within the block."""
        self._moving[agent] += 1
        try:
            yield
        finally:
            self._moving[agent] -= 1
            if not self._moving[agent]:
                del self._moving[agent]
                self._wake(agent)

    def delays(self, agent: str, until: float) -> bool:
        """Return whether an agent has a running step that may still finish before `until`."""
        has_time = self._group.clock.monotonic() < until and not self._departure.is_hurried
        return has_time and agent in self.running

    async def wait_finished(self, agent: str, until: float) -> None:
        """Wait until no step of an agent runs, until the monotonic time, or until `hurry`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(until - self._group.clock.monotonic()):
                while self.delays(agent, until):
                    await self._finished.setdefault(agent, asyncio.Event()).wait()

    def hurry(self) -> None:
        """End all present and future waits for running steps."""
        self._departure.is_hurried = True
        while self._finished:
            self._finished.popitem()[1].set()


@contextmanager
def waiting_for(run_id: str) -> Generator[None]:
    """Let a run pass the gate while the calling step or turn, if there is one, waits for it."""
    turn = current_turn.get()
    activation = step_owner.get() if turn is None else activation_of(turn)
    if activation is None:
        yield
        return
    gate: StepGate[Any, Any] = activation.host.services.runs.gate
    with gate.awaited(run_id, activation.name):
        yield
