"""Reports the steps with an undo that have no result, although they may have had an effect.

An undo needs a result, so nothing takes such an effect back. Each step is reported once, in the
run's `warning` and in `quorate.failures`. The commit of a later result deletes the warning.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from typing import TYPE_CHECKING, Final, Protocol

from quorate.core import codec
from quorate.hosts.agents.runs.child_links import links_of
from quorate.hosts.agents.runs.rows import RUNS, STEP_WARNING, read_run
from quorate.hosts.model.durable import is_proxy_method

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.hosts.agents.runs.journal import Journal
    from quorate.hosts.agents.runs.steps import StepCall

INTERRUPTED: Final = "was interrupted"


class EndedStep(Protocol):
    """The part of `step_runner.RunningStep` that a report uses."""

    name: str
    call: StepCall
    doubt: str
    awaits_child: bool


class DoubtfulSteps:
    """The reports of one execution of a run. Its coroutines raise `Fenced`."""

    def __init__(self, group: Group, journal: Journal) -> None:
        self._group, self._journal = group, journal
        self.interrupted: Container[str] = ()
        """The steps that may have been running when the agent's last host was lost."""

    def inherited(self, name: str) -> str:
        """Return the doubt that earlier executions have left about a step, or ""."""
        attempts = self._journal.failed_rows.get(name)
        return (attempts and attempts.note) or (INTERRUPTED if name in self.interrupted else "")

    async def report(self, step: EndedStep) -> None:
        """Report a step that has ended without a result, if it is in doubt."""
        if step.call.undo is not None and not step.awaits_child:
            await self._report(step.name, step.doubt)

    async def report_unfinished(self, undos: Mapping[str, StepCall]) -> None:
        """When a run ends, report the steps that it did not resume, or whose children remain."""
        machine, rows = self._group.machine, self._journal.steps
        unfinished = [name for name in undos if name not in rows or not rows[name].value]
        links = links_of(machine, self._journal.id) if unfinished else ()
        children = {link.step: link.child for _, link in links}
        for name in unfinished:
            if name in children and is_proxy_method(undos[name].fn):
                record = machine.kv_get(children[name], RUNS)
                child = record and read_run(record.value)
                if child and child.error is None and not child.cancelled:  # it undoes nothing
                    await self._report(name, f"ended before its child run {children[name]!r}")
            elif name not in rows:
                await self._report(name, self.inherited(name))

    async def _report(self, name: str, doubt: str) -> None:
        journal = self._journal
        if doubt and STEP_WARNING + name not in journal.steps:
            step = f"step {name!r} {doubt}, so it is not undone"
            advice = f"check whether request {journal.request_id(name)!r} had an effect"
            self._group.failures.write("undos", f"run {journal.id!r}: {step}", advice)
            row = journal.plain_row(codec.encode_value(f"{step}: {advice}"))
            await journal.keep_step(STEP_WARNING + name, row)
