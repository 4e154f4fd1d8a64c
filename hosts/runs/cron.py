"""Computes when a schedule is due.

An interval counts from the first due time, so it does not drift. A cron line is read in its time
zone. At a daylight saving change, a skipped time of day is due at the change and a repeated one is
due once. A line that names all 24 hours follows elapsed time instead, so it neither pauses nor
doubles.
"""

import re
from bisect import bisect_left
from datetime import datetime, timedelta
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cronsim import CronSim, CronSimError

from quorate.core.errors import UsageError

EVERY_MIN_S: Final = 1.0
EVERY_MAX_S: Final = 100 * 365 * 86_400.0
LINE_CHARS_MAX: Final = 400
HOURS_A_DAY: Final = 24
NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
STEPS_MAX: Final = {"weekday": 7, "month": 12, "day": 31, "hour": 24, "minute": 60, "second": 60}
"""The number of values of each field, from the last field to the first."""
_TO_SUNDAY: Final = re.compile(r"(?i)\b([1-7]|mon|tue|wed|thu|fri|sat)-(?:sun|0)\b(?=\S*\s*$)")


def _basic_form(line: str) -> str:
    """Rewrite a nickname or a range that ends on Sunday in the syntax that cronsim reads."""
    return NICKNAMES.get(line.strip().lower()) or _TO_SUNDAY.sub(r"\1-7", line)


def check_steps(line: str) -> None:
    """Raise `UsageError` if a valid expression has a step that cron would ignore."""
    for field, (unit, step_max) in zip(reversed(line.split()), STEPS_MAX.items(), strict=False):
        for start, step in re.findall(r"([^,]+)/(\d+)", field):
            first, _, last = start.partition("-")
            if start.upper() in ("L", "LW"):
                values = 1
            elif first.isdigit() and last.isdigit():
                values = int(last) - int(first) + 1
            else:
                values = step_max
            if int(step) > values:
                raise UsageError(
                    f"every={line!r:.60}: {start}/{step} matches only one {unit}, because a step "
                    "cannot reach beyond its range; for an interval, give every= in seconds"
                )


def next_due_ms(every: object, tz: str, *, due_ms: int, now_ms: int) -> int:
    """Return the first time after `now_ms`, for a schedule that was due or created at `due_ms`.

    Raises `UsageError`.
    """
    try:
        zone = ZoneInfo(tz)
    except (ZoneInfoNotFoundError, ValueError, TypeError, OSError) as error:
        raise UsageError(
            f"tz={tz!r:.60} is not a time zone: use a name such as 'Europe/Berlin'"
        ) from error
    if isinstance(every, str):
        return _by_cron(every, zone, now_ms // 1000)
    if isinstance(every, bool) or not isinstance(every, int | float):
        raise UsageError(
            "every= must be a number of seconds or a cron expression such as '0 7 * * *', not "
            f"{every!r:.60}"
        )
    if not EVERY_MIN_S <= every <= EVERY_MAX_S:
        raise UsageError(
            f"every={every!r:.60}: the interval must be from one second to a hundred years"
        )
    every_ms = int(every * 1000)
    return due_ms + ((now_ms - due_ms) // every_ms + 1) * every_ms


def _by_cron(line: str, zone: ZoneInfo, now_s: int) -> int:
    try:
        if len(line) > LINE_CHARS_MAX:
            raise CronSimError(f"more than {LINE_CHARS_MAX} characters")
        if "@" in (basic := _basic_form(line)):
            raise CronSimError(f"the nicknames are {', '.join(NICKNAMES)}")
        # cronsim gets times without a zone: its own daylight saving rule depends on whether a
        # field starts with a star, so that `*/2` and `0-23/2` would differ.
        local = datetime.fromtimestamp(now_s, zone).replace(tzinfo=None)
        starts = [local]
        first_s, second_s = _readings(local, zone)
        if now_s < second_s:  # earlier times of day are about to come again
            starts.append(local - timedelta(seconds=second_s - first_s))
        found = [due_s for start in starts if (due_s := _first(basic, start, zone, now_s))]
        if found:
            return min(found) * 1000
    except (CronSimError, ValueError) as error:
        raise UsageError(
            f"every={line!r:.60}: {str(error).lower()}; a cron expression has minute, hour, day, "
            "month and weekday, as in '0 7 * * mon-fri'; with six fields, the first is the second; "
            "a range must ascend, so write 22-2 as 22-23,0-2"
        ) from error
    raise UsageError(f"every={line!r:.60} is never due")


def _first(line: str, start: datetime, zone: ZoneInfo, now_s: int) -> int | None:
    """Return the first moment after `now_s` of the first local time after `start` that has one."""
    times = CronSim(line, start)
    is_hourly = len(times.hours) == HOURS_A_DAY
    for local in times:
        first_s, second_s = _readings(local, zone)
        if first_s <= second_s:
            moments = [first_s, second_s] if is_hourly else [first_s]
        else:
            moments = [] if is_hourly else [_change_between(second_s, first_s, zone)]
        for due_s in moments:
            if due_s > now_s:
                return due_s
    return None


def _readings(local: datetime, zone: ZoneInfo) -> tuple[int, int]:
    """Return a local time as Unix seconds, by the offset before a change and by the one after.

    The first is the smaller for a repeated time, and the larger for a skipped time.
    """
    before, after = (int(local.replace(tzinfo=zone, fold=fold).timestamp()) for fold in (0, 1))
    return before, after


def _change_between(before_s: int, after_s: int, zone: ZoneInfo) -> int:
    offset = datetime.fromtimestamp(after_s, zone).utcoffset()

    def has_changed(at_s: int) -> bool:
        return datetime.fromtimestamp(at_s, zone).utcoffset() == offset

    return before_s + bisect_left(range(before_s, after_s), True, key=has_changed)
