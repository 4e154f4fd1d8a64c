"""Runs that start by themselves, again and again.

The law of this file: a schedule is a row of the group, and a second one that sorts it by its time.
The leader's host starts the run and moves the time on in one transaction, under the revision of the
row: so each time starts one run, whoever believes to lead. All times that passed while there was no
leader start one run together.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.core import codec
from quorate.core.errors import Timeout, UsageError
from quorate.core.machine import commands, results
from quorate.hosts.agents.model.duty import Duty
from quorate.hosts.agents.runs.calendar import next_due_ms
from quorate.hosts.agents.runs.rows import (
    FOREVER_MS,
    OVER,
    RUNS,
    RunRow,
    check_id,
    opening,
    read_run,
)

if TYPE_CHECKING:
    from quorate.core.machine.records import KvRecord
    from quorate.hosts.agents.model.environment import AgentWorld

SCHEDULES: Final = "quorate.schedules"
DUE: Final = "quorate.schedules.due"
NAME_BYTES_MAX: Final = 128
BODY_BYTES_MAX: Final = 64 * 1024
STARTS_AT_ONCE: Final = 200
CALL_S: Final = 5.0


class Schedule(NamedTuple):
    """A schedule, as programs see it."""

    name: str
    agent: str
    method: str
    every: float | str
    tz: str
    next: float
    """Seconds since the epoch."""
    last: str
    """The id of the run that it started last."""


class ScheduleRow(NamedTuple):
    """What the group keeps under its name."""

    agent: str
    method: str
    body: bytes
    every: float | str
    tz: str
    overlap: bool
    due_ms: int = 0
    last: str = ""


def read_schedule(record: KvRecord) -> ScheduleRow:
    """Decode a row of `SCHEDULES`."""
    return ScheduleRow(*codec.loads(record.value)[: len(ScheduleRow._fields)])


def _due_key(due_ms: int, name: str) -> str:
    return f"{due_ms:014x}*{name}"


def check_schedule_name(name: object) -> str:
    """Raises `UsageError`."""
    return check_id(name, "the name of a schedule", NAME_BYTES_MAX)


class Schedules(Duty):
    """One per host."""

    namespaces = (DUE,)

    def __init__(self, world: AgentWorld) -> None:
        super().__init__(world, "schedules")

    def _now_ms(self) -> int:
        return int(self._group.clock.wall() * 1000)

    def read(self, after: str, limit: int) -> list[Schedule]:
        """As this host knows them, by name."""
        start = after + "\0" if after else ""
        found: list[Schedule] = []
        for record in self._group.machine.kv_range(start=start, ns=SCHEDULES, limit=limit):
            agent, method, _, every, tz, _, due_ms, last = read_schedule(record)
            found.append(Schedule(record.key, agent, method, every, tz, due_ms / 1000, last))
        return found

    def planned(self, row: ScheduleRow) -> ScheduleRow:
        """With its first time. Raises `UsageError`."""
        now_ms = self._now_ms()
        return row._replace(due_ms=next_due_ms(row.every, row.tz, due_ms=now_ms, now_ms=now_ms))

    async def set(self, name: str, wanted: ScheduleRow | None, left_s: float) -> None:
        """Make, change or (None) end it. With the same times as before, its next time stays."""
        group = self._group
        until = group.clock.monotonic() + left_s
        while (left_s := until - group.clock.monotonic()) > 0:
            record, row = group.machine.kv_get(name, SCHEDULES), wanted
            if record is not None and row is not None:
                old = read_schedule(record)
                same = (old.every, old.tz) == (row.every, row.tz) and old.due_ms != FOREVER_MS
                row = row._replace(last=old.last, due_ms=old.due_ms if same else row.due_ms)
            if await self._replace(name, record, row, None, left_s):
                return
        raise Timeout(f"schedule {name!r} was changed by others all the time")

    async def _replace(
        self,
        name: str,
        record: KvRecord | None,
        row: ScheduleRow | None,
        run: RunRow | None,
        timeout_s: float,
    ) -> bool:
        """The one door, with the run that starts. False: the row is not `record` any more."""
        if record is None:
            same, then = [commands.compare(name, "exists", "=", False, ns=SCHEDULES)], []
        else:
            same = [commands.compare(name, "mod", "=", record.mod_revision, ns=SCHEDULES)]
            then = [commands.delete(_due_key(read_schedule(record).due_ms, name), DUE)]
        size_bytes = 2000
        if row is None:
            then.append(commands.delete(name, SCHEDULES))
        else:
            then.append(commands.put(name, codec.dumps(list(row)), ns=SCHEDULES))
            then.append(commands.put(_due_key(row.due_ms, name), codec.dumps(None), ns=DUE))
            size_bytes += 2 * len(row.body)
            if run is not None:
                same.append(commands.compare(row.last, "exists", "=", False, ns=RUNS))
                then += opening(row.last, run, 0)
        _, _, answer = await self._group.propose(commands.txn(same, then), size_bytes, timeout_s)
        return bool(results.raise_for(answer, f"schedule {name!r}")[1])

    # --- on the leader's host ---------------------------------------------------------------------

    def _round(self) -> Coroutine[Any, Any, None] | None:
        stop = _due_key(self._now_ms() + 1, "")
        due = self._group.machine.kv_range(stop=stop, ns=DUE, limit=STARTS_AT_ONCE)
        return self._start_all([record.key.partition("*")[2] for record in due]) if due else None

    async def _start_all(self, names: list[str]) -> None:
        async def start(name: str) -> None:
            await self._attempt(f"the start of schedule {name!r}", self._start(name))

        await asyncio.gather(*map(start, names))

    async def _start(self, name: str) -> None:
        machine, now_ms = self._group.machine, self._now_ms()
        record = machine.kv_get(name, SCHEDULES)
        if record is None or (row := read_schedule(record)).due_ms > now_ms:
            return
        id_ = f"{name}@{datetime.fromtimestamp(row.due_ms / 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
        try:
            next_ms = next_due_ms(row.every, row.tz, due_ms=row.due_ms, now_ms=now_ms)
        except UsageError as error:
            self._world.on_problem(f"schedule {name!r} rests until it is set again: {error}")
            next_ms = FOREVER_MS
        last = None if row.overlap or not row.last else machine.kv_get(row.last, RUNS)
        busy = last is not None and read_run(last.value).status not in OVER
        row, run = row._replace(due_ms=next_ms), None
        if not busy and machine.kv_get(id_, RUNS) is None:
            run = RunRow(row.agent, row.method, row.body, now_ms, now_ms)
            row = row._replace(last=id_)
        await self._replace(name, record, row, run, CALL_S)
