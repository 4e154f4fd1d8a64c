"""Writes a host's events to the Python log, and keeps the last hundred for the admin API.

An event goes to both places or to neither. A lasting condition is logged once. In a burst, the
first events are logged immediately and the last one within a minute.
"""

import logging
from collections import deque
from collections.abc import Hashable
from typing import Any, Final, Literal

from quorate.core.system.clock import Clock, Scheduler
from quorate.core.telemetry.error_logging import LogThrottle, RepeatFilter

log = logging.getLogger("quorate.cluster")

EVENTS_KEPT: Final = 100
FAMILY_EVENTS_MAX: Final = 20
"""The limit per minute for event kinds that share the part before the dot."""
TEXT_CHARS_MAX: Final = 1000
Level = Literal["info", "warning", "error"]
LEVELS: Final = {"info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}
Event = dict[str, Any]


class HostLog:
    """The event log of one host, available as `runtime.host_log`."""

    def __init__(self, host_id: str, clock: Clock, scheduler: Scheduler) -> None:
        self._host_id, self._clock, self._scheduler = host_id, clock, scheduler
        self._events: deque[Event] = deque(maxlen=EVENTS_KEPT)
        self._families: dict[str, LogThrottle[Event]] = {}
        self._repeat_filter = RepeatFilter()
        self._number = 0
        self._closed = False

    def recent(self) -> list[Event]:
        """Return the kept events, oldest first, as {number, at, host, level, kind, text, about}.

        `number` restarts at 1 with the host. `at` is Unix time in seconds. The fields in `about`
        depend on the kind.
        """
        return [dict(event) for event in self._events]

    def tell(
        self, kind: str, text: str, level: Level = "info", *, same: Hashable = None, **about: Any
    ) -> None:
        """Log an event.

        `same` identifies a lasting condition, whose repeated reports are dropped.
        """
        if self._closed or not (
            same is None or self._repeat_filter.begins(same, self._clock.monotonic())
        ):
            return
        family = kind.partition(".")[0]
        if family not in self._families:
            later = self._scheduler.call_later
            self._families[family] = LogThrottle(self._write, _last_of, later, FAMILY_EVENTS_MAX)
        if len(text) > TEXT_CHARS_MAX:
            text = text[: TEXT_CHARS_MAX - 1] + "…"
        where = {"at": self._clock.wall(), "host": self._host_id, "level": level}
        self._families[family].line({**where, "kind": kind, "text": text, "about": about})

    def _write(self, event: Event) -> None:
        self._number += 1
        self._events.append({"number": self._number, **event})
        level = LEVELS[event["level"]]
        fields = {"quorate_event": event}
        log.log(level, "host %s: %s", self._host_id, event["text"], extra=fields)

    def close(self) -> None:
        """Log the events that were held back, and ignore further events."""
        self._closed = True
        for family in self._families.values():
            family.flush()


def _last_of(count: int, last: Event) -> Event:
    more = (
        f" (and {count - 1} earlier events of this type, which were suppressed)"
        if count > 1
        else ""
    )
    return {**last, "text": last["text"] + more}
