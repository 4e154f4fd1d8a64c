"""Takes jobs for the workers on clients of c28c9a2, which cannot read large values.

An ordinary take gets the job at the front. While that job is large, the host finds a small one in
its local state and takes it by ID. The large job stays ready for other workers, and no command is
proposed while only large jobs wait.
"""

from __future__ import annotations

import asyncio
from typing import Final
from weakref import WeakValueDictionary

from quorate.core.group.group import Group
from quorate.core.machine.jobs.job_commands import CONFIRM_NONE, Take
from quorate.core.machine.large_values import is_reference
from quorate.core.tasks import shield
from quorate.hosts.queues.waits import Waits
from quorate.hosts.queues.worker_messages import View
from quorate.hosts.queues.workers import Workers

RETRY_S: Final = 0.25
"""The backoff after a take has failed, for example because another worker was first."""


class LegacyWorkers:
    """Serves the takes of the old workers that are connected to one host."""

    def __init__(self, group: Group, workers: Workers, waits: Waits) -> None:
        self._group, self._workers, self._waits = group, workers, waits
        self._searches = WeakValueDictionary[tuple[str, int], asyncio.Lock]()
        """One search at a time for each queue and stage, because all would find the same job."""

    async def take(self, queue: str, stage: int, ttl_s: float) -> View:
        """Wait for a job whose value is not large, and take it. The queue's name must be valid."""
        workers = self._workers
        terms = workers.terms(stage, ttl_s, CONFIRM_NONE)
        search = self._searches.setdefault((queue, stage), asyncio.Lock())
        while True:
            async with search:
                job = await self._take_after_large(queue, terms)
            if job := job or await workers.fetcher(queue, terms).next():
                if not is_reference(job["data"]):
                    return job
                await shield(workers.hand_back(queue, [job]))  # it has just reached the front

    async def _take_after_large(self, queue: str, terms: Take) -> View | None:
        """Take the first small job. Return None as soon as no large job is at the front."""
        group = self._group
        while True:
            group.check_running()
            jobs, named, is_blocked = group.machine.jobs, None, False
            for id_ in jobs.takeable(queue, terms.stage):
                if (stored := jobs.get(queue, id_)) and not is_reference(stored[1]):
                    named = terms._replace(id=id_, revision=stored[0].revision)
                    break
                is_blocked = True
            if not is_blocked:
                return None
            if named is None or group.stalled or group.is_paused:
                await self._waits.change_of(queue)
            elif job := await self._workers.take_now(queue, named):
                return job
            else:
                await asyncio.sleep(RETRY_S)
