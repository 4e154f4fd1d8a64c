"""Logs and counts the failures of an application's work: runs, undos, jobs and messages."""

from __future__ import annotations

import logging
from typing import Literal, get_args

from quorate.core.clock import Scheduler
from quorate.core.error_logging import LogThrottle
from quorate.core.errors import AgentError

log = logging.getLogger("quorate.failures")

Kind = Literal["runs", "undos", "jobs", "messages"]
Cause = BaseException | str
"""The exception, or its description if this process does not have it."""
_Line = tuple[int, str, Cause]


class FailureLog:
    """The failures that one host or client reports."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._throttles: dict[tuple[str, str], LogThrottle[_Line]] = {}
        self.totals: dict[Kind, int] = dict.fromkeys(get_args(Kind), 0)

    def failed(self, kind: Kind, text: str, cause: Cause) -> None:
        """Count and log work that will not be retried."""
        self.totals[kind] += 1
        self.write(kind, text, cause)

    def attempt_failed(self, what: str, cause: Cause) -> None:
        """Log a failed attempt of work that will be retried."""
        self.write("attempts", f"{what} failed and will be retried", cause, logging.INFO)

    def write(self, kind: str, text: str, cause: Cause, level: int = logging.ERROR) -> None:
        """Log a failure without counting it. A flood hides no other kind or class of error."""
        key = kind, type(cause).__name__
        if key not in self._throttles:
            self._throttles[key] = LogThrottle(_emit, _summary, self._scheduler.call_later)
        if log.isEnabledFor(level):
            self._throttles[key].line((level, text, cause))

    def flush(self) -> None:
        """Log the pending summaries."""
        for throttle in self._throttles.values():
            throttle.flush()


def _emit(line: _Line) -> None:
    level, text, cause = line
    if isinstance(cause, str):
        log.log(level, f"{text}: {cause}")
    else:
        # A decoded error has the frames in which it was first raised only as text.
        is_decoded = isinstance(cause, AgentError) and cause.__cause__ is None
        log.log(level, f"{text}\n{cause.traceback}" if is_decoded else text, exc_info=cause)


def _summary(count: int, last: _Line) -> _Line:
    level, text, cause = last
    return level, f"{count:,} more of this kind failed; the last: {text}", cause
