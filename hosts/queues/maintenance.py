"""The leader's task for queues: it expires takes, ends delays and deletes finished jobs.

Delays and retention follow cluster time. A take expires when this leader has seen it unchanged for
its ttl, or when cluster time says so and its worker has had time to reach this leader. While
commits are slow, an expiry also waits for the extensions that may be on their way.
"""

import asyncio
from collections.abc import Coroutine, Iterator
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from quorate.core.machine.jobs.job_rows import JobRow
from quorate.hosts.queues.job_service import Jobs
from quorate.hosts.queues.worker_messages import CALL_S
from quorate.hosts.queues.writes import Running, Writes
from quorate.hosts.workers.leader_task import LeaderTask

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.hosts.agents.model.context import AgentContext

PAGE_ROWS: Final = 500
TAKEOVER_S: Final = 2.0
"""How long a new leader waits for the renewal of a take that is overdue."""
PROBE_TIMEOUT_S: Final = 60.0
ROUND_S: Final = 0.2
"""A long backlog is swept in rounds of this length, so that takes expire in between."""


class Maintenance(LeaderTask):
    """Maintains all queues while this host is the leader."""

    def __init__(self, context: AgentContext, jobs: Jobs) -> None:
        super().__init__(context.group, "queue maintenance")
        self._writes = jobs.writes
        self._takes = TakeExpiry(self._group, jobs.writes)

    def on_beat(self) -> None:
        # Followers note this too, because a slow period often ends with a new leader.
        if self._group.reads.why_slow():
            self._takes.slow_at_ms = self._group.time.now_ms()
        super().on_beat()

    def _on_not_leading(self) -> None:
        super()._on_not_leading()
        self._takes.forget()

    def _round(self) -> Coroutine[Any, Any, None] | None:
        expired = self._takes.run_out()
        if self._group.is_paused or not (expired or self._writes.is_due()):
            return None
        return self._attempt("the maintenance of the queues", self._make(expired))

    async def _make(self, expired: list[Running]) -> None:
        while self._group.leads:
            if expired:
                await self._expire(expired)
            until = self._now() + ROUND_S
            while self._now() < until:
                if not self._writes.is_due():
                    return
                await self._writes.sweep(CALL_S)
            expired = self._takes.run_out()

    async def _expire(self, takes: list[Running]) -> None:
        """End the takes, unless they are extended once this leader has shown that it can commit."""
        term = self._group.term
        began = self._now()
        # Even a cluster that seems fast needs this: the disks may have just become slow, and a
        # missing extension may be the only sign of it so far.
        await self._writes.expire(PROBE_TIMEOUT_S, [])
        # What delayed this empty command also delayed the workers, which retry within `CALL_S`.
        await asyncio.sleep(min(self._now() - began, CALL_S))
        if self._group.term == term:
            await self._writes.expire(CALL_S, takes)


class TakeExpiry:
    """Finds the takes that have expired, a page at a time."""

    def __init__(self, group: Group, writes: Writes) -> None:
        self._group = group
        self._writes = writes
        self.slow_at_ms = 0
        """When this host was last slow to commit. Takes may have been extended late until then."""
        self.forget()

    def forget(self) -> None:
        self._pass: Iterator[tuple[Running, JobRow]] | None = None
        self._ends: dict[Running, float] = {}
        """When each take expires, as of the last pass over all takes."""
        self._ends_now: dict[Running, float] = {}

    def run_out(self) -> list[Running]:
        """Return the expired takes in the next page."""
        now = self._group.clock.monotonic()
        over: list[Running] = []
        self._pass = self._pass or self._writes.takes()
        page = list(islice(self._pass, PAGE_ROWS))
        for take, row in page:
            end = self._ends.get(take)
            if end is None:
                end = now + self._left_s(row)
            self._ends_now[take] = end
            if end <= now:
                over.append(take)
        if len(page) < PAGE_ROWS:
            self._pass = None
            self._ends = self._ends_now
            self._ends_now = {}
        return over

    def _left_s(self, row: JobRow) -> float:
        ttl_s = row.ttl_ms / 1000
        if not row.renewed_ms:  # the row is from before cluster time
            return ttl_s
        left_s = (max(row.renewed_ms, self.slow_at_ms) - self._group.time.now_ms()) / 1000 + ttl_s
        return min(ttl_s, max(left_s, 0) + TAKEOVER_S)
