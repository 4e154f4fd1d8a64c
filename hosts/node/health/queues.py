"""Combines the replicated state of queues with the consumers that the hosts report."""

import asyncio
from collections import Counter, defaultdict
from dataclasses import dataclass
from typing import Any, Final

from quorate.core.group.group import Group
from quorate.hosts.node.health.client_registry import ClientRegistry, Row
from quorate.hosts.queues.job_service import CHECK_QUEUES, STATISTICS_QUEUES_MAX, Jobs

UNSERVED_AFTER_S: Final = 10.0
"""A queue is not reported until its oldest ready job is this old, so that workers can start."""
LISTED_WORKERS_MAX: Final = 100
"""The number of workers that are listed for one queue. All are counted."""


@dataclass(eq=False, repr=False)
class QueueActivity:
    """Describes the queues of the whole cluster, from one host's copy of the state."""

    group: Group
    jobs: Jobs
    clients: ClientRegistry

    async def one(self, name: str, timeout_s: float) -> Row:
        """Describe a queue. One that does not exist is empty, and has the default options."""
        consumers, silent = await self.clients.consumers([name], timeout_s)
        more = {"unanswered": silent, "revision": self.group.machine.revision}
        return self._describe([name], consumers, silent)[0] | more

    async def page(self, after: str, limit: int, timeout_s: float) -> tuple[list[Row], list[str]]:
        """Describe the queues that have jobs or consumers. Also return the silent hosts."""
        consumers, silent = await self.clients.consumers(None, timeout_s)
        names = {*self.group.machine.jobs.queues(after, limit), *(c["queue"] for c in consumers)}
        # This is the order of the stored queues.
        following = (name for name in names if not after or f"{name}*" > f"{after}*")
        ordered = sorted(following, key=lambda name: f"{name}*")[:limit]
        return self._describe(ordered, consumers, silent), silent

    async def unserved(self, timeout_s: float) -> list[Row]:
        """Describe the queues whose ready jobs have no worker, the longest wait first."""
        names, after, running = list[str](), "", self._running()
        for _ in range(STATISTICS_QUEUES_MAX // CHECK_QUEUES):
            page = self.group.machine.jobs.queues(after, CHECK_QUEUES)
            names += [name for name in page if self._unattended_stages(name, running[name])]
            if len(page) < CHECK_QUEUES:
                break
            after = page[-1]
            await asyncio.sleep(0)
        if not names:
            return []
        found = self._describe(names, *await self.clients.consumers(names, timeout_s))
        return sorted((one for one in found if one["unserved"]), key=lambda one: -one["oldest_s"])

    def _running(self) -> defaultdict[str, Counter[tuple[int, int]]]:
        """Count the running jobs by queue, and by (stage, process)."""
        found = defaultdict[str, Counter[tuple[int, int]]](Counter)
        for (queue, _), row in self.group.machine.jobs.takes().items():
            found[queue][row.stage, row.process] += 1
        return found

    def _unattended_stages(self, name: str, running: Counter[tuple[int, int]]) -> set[int]:
        """Return the stages that have ready jobs and no running one, unless the jobs are new."""
        stages = self.group.machine.jobs.ready(name).keys() - {stage for stage, _ in running}
        is_old = stages and self.jobs.writes.figures(name)["oldest_s"] >= UNSERVED_AFTER_S
        return stages if is_old else set()

    def _describe(self, names: list[str], consumers: list[Row], silent: list[str]) -> list[Row]:
        stored = self.group.machine.jobs
        running = self._running()
        by_queue = defaultdict[str, list[Row]](list)
        found = list[Row]()
        for one in consumers:
            by_queue[one["queue"]].append(one)
        for name in names:
            ready = stored.ready(name)
            workers = _workers(by_queue[name], running[name])
            served = {one["stage"] for one in by_queue[name]}
            # A host that did not answer may have the worker.
            stages = () if silent else self._unattended_stages(name, running[name]) - served
            found.append({
                "name": name,
                **self.jobs.writes.figures(name),
                "ready": sum(ready.values()),
                "running": running[name].total(),
                "done_total": stored.done_total(name),
                "unserved": [{"stage": one, "ready": ready[one]} for one in sorted(stages)],
                "options": self._options(name),
                "worker_count": len({(one["host"], one["via"], one["name"]) for one in workers}),
                "concurrency": sum(one["concurrency"] or 0 for one in workers),
                "workers": workers[:LISTED_WORKERS_MAX],
            })  # fmt: skip
        return found

    def _options(self, name: str) -> dict[str, Any]:
        rules = self.group.machine.jobs.rules(name)
        return {
            "retry": rules.tries,
            "retry_delay": rules.delay_s,
            "retry_delay_max": rules.delay_max_s,
            "retry_on": rules.on.split(),
            "ttl": rules.ttl_s,
            "jobs_max": rules.jobs_max,
            "key_limit": rules.key_limit,
            "stage_retries": [rules.of_stage(at).tries for at in range(len(rules.stages))],
        }


def _workers(consumers: list[Row], running: Counter[tuple[int, int]]) -> list[Row]:
    """Return the consumers to show. One that has disconnected is shown only if it polls."""
    connected = {one["name"] for one in consumers if one["connected"]}
    return [
        {
            **{name: one[name] for name in ("host", "via", "name", "kind", "stage")},
            "concurrency": one["concurrency"] or None,
            "running": running[one["stage"], one["process"]] if one["process"] else None,
            "idle_s": round(one["idle_s"], 3),
        }
        for one in consumers
        if one["connected"] or (one["kind"] == "poll" and one["name"] not in connected)
    ]
