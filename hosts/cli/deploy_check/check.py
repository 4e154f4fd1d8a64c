"""Decides for each open run of a snapshot whether the given classes can replay it."""

import asyncio
from dataclasses import dataclass, field
from typing import Final

from quorate.core.machine.records import AgentRecord
from quorate.hosts.agents.directory.hosts import needed_version
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.model.classes import AgentBaseTypes, AgentClass, Classes
from quorate.hosts.api.agent import Agent
from quorate.hosts.cli.deploy_check.backup_runs import Snapshot
from quorate.hosts.cli.deploy_check.offline_agent import NeedsCluster, OfflineActivation
from quorate.hosts.runs.dry_run import dry_run
from quorate.hosts.runs.retry_plan import steps_of
from quorate.hosts.runs.rows import RunRow

REPLAY_TIMEOUT_S: Final = 30.0
"""For one run. Only real I/O between steps takes this long."""
MAIN: Final = "__main__"


@dataclass(frozen=True)
class Finding:
    """A run that would be suspended, has a warning or was not checked."""

    id: str
    agent: str
    kind: str
    method: str
    reason: str


@dataclass
class Report:
    """The result of a check."""

    passed: int = 0
    suspended: list[Finding] = field(default_factory=list)
    not_checked: list[Finding] = field(default_factory=list)
    warnings: list[Finding] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


class _NotChecked(Exception):
    """The check cannot tell whether the run would be suspended."""


class RunCheck:
    """Replays open runs against new classes, without doing a step."""

    def __init__(self, classes: list[type[Agent] | str], *, activate: bool = False) -> None:
        """Load the classes.

        Args:
            classes: The new code, as classes or as "module:Class".
            activate: Call `on_activate` before each replay.

        Raises:
            UsageError: A class cannot be imported, or a host would refuse it.
        """
        self._classes = Classes(AgentBaseTypes(Agent, AgentProxy))
        self._given = [self._classes.register(cls) for cls in classes]
        self._activate = activate

    async def of(self, snapshot: Snapshot) -> Report:
        """Check every open run of the snapshot, and the next run of every schedule."""
        report = Report()
        for id_, run in snapshot.runs():
            record = snapshot.machine.agent(run.agent)
            about = id_, run.agent, "" if record is None else record.kind, run.method
            try:
                if record is None:
                    raise _NotChecked("the agent does not exist")
                cls = self._class_of(record.kind, report.notes)
                reason, warning = await self._replay(snapshot, cls, record, id_, run)
            except _NotChecked as error:
                report.not_checked.append(Finding(*about, str(error)))
                continue
            if warning:
                report.warnings.append(Finding(*about, warning))
            if reason:
                report.suspended.append(Finding(*about, reason))
            else:
                report.passed += 1
        return report

    def _class_of(self, kind: str, notes: list[str]) -> AgentClass:
        found = self._classes.get(kind)
        if found is not None:
            return found
        for cls in self._given:  # a script is __main__ when it runs, but not when it is imported
            if kind == f"{MAIN}:{cls.cls.__qualname__}" and not cls.cls.kind:
                note = (
                    f"Agents of the class {kind!r} were checked with {cls.kind!r}. Unless the new "
                    f"code also runs as a script, add former_kinds = ({kind!r},) to the class."
                )
                if note not in notes:
                    notes.append(note)
                return cls
        raise _NotChecked(
            f"the class {kind!r} was not given. Add it with --agents, or, if it was renamed or "
            f"moved, add former_kinds = ({kind!r},) to the new class"
        )

    async def _replay(
        self, snapshot: Snapshot, cls: AgentClass, record: AgentRecord, id_: str, run: RunRow
    ) -> tuple[str, str]:
        """Return the same as `dry_run`. Raises `_NotChecked`."""
        if cls.cls.version < (needed := needed_version(record)):
            return f"its agent needs version {needed} of {cls.kind}, not {cls.cls.version}", ""
        offline = OfflineActivation(snapshot, self._classes, cls, record)
        reason = warning = ""
        try:
            async with asyncio.timeout(REPLAY_TIMEOUT_S):
                await self._prepare(offline.agent)
                steps = steps_of(snapshot.machine, id_)
                reason, warning = await dry_run(
                    cls, offline.agent, id_, run, steps, snapshot.machine
                )
        except TimeoutError:
            raise _NotChecked(f"the replay took more than {REPLAY_TIMEOUT_S:g} s") from None
        except NeedsCluster, BaseExceptionGroup:
            if not offline.needed:
                raise
        if offline.needed:
            raise _NotChecked(f"the code {offline.needed} outside a step, which needs a cluster")
        if "AttributeError" in reason and "on_activate" in cls.overrides and not self._activate:
            raise _NotChecked(f"on_activate was not called (add --activate), and {reason}")
        return reason, warning

    async def _prepare(self, agent: Agent) -> None:
        try:
            agent.__init__()
            if self._activate:
                await agent.on_activate()
        except Exception as error:
            raise _NotChecked(
                f"the agent cannot be created here: {type(error).__name__}: {error}"
            ) from error
