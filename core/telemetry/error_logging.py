"""Logs repeated and persistent errors without flooding the log."""

import logging
from collections.abc import Callable, Generator, Hashable
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Final, Literal, get_args

from quorate.core.errors import AgentError, QuorateError, Unavailable
from quorate.core.structures.dicts import drop_oldest
from quorate.core.system.clock import NO_TIMER, Scheduler, Timer

# --------------------------------------------------------------------------------------------------
# Reports errors that keep a background loop from making progress.

PERSISTENT_S: Final = 10.0
"""A failure that lasts longer is neither a leader change nor a moment of overload."""
FORGET_AFTER_S: Final = 90.0
"""Work that has not failed for this long has succeeded or moved to another host."""
FAILING_ITEMS_MAX: Final = 1000
ERROR_CHARS_MAX: Final = 300
CLIENT_ERRORS_MAX: Final = 3
CLIENT_REPORT_S: Final = 2.0
"""How often a client sends its lasting errors to its host, which keeps them three times as long."""


@dataclass(slots=True)
class _FailureStreak:
    first_at: float
    forget_at: float
    error: str = ""
    failures: int = 0
    is_reported: bool = False
    is_pending: Callable[[], bool] = lambda: True


class PersistentErrors:
    """The background work of one host that keeps failing.

    Args:
        now: The monotonic clock.
        has_leader: Whether this host knows a leader.
    """

    def __init__(self, now: Callable[[], float], has_leader: Callable[[], bool]) -> None:
        self._now = now
        self._has_leader = has_leader
        self.report: Callable[[str], object] = lambda text: None
        """Logs a message. It is called once for each lasting error."""
        self._failing: dict[str, _FailureStreak] = {}
        self.total = 0
        """How many lasting errors were reported since the host started."""

    def failed(
        self,
        what: str,
        error: BaseException,
        *,
        every_s: float = 0,
        is_pending: Callable[[], bool] = lambda: True,
    ) -> None:
        """Record that an attempt failed and will be retried.

        Args:
            what: Names the work as the subject of a sentence, such as "the schedule 'nightly'".
            error: Why it failed.
            every_s: The time between attempts, for work that is attempted only every few minutes.
            is_pending: Returns whether this host still has to do the work.
        """
        now = self._now()
        entry = self._failing.pop(what, None)
        if entry is None or now > entry.forget_at or not entry.is_pending():
            entry = _FailureStreak(now, now)
        self._failing[what] = entry
        text = f"{type(error).__name__}: {error}"[:ERROR_CHARS_MAX]
        entry.forget_at = now + every_s + FORGET_AFTER_S
        entry.error = text.encode(errors="backslashreplace").decode()
        entry.failures += 1
        entry.is_pending = is_pending
        if not entry.is_reported and now - entry.first_at >= PERSISTENT_S:
            entry.is_reported = True
            self.total += 1
            self.report(f"{what} keeps failing and will be retried: {entry.error}")
        drop_oldest(self._failing, FAILING_ITEMS_MAX)

    def succeeded(self, what: str) -> None:
        """Record that the work named `what` succeeded, or moved to another host."""
        self._failing.pop(what, None)

    def ended(
        self,
        what: str,
        error: BaseException | None,
        *,
        every_s: float = 0,
        is_pending: Callable[[], bool] = lambda: True,
    ) -> None:
        """Record the outcome of an attempt that needs the group: its error, or None.

        `Unavailable` does not count while there is no leader, which is reported by itself.
        """
        if error is None:
            self.succeeded(what)
        elif self._has_leader() or not isinstance(error, Unavailable):
            self.failed(what, error, every_s=every_s, is_pending=is_pending)

    @contextmanager
    def attempt(self, what: str, *, every_s: float = 0) -> Generator[None]:
        """Suppress a `QuorateError` of the block, and record the outcome as `ended` does."""
        try:
            yield
        except QuorateError as error:
            self.ended(what, error, every_s=every_s)
        else:
            self.succeeded(what)

    @contextmanager
    def retries(self, what: str) -> Generator[Callable[[BaseException], None]]:
        """Surround a retry loop, which passes each error to the yielded function.

        The errors count as in `ended`, until the loop ends in any way. A loop that never failed
        leaves the errors of other loops with the same name alone.
        """
        has_failed = False

        def failed(error: BaseException) -> None:
            nonlocal has_failed
            has_failed = True
            self.ended(what, error)

        try:
            yield failed
        finally:
            if has_failed:
                self.succeeded(what)

    def statistics(self) -> dict[str, int]:
        """Return how many errors last now, and how many were ever reported."""
        return {"errors": len(self.current()), "errors_total": self.total}

    def current(self) -> list[dict[str, Any]]:
        """Return what still fails: `what`, `error`, `failures` and `for_s` of each."""
        now = self._now()
        return [
            {
                "what": what,
                "error": one.error,
                "failures": one.failures,
                "for_s": now - one.first_at,
            }
            for what, one in self._failing.items()
            if one.is_reported and now <= one.forget_at and one.is_pending()
        ]


# --------------------------------------------------------------------------------------------------
# Deduplicates and rate-limits log messages, in bounded memory.


LINES_MAX: Final = 10
"""The maximum number of lines of one kind within `WINDOW_S`."""
WINDOW_S: Final = 60.0
QUIET_S: Final = 300.0
"""A condition that has not occurred for this long is reported again."""
KNOWN_KEYS_MAX: Final = 1024


class RepeatFilter:
    """Distinguishes a new condition from an ongoing one."""

    def __init__(self) -> None:
        self._seen_at: dict[int, float] = {}

    def begins(self, what: Hashable, now: float) -> bool:
        """Record an occurrence of `what`, and return whether it is new."""
        key = hash(what)
        last = self._seen_at.pop(key, None)
        self._seen_at[key] = now
        drop_oldest(self._seen_at, KNOWN_KEYS_MAX)
        return last is None or now - last > QUIET_S


class LogThrottle[T]:
    """Logs up to `lines_max` lines in each window.

    At the end of a window with more lines, it logs `rest(number omitted, last omitted line)`.
    """

    def __init__(
        self,
        log: Callable[[T], None],
        rest: Callable[[int, T], T],
        call_later: Callable[[float, Callable[[], None]], Any],
        lines_max: int = LINES_MAX,
    ) -> None:
        self._log = log
        self._rest = rest
        self._call_later = call_later
        self._lines_max = lines_max
        self._lines = 0
        self._left_out: T | None = None
        self._end: Timer = NO_TIMER

    def line(self, line: T) -> None:
        if self._end is NO_TIMER:
            self._end = self._call_later(WINDOW_S, self.flush)
        self._lines += 1
        if self._lines <= self._lines_max:
            self._log(line)
        else:
            self._left_out = line

    def flush(self) -> None:
        """Report the omitted lines and end the window."""
        self._end.cancel()
        if self._left_out is not None:
            self._log(self._rest(self._lines - self._lines_max, self._left_out))
        self._end = NO_TIMER
        self._lines = 0
        self._left_out = None


# --------------------------------------------------------------------------------------------------
# Logs and counts the failures of an application's work: runs, undos, jobs and messages.

log = logging.getLogger("quorate.failures")

Kind = Literal["runs", "undos", "jobs", "messages"]
Cause = BaseException | str
"""The exception, or its description if this process does not have it."""
_Line = tuple[int, str, Cause]


DELETIONS_SHOWN_S: Final = 600.0
DELETIONS_SHOWN_MAX: Final = 10


class FailureLog:
    """The failures that one host or client reports."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._throttles: dict[tuple[str, str], LogThrottle[_Line]] = {}
        self.totals: dict[Kind, int] = dict.fromkeys(get_args(Kind), 0)
        self._deletions: dict[tuple[str, str], float] = {}

    def deleted(self, what: str, remedy: str, now: float) -> None:
        """Record for the health check that a limit has deleted unhandled messages."""
        self._deletions.pop((what, remedy), None)
        self._deletions[what, remedy] = now
        drop_oldest(self._deletions, DELETIONS_SHOWN_MAX)

    def recent_deletions(self, now: float) -> list[tuple[str, str]]:
        """Return the text and the remedy of each recent deletion."""
        return [texts for texts, at in self._deletions.items() if now - at < DELETIONS_SHOWN_S]

    def dead_letters_deleted(self, owner: str, now: float) -> None:
        """Log and record that the dead letters of a class or a group have exceeded their limit."""
        what = f"the oldest dead letters of {owner} were deleted at the size limit"
        remedy = "Fix the cause of the failures, and retry the remaining dead letters."
        self.write("deletions", what, remedy)
        self.deleted(what, remedy, now)

    def failed(self, kind: Kind, text: str, cause: Cause) -> None:
        """Count and log work that will not be retried."""
        self.totals[kind] += 1
        self.write(kind, text, cause)

    def attempt_failed(self, what: str, cause: Cause) -> None:
        """Log a failed attempt at a lower level."""
        self.write("attempts", f"an attempt of {what} failed", cause, logging.INFO)

    def job_failed(self, queue: str, id_: str, cause: Cause, *, is_dead: bool = True) -> None:
        """Log a job's dead letter or failed attempt. The leader counts the dead letters."""
        if is_dead:
            self.write("jobs", f"job {id_!r} of queue {queue!r} was dead-lettered", cause)
        else:
            self.attempt_failed(f"job {id_!r} of queue {queue!r}", cause)

    def write(self, kind: str, text: str, cause: Cause, level: int = logging.ERROR) -> None:
        """Log a failure without counting it. A flood hides no other kind or class of error."""
        class_name = cause.type if isinstance(cause, AgentError) else type(cause).__name__
        key = (kind, class_name)
        text = f"{text}: {cause if isinstance(cause, str) else class_name}"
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
    if isinstance(cause, AgentError) and cause.__cause__ is None:
        text += f"\n{cause.traceback}"  # a decoded error has its first frames only as text
    log.log(level, text, exc_info=None if isinstance(cause, str) else cause)


def _summary(count: int, last: _Line) -> _Line:
    level, text, cause = last
    return level, f"{count:,} more of this kind failed; the last: {text}", cause
