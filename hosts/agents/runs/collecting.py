"""What is left of runs: ended ones are deleted by age, and those of agents that died are ended.

The law of this file: done on the leader's host, a page at a time, by commands that change nothing
when something happened meanwhile.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quorate.core.errors import AgentNotFound
from quorate.core.machine import commands
from quorate.core.machine.effects import OPEN_RUNS
from quorate.hosts.agents.model.duty import Duty
from quorate.hosts.agents.model.envelope import error_parts
from quorate.hosts.agents.runs.rows import (
    MAIL,
    OVER,
    PIECES,
    RUNS,
    STEPS,
    agent_and_id,
    read_run,
    stamped,
)

if TYPE_CHECKING:
    from quorate.core.machine.commands import Command
    from quorate.core.machine.records import KvRecord
    from quorate.hosts.agents.model.environment import AgentWorld

KEPT_S: Final = 7 * 86_400.0
"""How long an ended run can be looked at."""
NOBODY_S: Final = 30.0
"""A run of an agent that has not lived for so long has failed."""
PAGE_ROWS: Final = 200
DELETES_AT_ONCE: Final = 100
CALL_S: Final = 5.0


class RunCollector(Duty):
    """One per host."""

    def __init__(self, world: AgentWorld) -> None:
        super().__init__(world, "collect runs")
        self._runs_from = self._open_from = ""
        self._gone: dict[str, float] = {}
        """Open runs whose agent does not live -> when that was seen first (monotonic)."""

    async def _round(self) -> None:
        machine, now_ms = self._group.machine, int(self._group.clock.wall() * 1000)
        page = machine.kv_range(start=self._runs_from, ns=RUNS, limit=PAGE_ROWS)
        self._runs_from = page[-1].key + "\0" if len(page) == PAGE_ROWS else ""
        for row in page:
            run = read_run(row.value)
            if run.status in OVER and run.changed_ms < now_ms - KEPT_S * 1000:
                await self._forget(row)
        page = machine.kv_range(start=self._open_from, ns=OPEN_RUNS, limit=PAGE_ROWS)
        self._open_from = page[-1].key + "\0" if len(page) == PAGE_ROWS else ""
        for row in page:
            await self._look_at_open(row, now_ms)

    async def _look_at_open(self, row: KvRecord, now_ms: int) -> None:
        agent, id_ = agent_and_id(row.key)
        machine, now = self._group.machine, self._group.clock.monotonic()
        record = machine.kv_get(id_, RUNS)
        run = None if record is None else read_run(record.value)
        if record is None or run is None or run.status in OVER:
            await self._propose(commands.delete(row.key, OPEN_RUNS, version=row.version))
        elif machine.agent(agent) is not None:
            self._gone.pop(id_, None)
        elif now - self._gone.setdefault(id_, now) > NOBODY_S:
            del self._gone[id_]
            why = error_parts(AgentNotFound(f"agent {agent!r} does not live any more"))
            failed = run._replace(status="failed", error=why, changed_ms=now_ms, suspended="")
            await self._propose(
                commands.txn(
                    [commands.compare(id_, "version", "=", record.version, ns=RUNS)],
                    [
                        commands.put(id_, stamped(failed.encode()), ns=RUNS),
                        commands.delete(row.key, OPEN_RUNS),
                    ],
                )
            )

    async def _forget(self, row: KvRecord) -> None:
        """The run itself goes last."""
        for namespace in (STEPS, MAIL, PIECES):
            while page := self._group.machine.kv_range(
                prefix=f"{row.key}*", ns=namespace, limit=DELETES_AT_ONCE
            ):
                deletes = [commands.delete(one.key, namespace) for one in page]
                if not await self._propose(commands.txn([], deletes)):
                    return
        await self._propose(commands.delete(row.key, RUNS, version=row.version))

    async def _propose(self, command: Command) -> bool:
        proposed = self._group.propose(command, 1000, CALL_S)
        return await self._attempt("tidying up after runs", proposed) is not None
