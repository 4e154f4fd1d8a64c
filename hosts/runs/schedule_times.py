"""The row of a schedule, and how its times follow cluster time and the wall clock.

Every schedule is due at a cluster time. A calendar schedule also stores the wall-clock time that
this stands for, and is corrected when the two clocks move against each other.
"""

from typing import Final, NamedTuple

from quorate.hosts.runs.cron import next_due_ms

TOLERANCE_MS: Final = 500
"""A larger change between the wall clock and cluster time means that the wall clock was set."""


class Now(NamedTuple):
    """One moment on both clocks."""

    cluster_ms: int
    wall_ms: int

    @property
    def offset_ms(self) -> int:
        return self.wall_ms - self.cluster_ms


class ScheduleRow(NamedTuple):
    """What the group stores under a schedule's name."""

    agent: str
    method: str
    body: bytes
    every: float | str
    tz: str
    overlap: bool
    due_ms: int = 0
    """In cluster time."""
    last: str = ""
    calendar_ms: int = 0
    """For a cron expression: the next wall-clock time. Earlier releases store only `due_ms`."""
    former: list[int] | None = None
    """`calendar_ms` and the clocks' offset before the wall clock last went back."""
    is_paused: bool = False
    skipped: int = 0
    """How many times started no run, because of a pause or of `overlap=False`."""
    skipped_ms: int = 0
    """The last of these times, by the wall clock."""
    min_version: int = 0  # tidy-ok: a version has no unit
    """See `RunRow.min_version`."""


def first(row: ScheduleRow, now: Now) -> ScheduleRow:
    """Return a new schedule with its first time. Raises `UsageError`."""
    next_due_ms(row.every, row.tz, due_ms=0, now_ms=now.wall_ms)  # checks an interval's zone too
    return advanced(row._replace(due_ms=now.cluster_ms), now)


def with_times_of(old: ScheduleRow, row: ScheduleRow) -> ScheduleRow:
    """Return `row` with the next time of `old`."""
    return row._replace(due_ms=old.due_ms, calendar_ms=old.calendar_ms, former=old.former)


def with_history_of(old: ScheduleRow, row: ScheduleRow) -> ScheduleRow:
    """Return `row` with what `schedule()` does not change."""
    return row._replace(
        last=old.last, is_paused=old.is_paused, skipped=old.skipped, skipped_ms=old.skipped_ms
    )


def skipping(row: ScheduleRow, following: ScheduleRow, now: Now) -> ScheduleRow:
    """Return `following` with the time of `row`, which is due, counted as skipped."""
    wall_ms = row.calendar_ms or row.due_ms + now.offset_ms
    return following._replace(skipped=row.skipped + 1, skipped_ms=wall_ms)


def advanced(row: ScheduleRow, now: Now) -> ScheduleRow:
    """Return the schedule with its first time after `now`. Raises `UsageError`."""
    if not isinstance(row.every, str):
        due_ms = next_due_ms(row.every, "UTC", due_ms=row.due_ms, now_ms=now.cluster_ms)
        return row._replace(due_ms=due_ms)
    calendar_ms = next_due_ms(row.every, row.tz, due_ms=0, now_ms=now.wall_ms)
    former = row.former if row.former and row.former[0] > calendar_ms else None
    return row._replace(due_ms=calendar_ms - now.offset_ms, calendar_ms=calendar_ms, former=former)


def postponed(row: ScheduleRow, now: Now, by_ms: int) -> ScheduleRow:
    """Return a calendar schedule that is checked again later, for the same calendar time."""
    return row._replace(due_ms=now.cluster_ms + by_ms, calendar_ms=row.calendar_ms or row.due_ms)


def corrected(row: ScheduleRow, now: Now) -> ScheduleRow:
    """Return the schedule adjusted to the current clocks. Raises `UsageError`."""
    if not isinstance(row.every, str):
        # Earlier releases planned intervals by the wall clock, which may have been ahead.
        latest_ms = now.cluster_ms + int(row.every * 1000)
        return row._replace(due_ms=latest_ms) if row.due_ms > latest_ms + TOLERANCE_MS else row
    calendar_ms = row.calendar_ms or row.due_ms
    former = row.former
    if former and abs(former[1] - now.offset_ms) <= TOLERANCE_MS:
        # The clock is as it was before it went back. The times in between were not missed.
        calendar_ms = former[0]
        former = None
    next_ms = next_due_ms(row.every, row.tz, due_ms=0, now_ms=now.wall_ms + TOLERANCE_MS)
    if next_ms < calendar_ms:
        planned_offset_ms = calendar_ms - row.due_ms
        went_back = planned_offset_ms - now.offset_ms > TOLERANCE_MS
        calendar_ms, former = next_ms, [calendar_ms, planned_offset_ms] if went_back else None
    return row._replace(due_ms=calendar_ms - now.offset_ms, calendar_ms=calendar_ms, former=former)


def runs_again(row: ScheduleRow, following: ScheduleRow, started_ms: int, now: Now) -> bool:
    """Return whether a time that has had a run gets another, because the wall clock went back.

    Args:
        row: The schedule, which is due.
        following: The schedule with its next time.
        started_ms: The cluster time at which the earlier run started.
        now: The present.
    """
    if not row.calendar_ms or row.due_ms - started_ms <= TOLERANCE_MS:
        return False
    # Cluster time is close to the true time, so the clock that was further from it was wrong.
    was_early = row.calendar_ms - started_ms > abs(now.offset_ms) + TOLERANCE_MS
    return was_early or 2 * (row.due_ms - started_ms) >= following.due_ms - row.due_ms
