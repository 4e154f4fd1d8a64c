"""Records what one execution of a generated body observes.

Observations are recorded per task, because real I/O may reorder unrelated tasks. Wherever the
order between tasks is visible to a program, some task observes that order explicitly.
"""

import asyncio
import zlib
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from typing import cast

from quorate.chaos.selftest.programs.history import History, Result, Wait
from quorate.chaos.selftest.programs.step_functions import PlannedError
from quorate.chaos.selftest.programs.syntax import Step
from quorate.core.errors import Fenced, StepsChanged, Stopped


class Task:
    """The state of one task of the body. `exposed`: the program itself may cancel the task."""

    def __init__(self, name: str, checksum: int = 0, *, exposed: bool = True) -> None:
        self.name = name
        self.checksum = checksum
        self.exposed = exposed

    def child(self, name: str) -> Task:
        return Task(name, self.checksum)


class Recorder:
    """Writes to the history until the execution ends, or its run leaves the host."""

    def __init__(self, history: History, round_: int) -> None:
        self._history = history
        self._execution = history.begin_execution(round_)
        self._patch_of: dict[str, str] = {}
        """The patch of a step. Its branch is not final if it is cancelled before it starts."""
        self._failures: dict[BaseException, Result] = {}
        start = history.waits[0, 0, "start"]
        if start.ended_at is None:
            start.ended_at, start.expired = history.now, history.cancel_tick is None

    def _observe(self, task: Task, text: str) -> None:
        task.checksum = zlib.crc32(text.encode(), task.checksum)
        execution = self._execution
        if not execution.closed:
            tick = self._history.note(f"#{execution.number} {task.name}: {text}")
            execution.decisions[task.name].append((tick, text))

    def _end(self, main: Task, outcome: str, text: str) -> None:
        self._observe(main, f"{outcome} {text}")
        if not self._execution.closed:
            self._execution.closed, self._execution.outcome = True, outcome
            self._execution.ended_at = self._history.now

    def _on_error(self, error: BaseException) -> None:
        """Classify an error that reaches the top of the body."""
        if isinstance(error, asyncio.CancelledError) and not self._execution.closed:
            self._execution.saw_cancel = self._history.cancel_tick is not None

    def _handled(self, error: object) -> None:
        for leaf in _leaves(error) if isinstance(error, BaseException) else ():
            if leaf in self._failures and not self._execution.closed:
                self._failures[leaf].handled = len(self._history.log)

    def _repeats_a_failure(self) -> bool:
        """Whether an earlier execution has already raised the error that ends the run."""
        era = self._execution.era
        return any(one.era == era and one.outcome == "raised" for one in self._history.executions)

    def _is_planned(self, error: BaseException) -> bool:
        """Whether the program's own code explains an error. A timeout needs a step's `timeout=`."""
        if isinstance(error, TimeoutError) and error in self._failures:
            return self._history.steps[self._failures[error].label].timeout_s is not None
        return isinstance(error, PlannedError | asyncio.CancelledError)

    def _result(self, step: Step, token: str | None) -> Result:
        result = Result(*self._site(step.label), token, len(self._history.log))
        if not self._execution.closed:
            self._history.results.append(result)
            if step.call and token:
                self._history.calls.add(self._history.attempt_of(token).key)
        return result

    def _is_changed(self, step: Step) -> bool:
        """Whether this is `Program.changed_step`, and an earlier execution has seen its result."""
        site = self._site(step.label)
        return step.label == self._history.program.changed_step and any(
            result.token and (result.era, result.round, result.label) == site
            for result in self._history.results
        )

    @contextmanager
    def _suspending(self) -> Generator[None]:
        """Surround a step with another argument. A suspension ends the execution there."""
        history, execution = self._history, self._execution
        history.changed_rounds.add(execution.round)
        was_closed = execution.closed
        execution.closed = True
        yield
        execution.closed = was_closed
        if execution.round not in history.accepted_rounds:
            history.violated("arguments", "a replay got the result of a step with other arguments")

    def _site(self, label: str) -> tuple[int, int, str]:
        return self._execution.era, self._execution.round, label

    @contextmanager
    def _waiting(
        self, task: Task, label: str, seconds: float, *, durable: bool = False, is_io: bool = False
    ) -> Generator[Wait]:
        """Record when a wait begins and ends, and any error that ends it."""
        history, execution = self._history, self._execution
        wait = Wait(seconds, durable)
        if not execution.closed:
            wait = history.waits.setdefault(self._site(label), wait)
            wait.begun_at.append(history.now)
            history.on_event()
        mine = Wait(seconds, durable)
        try:
            yield mine
        except Fenced, Stopped:
            execution.closed = True  # the host has lost the agent
            raise
        except (Exception, asyncio.CancelledError) as error:
            if label in history.steps and isinstance(error, PlannedError | TimeoutError):
                self._failures[error] = self._result(history.steps[label], None)
            if is_io and self._repeats_a_failure():
                execution.closed = True  # it was replayed only to find the undo functions
            self._observe(task, f"{self._patch_of.get(label, label)} raised {describe(error)}")
            if not execution.closed and not all(map(self._is_planned, _leaves(error))):
                promise = "unchanged" if isinstance(error, StepsChanged) else "outcome"
                history.violated(promise, f"{label} raised {error!r:.300}")
            raise
        finally:
            if not execution.closed and wait.ended_at is None:
                wait.ended_at, wait.expired = history.now, mine.expired


def _leaves(error: BaseException) -> Iterator[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for inner in cast("BaseExceptionGroup[BaseException]", error).exceptions:
            yield from _leaves(inner)
    else:
        yield error


def describe(error: BaseException) -> str:
    """Return a description that does not depend on the order within an exception group."""
    names = (
        f"PlannedError({str(one).split()[-1]})"
        if isinstance(one, PlannedError)
        else type(one).__name__
        for one in _leaves(error)
    )
    return " + ".join(sorted(names))
