"""Finds the work that waits for a person: suspended runs, undos, dead jobs and missing classes.

The runs come from indexes. Only the agents without a host are read.
"""

import asyncio
from collections import Counter
from itertools import islice
from typing import Any, Final

from quorate.core.group.group import Group
from quorate.hosts.agents.directory.hosts import AgentHosts
from quorate.hosts.api.health import OLD_S
from quorate.hosts.node.health.report import KEPT_PER_PAGE_S, PAGE_AGENTS, WALKED_AGENTS_MAX
from quorate.hosts.queues.job_service import CHECK_QUEUES, STATISTICS_QUEUES_MAX
from quorate.hosts.runs.index import SLICE_RUNS, Filter, RunIndex, id_of
from quorate.hosts.runs.retention import owing_undo
from quorate.hosts.runs.rows import RUNS, read_run, type_of

INDEX_SLICES_MAX: Final = 200
"""A request waits for this much of the index to be built, and then reports what it holds."""
EXAMPLE_RUNS_MAX: Final = 3
COUNTED_UNDOS_MAX: Final = 1000
DATED_JOBS_MAX: Final = 100
"""The dead letters of a queue whose age is read. Generated IDs sort oldest first."""
EXAMPLE_CLASSES_MAX: Final = 10


class BlockedWork:
    """Finds the stalled work for one host.

    A result is cached for longer the more rows it needed.
    """

    def __init__(self, group: Group, hosts: AgentHosts, index: RunIndex) -> None:
        self._index = index
        self._group = group
        self._hosts = hosts
        self._lock = asyncio.Lock()
        self._found: dict[str, Any] = {}
        self._kept_until = float("-inf")

    async def find(self) -> dict[str, Any]:
        """Return what waits for a person in the whole cluster.

        Returns:
            `suspended`: the number of suspended runs. `examples`: [{id, reason}] of some of them.
            `undo_waits` and `undo_examples`: the same for the failed runs whose undo waits.
            `undos_failed` and `undos_failed_examples`: the same for old runs whose undo has failed.
            `old_dead_jobs`: the queues that have old dead letters.
            `without_class`: the number of agents whose class no host has. `missing_classes`:
            [{reason, agents, runs}] for the classes with the most such agents.
        """
        async with self._lock:
            if self._group.clock.monotonic() >= self._kept_until:
                for _ in islice(self._index.update(ended=False), INDEX_SLICES_MAX):
                    await asyncio.sleep(0)
                suspended = self._suspended()
                agents, runs = await self._agents_without_class()
                self._found = {
                    **suspended,
                    **await self._owed_undos(),
                    "old_dead_jobs": await self._queues_with_old_dead_jobs(),
                    "without_class": agents.total(),
                    "missing_classes": [
                        {"reason": reason, "agents": count, "runs": runs[reason]}
                        for reason, count in agents.most_common(EXAMPLE_CLASSES_MAX)
                    ],
                }
                pages = agents.total() // PAGE_AGENTS
                self._kept_until = self._group.clock.monotonic() + pages * KEPT_PER_PAGE_S
        return self._found

    def _suspended(self) -> dict[str, Any]:
        machine = self._group.machine
        wanted = Filter(("suspended",))
        ids = map(id_of, self._index.following(wanted, "", newest=False)[:EXAMPLE_RUNS_MAX])
        records = filter(None, (machine.kv_get(id_, RUNS) for id_ in ids))
        return {
            "suspended": self._index.count(wanted)["suspended"],
            "examples": [
                {"id": one.key, "reason": read_run(one.value).suspended} for one in records
            ],
        }

    def _is_old(self, at_ms: int) -> bool:
        return self._group.time.now_ms() - at_ms > OLD_S * 1000

    async def _owed_undos(self) -> dict[str, Any]:
        waiting: list[dict[str, str]] = []
        failed: list[dict[str, str]] = []
        runs = islice(owing_undo(self._group.machine), COUNTED_UNDOS_MAX)
        for count, (id_, run) in enumerate(runs, 1):
            example = {"id": id_, "reason": type_of(run.error) if run.error else ""}
            if run.awaits_decision:
                waiting.append(example)
            elif self._is_old(run.changed_ms):
                failed.append(example)
            if count % SLICE_RUNS == 0:
                await asyncio.sleep(0)
        return {
            "undo_waits": len(waiting),
            "undo_examples": waiting[:EXAMPLE_RUNS_MAX],
            "undos_failed": len(failed),
            "undos_failed_examples": failed[:EXAMPLE_RUNS_MAX],
        }

    async def _queues_with_old_dead_jobs(self) -> list[str]:
        names: list[str] = []
        after = ""
        for _ in range(STATISTICS_QUEUES_MAX // CHECK_QUEUES):
            page = self._group.machine.jobs.queues(after, CHECK_QUEUES)
            for name in page:
                if times := self._group.machine.jobs.dead_since_ms(name, DATED_JOBS_MAX):
                    names += [name] if self._is_old(min(times)) else []
                    await asyncio.sleep(0)
            if len(page) < CHECK_QUEUES:
                break
            after = page[-1]
            await asyncio.sleep(0)
        return names

    async def _agents_without_class(self) -> tuple[Counter[str], Counter[str]]:
        """Return reason -> number of agents, and reason -> number of their runs."""
        agents, runs, walked = Counter[str](), Counter[str](), 0
        leases = dict.fromkeys([0, *(lease for lease, _ in self._group.machine.agent_leases())])
        for lease in leases:
            after = ""
            while not (lease and self._group.machine.lease(lease)) and walked < WALKED_AGENTS_MAX:
                page = self._group.machine.agents_on(lease, after=after, limit=PAGE_AGENTS)
                for one in page:
                    if reason := self._hosts.missing_class(one):
                        agents[reason] += 1
                        counts = self._index.count(Filter(("waiting", "running"), one.name))
                        runs[reason] += sum(counts.values())
                walked += len(page)
                if len(page) < PAGE_AGENTS:
                    break
                after = page[-1].name
                await asyncio.sleep(0)
        return agents, runs
