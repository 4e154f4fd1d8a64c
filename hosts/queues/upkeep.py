"""What time does to jobs: takes run out, delays end, and what is done is forgotten.

The law of this file: done on the leader's host. A take is counted as a lease is, on the leader's
own clock from when it first sees it: late perhaps, never early, whatever other clocks say. So is a
delay that began in the leader's future: one of two clocks is wrong, and no job waits for that.
What is done is forgotten when both the wall clock and `Ages` say so.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, Final

from quorate.core import codec
from quorate.hosts.agents.model.duty import Duty
from quorate.hosts.queues.ages import Ages
from quorate.hosts.queues.jobs import CALL_S, Jobs
from quorate.hosts.queues.rows import DELAYED, DONE, LATER, TAKEN, JobRow, Seen, look, rules_of

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.hosts.agents.model.environment import AgentWorld

PAGE_ROWS: Final = 500
Changes = list[tuple[Seen, JobRow | None]]


class Upkeep(Duty):
    """One per host."""

    namespaces = (DONE, TAKEN, LATER, DELAYED)

    def __init__(self, world: AgentWorld, jobs: Jobs) -> None:
        super().__init__(world, "upkeep of queues")
        self._jobs = jobs
        self._takes = Countdown(self._group, TAKEN)
        self._delays = Countdown(self._group, DELAYED)
        self._ages = Ages()

    def on_beat(self) -> None:
        self._ages.note(self._group.machine.revision, self._group.clock.monotonic())
        super().on_beat()

    def _on_not_leading(self) -> None:
        super()._on_not_leading()
        self._takes.forget()
        self._delays.forget()

    def _round(self) -> Coroutine[Any, Any, None] | None:
        return self._make(changes) if (changes := self._changes()) else None

    async def _make(self, changes: Changes) -> None:
        async def make(seen: Seen, new: JobRow | None) -> bool:
            what = f"the upkeep of job {seen.id!r} in queue {seen.queue!r}"
            return bool(await self._attempt(what, self._jobs.change(seen, new, CALL_S)))

        while sum(await asyncio.gather(*(make(*one) for one in changes))) >= PAGE_ROWS:
            changes = self._changes()

    def _changes(self) -> Changes:
        machine, now_ms, found = self._group.machine, self._jobs.now_ms(), Changes()
        future = f"{now_ms + 1:014x}"
        due = [record.key for record in machine.kv_range(stop=future, ns=LATER, limit=PAGE_ROWS)]
        for key in due + self._delays.run_out(future) + self._kept_enough(future):
            seen = look(machine, *key.split("*")[1:])
            assert seen.row is not None
            found.append((seen, None if seen.row.status == "done" else seen.row._replace(due_ms=0)))
        for key in self._takes.run_out():
            seen = look(machine, *key.split("*"))
            assert seen.row is not None
            why = f"its taker was not heard of for {seen.row.ttl_ms / 1000:g} s"
            rules = rules_of(machine, seen.queue, seen.row.stage)
            found.append((seen, seen.row.failed(why, rules, now_ms)))
        return found

    def _kept_enough(self, future: str) -> list[str]:
        now = self._group.clock.monotonic()
        return [
            record.key
            for record in self._group.machine.kv_range(stop=future, ns=DONE, limit=PAGE_ROWS)
            if self._ages.is_older(record.mod_revision, codec.loads(record.value) / 1000, now)
        ]


class Countdown:
    """Over the rows of a namespace whose values are milliseconds, a page at a time."""

    def __init__(self, group: Group, namespace: str) -> None:
        self._group = group
        self._namespace = namespace
        self._start = ""
        self._ends: dict[int, float] = {}
        """The revision of a row -> when it runs out; of the last round over all of them."""
        self._ends_now: dict[int, float] = {}

    def forget(self) -> None:
        self._ends, self._ends_now = {}, {}

    def run_out(self, first: str = "") -> list[str]:
        """Keys from `first` on whose time is over."""
        start = max(first, self._start)
        now, over = self._group.clock.monotonic(), list[str]()
        page = self._group.machine.kv_range(start=start, ns=self._namespace, limit=PAGE_ROWS)
        for record in page:
            end = self._ends.get(record.mod_revision) or now + codec.loads(record.value) / 1000
            self._ends_now[record.mod_revision] = end
            if end <= now:
                over.append(record.key)
        self._start = page[-1].key + "\0" if len(page) == PAGE_ROWS else ""
        if not self._start:
            self._ends, self._ends_now = self._ends_now, {}
        return over
