"""Injected bugs in durable runs."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from quorate.chaos.selftest.mutants.mutant import (
    LiveTest,
    mutant,
)
from quorate.core.calls.retry import Retry
from quorate.core.machine import commands
from quorate.core.system.tasks import shield
from quorate.hosts.runs import execution, local_runs
from quorate.hosts.runs.journal import Journal, Writes
from quorate.hosts.runs.rows import StepRow, stamped
from quorate.hosts.runs.step_runner import RunningStep, StepRunner
from quorate.hosts.user_code.value_validation import encoded


class LeaseIgnoringRunner(StepRunner):
    """A step starts even though another host may own the agent."""

    async def _wait_for_ownership(self) -> None:
        self._check_here()


class UnfencedJournal(Journal):
    """A host that has lost the agent still records step results."""

    async def _commit(
        self, writes: Callable[[bytes], Writes], large: bytes = b"", may_give_up: bool = False
    ) -> bytes:
        (namespace, key, data, _), *others = writes(b"")
        if data is None or large or others:
            return await super()._commit(writes, large, may_give_up)
        command = commands.put(key, stamped(data), ns=namespace)
        group = self._activation.host.context.group
        await shield(Retry(20).call(lambda: group.propose(command, len(data), None)))
        return b""


class NonAtomicRunner(StepRunner):
    """A step's result is committed before its writes."""

    async def _in_turn(self, job: RunningStep) -> StepRow:
        fn, args, *_ = job.call
        row = job.make_row(encoded(args[-1], job.name), None)
        await self._journal.keep_step(job.name, row)
        ended = asyncio.Event()
        self._activation.post(lambda _: fn(*args), label=job.name, done=lambda _: ended.set())
        await ended.wait()
        return row


class FirstStepJournal(Journal):
    """The next host sees only the first step."""

    def __init__(self, bindings: Any, activation: Any, id_: str) -> None:
        super().__init__(bindings, activation, id_)
        for name in sorted(self.steps, key=lambda name: self.steps[name].number)[1:]:
            del self.steps[name]


class TruncatedJournal(Journal):
    """The next host does not see the step that ended last."""

    def __init__(self, bindings: Any, activation: Any, id_: str) -> None:
        super().__init__(bindings, activation, id_)
        if self.steps:
            del self.steps[max(self.steps, key=lambda name: self.steps[name].number)]


class OrphanedExecution(execution.RunExecution):
    """A run continues on the host that its agent has left."""

    def leave(self) -> None:
        return


class UnfencedRunner(StepRunner):
    """A step does not check whether its agent is on this host."""

    async def _wait_for_ownership(self) -> None:
        return


TWO_HOSTS = (
    (local_runs, "RunExecution", OrphanedExecution),
    (execution, "StepRunner", UnfencedRunner),
    (local_runs, "Journal", UnfencedJournal),
)
ALONE: dict[str, Any] = {"kinds": ("isolate",), "per_s": 1.0, "hosts": 3}
"""Faults under which hosts lose their leases but keep running."""


_mutant = partial(mutant, "runs")

MUTANTS = (
    _mutant("step-begun-unsure", (execution, "StepRunner", LeaseIgnoringRunner), world=ALONE),
    _mutant("result-unfenced", (local_runs, "Journal", UnfencedJournal), world=ALONE),
    _mutant("two-hosts-on-one-run", *TWO_HOSTS),
    _mutant(
        "result-before-its-writes",
        (execution, "StepRunner", NonAtomicRunner),
        live=LiveTest(
            "the result of a step is committed before what the step wrote",
            "runs",
            "agent-moves",
            ("recorded the wrong steps",),
        ),
    ),
    _mutant("steps-forgotten", (local_runs, "Journal", FirstStepJournal)),
    _mutant(
        "last-step-forgotten",
        (local_runs, "Journal", TruncatedJournal),
        live=LiveTest(
            "the next host of a run does not see the step that ended last",
            "runs",
            "kill",
            ("although its result was stored",),
        ),
        promise="steps",
    ),
)
