"""Fails the open runs of agents that no longer exist.

The leader's host follows the applied log for agents that die, and for runs that are started or
woken without their agent. A new leader looks once at each agent that has open runs. The runs of an
agent are found through the replicated index of open runs, which is sorted by agent.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from quorate.core.errors import AgentNotFound
from quorate.core.machine import commands
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.hosts.agents.runs.child_links import cancellation, open_children
from quorate.hosts.agents.runs.collecting import RunCleanup, closing
from quorate.hosts.agents.runs.rows import OVER, RUNS, agent_and_id, read_run, stamped
from quorate.hosts.model.envelope import error_parts

if TYPE_CHECKING:
    from quorate.core.machine.records import KvRecord
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.model.context import AgentWorld

NOBODY_S: Final = 30.0
"""A run fails if its agent has not existed for this long."""
SLICE_ROWS: Final = 50
"""The agents or runs that are handled in one iteration of the event loop."""
REVIEW_ROWS: Final = 200
"""The open runs that each round checks for having ended without being closed."""


class OrphanedRuns(RunCleanup):
    """The leader task that cleans up open runs."""

    def __init__(self, world: AgentWorld) -> None:
        super().__init__(world, "orphaned runs")
        self._term = -1
        """The term in which all agents with open runs were looked at."""
        self._suspects: dict[str, None] = {}
        """Agents to look at in the next round, in a repeatable order."""
        self._gone: dict[str, float] = {}
        """Missing agents that have open runs -> when that was first seen (monotonic)."""
        self._revisions = deque[tuple[float, int]]()
        """The time and revision of recent rounds. They tell the age of a run on this clock."""
        self._review_from = ""

    def on_applied(self, changes: Iterable[Change], keys: Sequence[str]) -> None:
        """Note the agents that an applied log entry changed, and those whose runs it woke."""
        if not self._group.leads:
            return
        for name, record, _ in changes:
            if record is None:
                self._suspects[name] = None
            else:
                self._gone.pop(name, None)
        for key in keys:
            self._suspects[agent_and_id(key)[0]] = None

    def _on_not_leading(self) -> None:
        super()._on_not_leading()
        self._term = -1
        self._suspects.clear()
        self._gone.clear()

    async def _round(self) -> None:
        machine, now = self._group.machine, self._group.clock.monotonic()
        self._revisions.append((now, machine.revision))
        while len(self._revisions) > 1 and now - self._revisions[1][0] > NOBODY_S:
            self._revisions.popleft()
        if self._term != machine.applied_term:
            self._term = machine.applied_term
            self._gone.clear()
            await self._look_at(self._agents_with_runs())
        suspects, self._suspects = self._suspects, {}
        await self._look_at(suspects)
        await self._fail_runs([name for name, at in self._gone.items() if now - at > NOBODY_S])
        await self._review()

    def _agents_with_runs(self) -> Iterable[str]:
        start = ""
        while found := self._group.machine.kv_range(start=start, ns=OPEN_RUNS, limit=1):
            name = agent_and_id(found[0].key)[0]
            yield name
            start = name + "+"  # the character after the star

    def _has_orphans(self, name: str) -> bool:
        machine = self._group.machine
        return machine.agent(name) is None and bool(
            machine.kv_range(prefix=f"{name}*", ns=OPEN_RUNS, limit=1)
        )

    async def _look_at(self, names: Iterable[str]) -> None:
        for count, name in enumerate(names, 1):
            if self._has_orphans(name):
                self._gone.setdefault(name, self._group.clock.monotonic())
            if count % SLICE_ROWS == 0:
                await asyncio.sleep(0)

    async def _fail_runs(self, names: list[str]) -> None:
        """Fail the runs of these agents, except those that were opened within `NOBODY_S`."""
        machine, ready = self._group.machine, list["KvRecord"]()
        for name in names:
            has_runs = False
            for count, row in enumerate(machine.kv_rows(f"{name}*", OPEN_RUNS), 1):
                has_runs = True
                if row.create_revision <= self._revisions[0][1]:
                    ready.append(row)
                if len(ready) == SLICE_ROWS:
                    if not all(await asyncio.gather(*map(self._fail, ready))):
                        return
                    ready.clear()
                elif count % SLICE_ROWS == 0:
                    await asyncio.sleep(0)
            if not has_runs:
                self._gone.pop(name, None)
            await asyncio.sleep(0)
        await asyncio.gather(*map(self._fail, ready))

    async def _fail(self, listed: KvRecord) -> bool:
        """Fail an open run, unless its agent is back. Returns False if the cluster is not ready."""
        machine, (agent, id_) = self._group.machine, agent_and_id(listed.key)
        record = machine.kv_get(id_, RUNS)
        run = None if record is None else read_run(record.value)
        if record is None or run is None or run.status in OVER:
            return await self._propose(closing(machine, listed, run), 1000)
        if not self._group.leads:
            return False
        if agent not in self._gone or run.agent != agent:
            return True
        for link in open_children(machine, id_).values():
            while (cancel := cancellation(machine, link)) is not None:
                if not await self._propose(*cancel):
                    return False
        why = error_parts(AgentNotFound(f"agent {agent!r} no longer exists"))
        now_ms = self._group.time.now_ms()
        failed = run._replace(status="failed", error=why, changed_ms=now_ms, suspended="")
        command = commands.txn(
            [commands.compare(id_, "mod", "=", record.mod_revision, ns=RUNS)],
            [commands.put(id_, stamped(failed.encode()), ns=RUNS)],
        )
        if not await self._propose(command, 1000 + len(record.value)):
            return False
        record = machine.kv_get(id_, RUNS)
        if record is None or (run := read_run(record.value)).status not in OVER:
            return True  # it changed meanwhile, so the next round looks again
        return await self._propose(closing(machine, listed, run), 1000)

    async def _review(self) -> None:
        """Close the ended runs in one page of the open ones. Their host has failed to do so."""
        machine = self._group.machine
        page = machine.kv_range(start=self._review_from, ns=OPEN_RUNS, limit=REVIEW_ROWS)
        self._review_from = page[-1].key + "\0" if len(page) == REVIEW_ROWS else ""
        for row in page:
            record = machine.kv_get(agent_and_id(row.key)[1], RUNS)
            run = None if record is None else read_run(record.value)
            if run is None or run.status in OVER:
                await self._propose(closing(machine, row, run), 1000)
