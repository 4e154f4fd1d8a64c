"""Schedules: runs that start at an interval, or at the times of a cron line.

A schedule is a row of the group, and an index row that sorts it by cluster time. The leader's host
starts the run and advances the time in one transaction under the row's revision, so each time
starts one run. All times that passed while there was no leader start one run together.

The runs of a schedule with `overlap=False` share a key with a limit of 1 (`concurrency_keys.py`).
The key outlives the schedule's row, and also holds back a run that is retried.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from datetime import UTC, datetime
from itertools import batched, chain, count
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.core.errors import NotFound, Refused, Timeout, UsageError
from quorate.core.machine import commands
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.core.values import codec
from quorate.core.version import CALL_RULES_VERSION
from quorate.hosts.agents.model.named_tuples import from_fields
from quorate.hosts.agents.model.transactions import same_revision, still_absent, transact
from quorate.hosts.runs import concurrency_keys, cron
from quorate.hosts.runs import schedule_times as times
from quorate.hosts.runs.rows import (
    FOREVER_MS,
    RUNS,
    RunRow,
    open_run,
    opening,
    page_of,
    stored_run,
)
from quorate.hosts.runs.schedule_times import ScheduleRow
from quorate.hosts.user_code.value_validation import check_id
from quorate.hosts.workers.leader_task import LeaderTask

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.core.machine.machine import Machine
    from quorate.core.machine.records import KvRecord
    from quorate.hosts.agents.model.context import AgentContext

SCHEDULES: Final = "quorate.schedules"
DUE: Final = "quorate.schedules.due"
NAME_BYTES_MAX: Final = 128
BODY_BYTES_MAX: Final = 64 * 1024
STARTS_AT_ONCE: Final = 200
SLICE_STARTS: Final = 40
"""The starts that are prepared in one iteration of the event loop."""
REVIEW_ROWS: Final = 50
AGAIN_MS: Final = 5000
CALL_S: Final = 5.0
KEY_PREFIX: Final = "schedule:"


class _ScheduleFields(NamedTuple):
    name: str
    agent: str
    method: str
    every: float | str
    tz: str
    next: float
    """The next run time, as a Unix timestamp."""
    last: str
    """The id of the run that it started last."""


class Schedule(_ScheduleFields):
    """A schedule, as `runs.schedules()` lists it.

    It is a named tuple of `name`, `agent`, `method`, `every`, `tz`, `next` and `last`. The
    attributes below are not part of the tuple.

    Attributes:
        paused: Whether the schedule is paused.
        skipped: How many times started no run, because of a pause or of `overlap=False`.
        last_skipped: The last of these times as a Unix timestamp, or None.
    """

    paused: bool = False
    skipped: int = 0
    last_skipped: float | None = None


def schedule_of(fields: Iterable[Any], attributes: dict[str, Any]) -> Schedule:
    """Rebuild a schedule from its tuple and the attributes that are not part of that."""
    schedule = Schedule(*fields)
    vars(schedule).update(attributes)
    return schedule


def read_schedule(record: KvRecord) -> ScheduleRow:
    """Decode a row of `SCHEDULES`."""
    return from_fields(ScheduleRow, codec.loads(record.value))


def _keyless_run(machine: Machine, name: str, row: ScheduleRow) -> str:
    """Return the ID of an open run that began with `overlap=True` or before the upgrade, or ""."""
    listed = machine.kv_rows(f"{row.agent}*{name}@", OPEN_RUNS)
    for id_ in chain([row.last], (record.key.partition("*")[2] for record in listed)):
        if (run := open_run(machine, id_)) is None:
            continue
        is_scheduled = run.schedule == name or id_ == row.last  # earlier releases store only `last`
        if is_scheduled and not run.key:
            return id_
    return ""


def with_schedule_key(group: Group, run: RunRow) -> RunRow:
    """Return the run with the key of its schedule, if that schedule now has `overlap=False`.

    Raises:
        Refused: The key would not make the run wait for an open one.
    """
    if not run.schedule:
        return run
    record = group.machine.kv_get(run.schedule, SCHEDULES)
    if record is None or (row := read_schedule(record)).overlap:
        return run
    if id_ := _keyless_run(group.machine, run.schedule, row):
        raise Refused(f"schedule {run.schedule!r} has overlap=False: wait until run {id_!r} ends")
    return run._replace(key=KEY_PREFIX + run.schedule, key_limit_runs=1)


def _due_key(due_ms: int, name: str) -> str:
    return f"{due_ms:014x}*{name}"


def check_schedule_name(name: object) -> str:
    """Validate the name of a schedule. Raises `UsageError`."""
    return check_id(name, "a schedule name", NAME_BYTES_MAX)


class Schedules(LeaderTask):
    """Stores schedules and, on the leader, starts their runs."""

    namespaces = (DUE,)

    def __init__(self, context: AgentContext) -> None:
        super().__init__(context.group, "schedules")
        self._reviewed_offset_ms: int | None = None
        self._review_from: str | None = None
        """The name at which the review of all schedules continues; None if it is complete."""

    def _read_clocks(self) -> times.Now:
        now_ms = self._group.time.now_ms()
        return times.Now(now_ms, self._group.time.to_wall_ms(now_ms))

    def read(self, after: str, limit: int) -> list[Schedule]:
        """Return the schedules that this host knows, by name."""
        start = after + "\0" if after else ""
        found: list[Schedule] = []
        for record in self._group.machine.kv_range(start=start, ns=SCHEDULES, limit=limit):
            row = read_schedule(record)
            next_s = (row.calendar_ms or self._group.time.to_wall_ms(row.due_ms)) / 1000
            one = Schedule(record.key, row.agent, row.method, row.every, row.tz, next_s, row.last)
            one.paused = row.is_paused
            one.skipped = row.skipped
            one.last_skipped = row.skipped_ms / 1000 if row.skipped else None
            found.append(one)
        return found

    def planned(self, row: ScheduleRow) -> ScheduleRow:
        """Return the row with its first time. Raises `UsageError`."""
        row = times.first(row, self._read_clocks())
        if isinstance(row.every, str):
            cron.check_steps(row.every)
        return row

    async def set(self, name: str, wanted: ScheduleRow | None, left_s: float) -> None:
        """Create, change or (with None) delete a schedule. Unchanged timing keeps its next run
        time.
        """

        def change(old: ScheduleRow | None) -> ScheduleRow | None:
            if old is None or wanted is None:
                return wanted
            same = (old.every, old.tz) == (wanted.every, wanted.tz) and old.due_ms != FOREVER_MS
            return times.with_history_of(old, times.with_times_of(old, wanted) if same else wanted)

        await self._update(name, change, self._now() + left_s)

    async def set_paused(self, name: str, left_s: float, *, is_paused: bool) -> None:
        """Pause or resume a schedule. Raises `NotFound`, `Unavailable`."""
        until = self._now() + left_s
        await self._group.read_point("linearizable", left_s)

        def change(old: ScheduleRow | None) -> ScheduleRow:
            if old is None:
                raise NotFound(f"there is no schedule {name!r}")
            return old._replace(is_paused=is_paused)

        await self._update(name, change, until)

    async def _update(
        self, name: str, change: Callable[[ScheduleRow | None], ScheduleRow | None], until: float
    ) -> None:
        """Replace a schedule by `change` of it. Repeat that if it was changed meanwhile."""
        while left_s := self._left_s(until):
            record = self._group.machine.kv_get(name, SCHEDULES)
            row = change(None if record is None else read_schedule(record))
            if await self._replace(name, record, row, None, left_s):
                return
        raise Timeout(
            f"schedule {name!r} kept changing concurrently until the deadline; retry the call"
        )

    async def _replace(
        self,
        name: str,
        record: KvRecord | None,
        row: ScheduleRow | None,
        run: RunRow | None,
        timeout_s: float,
    ) -> bool:
        """Write a schedule, together with the run that it starts, in one transaction.

        All changes go through this method. Returns False if the row no longer matches `record`.
        """
        if record is None:
            same = [still_absent(name, SCHEDULES)]
            then = []
        else:
            same = [same_revision(record, SCHEDULES)]
            then = [commands.delete(_due_key(read_schedule(record).due_ms, name), DUE)]
        size_bytes = 2000
        if row is None:
            then.append(commands.delete(name, SCHEDULES))
        else:
            then.append(commands.put(name, codec.dumps(list(row)), ns=SCHEDULES))
            then.append(commands.put(_due_key(row.due_ms, name), codec.dumps(None), ns=DUE))
            size_bytes += 2 * len(row.body)
            if run is not None:
                same.append(still_absent(row.last, RUNS))
                then += opening(row.last, run, concurrency_keys.QUEUED_MS if run.key else 0)
                if run.key:
                    same.append(concurrency_keys.same_place(row.last, None))
                    then += concurrency_keys.joining(self._group.machine, row.last, run, 0)
        return await transact(
            self._group, commands.txn(same, then), size_bytes, timeout_s, f"schedule {name!r}"
        )

    # --- on the leader's host ---------------------------------------------------------------------

    def _on_not_leading(self) -> None:
        super()._on_not_leading()
        self._reviewed_offset_ms = None

    def _round(self) -> Coroutine[Any, Any, None] | None:
        if self._group.is_paused:
            return None
        now = self._read_clocks()
        stop = _due_key(now.cluster_ms + 1, "")
        due = self._group.machine.kv_range(stop=stop, ns=DUE, limit=STARTS_AT_ONCE)
        names = [record.key.partition("*")[2] for record in due]
        misplanned = [name for name in self._misplanned(now) if name not in names]
        return self._start_all(names, misplanned) if names or misplanned else None

    def _misplanned(self, now: times.Now) -> list[str]:
        """Review one page of schedules, if the wall clock was set or this host is a new leader."""
        reviewed_ms = self._reviewed_offset_ms
        if reviewed_ms is None or abs(now.offset_ms - reviewed_ms) > times.TOLERANCE_MS:
            self._reviewed_offset_ms = now.offset_ms
            self._review_from = ""
        if self._review_from is None:
            return []
        page, self._review_from = page_of(
            self._group.machine, SCHEDULES, self._review_from, REVIEW_ROWS
        )
        return [record.key for record in page if _is_misplanned(record, now)]

    async def _start_all(self, due: list[str], misplanned: list[str]) -> None:
        async def start(name: str) -> None:
            is_done = await self._attempt(f"the start of schedule {name!r}", self._start(name))
            if not is_done and name in misplanned:
                self._reviewed_offset_ms = None

        for names in batched(due + misplanned, SLICE_STARTS, strict=False):
            await asyncio.gather(*map(start, names))

    async def _start(self, name: str) -> bool:
        """Correct its time, and start a run if it is due. False: the row changed meanwhile."""
        now = self._read_clocks()
        record = self._group.machine.kv_get(name, SCHEDULES)
        if record is None:
            return True
        stored = read_schedule(record)
        try:
            row = times.corrected(stored, now)
            following = times.advanced(row, now)
        except UsageError:  # this host lacks the time zone; let the other schedules go first
            await self._replace(name, record, times.postponed(stored, now, AGAIN_MS), None, CALL_S)
            raise
        if row.due_ms > now.cluster_ms:
            return row == stored or await self._replace(name, record, row, None, CALL_S)
        run = None
        if row.is_paused or (not row.overlap and self._has_open_run(name, row)):
            following = times.skipping(row, following, now)
        elif id_ := self._run_id(name, row, following, now):
            run = RunRow(
                row.agent,
                row.method,
                row.body,
                now.cluster_ms,
                now.cluster_ms,
                schedule=name,
                min_version=row.min_version,
                refuses_reads=self._group.machine.command_version >= CALL_RULES_VERSION,
            )
            run = with_schedule_key(self._group, run)
            following = following._replace(last=id_)
        return await self._replace(name, record, following, run, CALL_S)

    def _has_open_run(self, name: str, row: ScheduleRow) -> bool:
        machine = self._group.machine
        return concurrency_keys.has_runs(machine, KEY_PREFIX + name) or bool(
            _keyless_run(machine, name, row)
        )

    def _run_id(self, name: str, row: ScheduleRow, following: ScheduleRow, now: times.Now) -> str:
        """Return the ID for the run that is due, or "" if this time has had its run."""
        at = datetime.fromtimestamp((row.calendar_ms or row.due_ms) / 1000, UTC)
        first = id_ = f"{name}@{at:%Y-%m-%dT%H:%M:%SZ}"
        for number in count(2):
            run = stored_run(self._group.machine, id_)
            if run is None:
                break
            if not times.runs_again(row, following, run.at_ms, now):
                return ""
            id_ = f"{first}-{number}"
        return id_


def _is_misplanned(record: KvRecord, now: times.Now) -> bool:
    try:
        row = read_schedule(record)
        right = times.corrected(row, now)
    except UsageError:  # it is reported when the schedule is due
        return False
    has_moved = abs(right.due_ms - row.due_ms) > times.TOLERANCE_MS
    return has_moved or right.calendar_ms != row.calendar_ms
