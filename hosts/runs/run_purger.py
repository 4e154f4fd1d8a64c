"""Deletes the runs of a dead agent whose content must not outlive it, such as a chat.

Such an agent leaves a row for its incarnation. The leader's host deletes the ended runs, and then
the row. Its open runs end first, as those of any dead agent do.
"""

import asyncio
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from quorate.core.coordination.kv import KV
from quorate.hosts.runs.rows import RUNS, read_run
from quorate.hosts.workers.leader_task import LeaderTask

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.runs.runs import Runs

PRIVATE: Final = "quorate.runs.private"
"""Has a row `agent*incarnation` for each such agent."""
PAGE_ROWS: Final = 100


async def purge_runs_on_death(group: Group, agent: AgentRecord) -> None:
    """Have the runs of an agent deleted when it dies."""
    if group.machine.kv_get(key := f"{agent.name}*{agent.life}", PRIVATE) is None:
        await KV(group, PRIVATE).put(key, None)


class RunPurger(LeaderTask):
    """The leader task that deletes those runs."""

    namespaces = (PRIVATE,)

    def __init__(self, context: AgentContext, runs: Runs) -> None:
        super().__init__(context.group, "private runs")
        self._runs = runs
        self._term = -1
        """The term in which all rows were looked at."""
        self._suspects: dict[str, None] = {}
        """The keys of the rows to look at in the next round."""

    def on_applied(self, changes: Iterable[Change]) -> None:
        """Note the rows of the agents that have died."""
        for name, record, _ in changes if self._group.leads else ():
            if record is None:
                rows = self._group.machine.kv_rows(f"{name}*", PRIVATE)
                self._suspects |= dict.fromkeys(row.key for row in rows)

    async def _round(self) -> None:
        if self._term != (term := self._group.machine.applied_term):
            self._term = term
            self._suspects |= dict.fromkeys(
                row.key for row in self._group.machine.kv_rows("", PRIVATE)
            )
        for count, key in enumerate(list(self._suspects), 1):
            del self._suspects[key]
            if not await self._attempt("the deletion of a chat's runs", self._delete(key)):
                self._suspects[key] = None
            if count % PAGE_ROWS == 0:
                await asyncio.sleep(0)

    async def _delete(self, key: str) -> bool:
        """Delete the runs of an incarnation if it has ended. Return False if some are open."""
        name, _, life = key.rpartition("*")
        machine = self._group.machine
        if (agent := machine.agent(name)) is not None and agent.life == int(life):
            return True
        is_done = True
        after = ""
        while page := await self._runs.list(agent=name, after=after, limit=PAGE_ROWS):
            successor = machine.agent(name)
            ended: list[str] = []
            after = page[-1].id
            for row in filter(None, (machine.kv_get(run.id, RUNS) for run in page)):
                if not read_run(row.value).is_over:
                    is_done = is_done and successor is not None
                elif successor is None or row.mod_revision < successor.life:
                    ended.append(row.key)
            await asyncio.gather(*(self._runs.get(id_).delete() for id_ in ended))
        if is_done:
            await KV(self._group, PRIVATE).delete(key)
        return is_done
