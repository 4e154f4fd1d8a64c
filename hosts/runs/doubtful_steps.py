"""Reports the steps with an undo that have no result, although they may have had an effect.

An undo needs a result, so nothing takes such an effect back. Each step is reported once, in the
run's `warning` and in `quorate.failures`. The commit of a later result deletes the warning.

A crash leaves no trace of an attempt, so a row is committed before each attempt of such a step.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, Protocol

from quorate.core.values import codec
from quorate.hosts.runs.rows import ATTEMPT, STEP_WARNING

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.hosts.runs.journal import Journal
    from quorate.hosts.runs.steps import StepCall

INTERRUPTED: Final = "was interrupted"


class Step(Protocol):
    """The part of `step_runner.RunningStep` that this module uses."""

    name: str
    call: StepCall
    doubt: str


class DoubtfulSteps:
    """The reports of one execution of a run. Its coroutines raise `Fenced`."""

    def __init__(self, group: Group, journal: Journal) -> None:
        self._group = group
        self._journal = journal

    def inherited(self, name: str) -> str:
        """Return the doubt that earlier executions have left about a step, or ""."""
        return INTERRUPTED if ATTEMPT + name in self._journal.steps else ""

    async def before_attempt(self, step: Step) -> None:
        """Record that a step may have an effect from now on."""
        if step.call.undo is not None and not self.inherited(step.name):
            await self._journal.keep_step(ATTEMPT + step.name, self._journal.plain_row())

    async def after_attempt(self, step: Step) -> None:
        """Erase that record after an attempt without a result, unless the step is in doubt."""
        if self.inherited(step.name) and not step.doubt:
            await self._journal.erase_step(ATTEMPT + step.name)

    async def report(self, step: Step) -> None:
        """Report a step that has ended without a result, if it is in doubt."""
        if step.call.undo is not None:
            await self._report(step.name, step.doubt)

    async def report_unfinished(self, cancelled: Iterable[str] = ()) -> None:
        """When a run ends, report the steps that it did not resume.

        Args:
            cancelled: If the run succeeds, the steps whose results its body did not wait for.
        """
        rows = self._journal.steps
        for name in [name.removeprefix(ATTEMPT) for name in rows if name.startswith(ATTEMPT)]:
            await self._report(name, INTERRUPTED)
        for name in cancelled:
            if name in rows and rows[name].value:
                await self._report(name, "finished after it was cancelled")

    async def _report(self, name: str, doubt: str) -> None:
        journal = self._journal
        if doubt and STEP_WARNING + name not in journal.steps:
            step = f"step {name!r} {doubt}, so it is not undone"
            advice = f"check whether request {journal.request_id(name)!r} had an effect"
            self._group.failures.write("undos", f"run {journal.id!r}: {step}", advice)
            row = journal.plain_row(codec.encode_value(f"{step}: {advice}"))
            await journal.keep_step(STEP_WARNING + name, row)
