"""When a schedule is due. Pure.

The law of this file: seconds count from the first due time, so they do not drift. A cron line is
read in its time zone: when the clocks change, a time of day that is left out is due at the change,
and one that comes twice is due once.
"""

from __future__ import annotations

from datetime import datetime
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cronsim import CronSim, CronSimError

from quorate.core.errors import UsageError

EVERY_MIN_S: Final = 1.0
EVERY_MAX_S: Final = 100 * 365 * 86_400.0
LINE_CHARS_MAX: Final = 400


def next_due_ms(every: object, tz: str, *, due_ms: int, now_ms: int) -> int:
    """The first time after `now_ms`, for a schedule that was due (or made) at `due_ms`. Raises
    `UsageError`."""
    try:
        zone = ZoneInfo(tz)
    except (ZoneInfoNotFoundError, ValueError, TypeError, OSError) as error:
        raise UsageError(f"tz={tz!r:.60} is no time zone: name one as 'Europe/Berlin'") from error
    if isinstance(every, str):
        return _by_cron(every, datetime.fromtimestamp(now_ms // 1000, zone))
    if isinstance(every, bool) or not isinstance(every, int | float):
        raise UsageError(f"every= is seconds, or a cron line as '0 7 * * *', not {every!r:.60}")
    if not EVERY_MIN_S <= every <= EVERY_MAX_S:
        raise UsageError(f"every={every!r:.60}: from one second to a hundred years")
    every_ms = int(every * 1000)
    return due_ms + ((now_ms - due_ms) // every_ms + 1) * every_ms


def _by_cron(line: str, now: datetime) -> int:
    try:
        if len(line) > LINE_CHARS_MAX:
            raise CronSimError(f"more than {LINE_CHARS_MAX} characters")
        for due in CronSim(line, now):
            if due.timestamp() > now.timestamp():  # in the hour that comes twice it may be past
                return int(due.timestamp() * 1000)
    except (CronSimError, ValueError) as error:
        raise UsageError(
            f"every={line!r:.60}: {str(error).lower()}; a cron line is minute, hour, day, month "
            "and weekday, as in '0 7 * * mon-fri'"
        ) from error
    raise UsageError(f"every={line!r:.60} is never due")
