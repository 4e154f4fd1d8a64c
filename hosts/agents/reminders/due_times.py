"""Validates the arguments of reminders, and computes their due times in cluster milliseconds.

A periodic reminder keeps its schedule: its next due time is a whole number of periods later, and
missed firings are not made up.
"""

import math
from typing import Final, NamedTuple

from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.machine.limits import REMINDER_BYTES_MAX, REMINDER_ID_BYTES_MAX
from quorate.core.machine.records import Reminder
from quorate.core.values.codec import without_details
from quorate.core.values.value_checks import check_text, zero_if_passed
from quorate.hosts.agents.model.envelope import encode_within

EVERY_MIN_S: Final = 0.1
"""The shortest period, because each firing costs a Raft command."""
DRIFT_MAX_MS: Final = 1000
"""The same `at=` gives slightly different cluster times as the wall clocks drift."""
SPAN_MAX_S: Final = 100 * 366 * 86_400.0


class Plan(NamedTuple):
    """When a reminder is to fire."""

    due_ms: int
    period_ms: int
    """0 for a reminder that fires once."""


class NextFiring(NamedTuple):
    """The state of a reminder after a firing."""

    due_ms: int
    """The next due time, or 0 for a reminder that fires once."""
    missed: int
    """The number of further due times that have already passed."""


def plan(now_ms: int, *, after: float | None, at: float | None, every: float | None) -> Plan:
    """Compute the first due time and the period. See `Agent.remind`. Raises `UsageError`."""
    if after is not None and at is not None:
        raise UsageError("a reminder takes either after= or at=, not both")
    if after is None and at is None and every is None:
        raise UsageError("a reminder needs after=, at= or every=")
    period_ms = 0
    if every is not None:
        period_ms = max(1, round(_seconds("every", every, EVERY_MIN_S) * 1000))
    if at is not None:
        due_ms = round(_seconds("at", at, 0.0) * 1000)
    elif after is not None:
        due_ms = now_ms + round(_seconds("after", zero_if_passed(after), 0.0) * 1000)
    else:
        due_ms = now_ms + period_ms
    return Plan(due_ms, period_ms)


def _seconds(what: str, value: float, least_s: float) -> float:
    if not least_s <= check_seconds(what, value) <= SPAN_MAX_S:
        raise UsageError(f"{what}= must be {least_s:g} to {SPAN_MAX_S:g} seconds, not {value!r}")
    return float(value)


def check_seconds(what: str, value: object) -> float:
    """Return `value`, or raise `UsageError` unless it is a finite number."""
    if isinstance(value, bool) or not isinstance(value, int | float) or not math.isfinite(value):
        raise UsageError(f"{what}= must be a number of seconds, not {value!r:.60}")
    return value


def check_id(id_: object) -> str:
    """Return the ID if it is valid for a reminder. Raises `UsageError`, `LimitExceeded`."""
    if not isinstance(id_, str) or not id_:
        raise UsageError(f"a reminder's id must be a non-empty string, not {id_!r:.60}")
    id_ = check_text(id_, "a reminder's id")
    size_bytes = len(id_.encode())
    if size_bytes > REMINDER_ID_BYTES_MAX:
        raise LimitExceeded(
            f"the id {id_[:40]!r}... has {size_bytes} bytes; the limit is {REMINDER_ID_BYTES_MAX}"
        )
    return id_


def encode_data(id_: str, data: object) -> bytes:
    """Encode a reminder's data. Raises `UsageError`, `LimitExceeded`."""
    what = f"data= of reminder {id_!r}"
    advice = ": keep it in self.state"
    return b"" if data is None else encode_within(data, what, REMINDER_BYTES_MAX, advice)


def stands_already(present: Reminder, wanted: Plan, data: bytes, *, at: bool) -> bool:
    """Return whether an existing periodic reminder matches the request, and keeps its schedule.

    Otherwise a reminder that every activation sets might never fire. `at` is true if the request
    names a specific time.
    """
    is_same = without_details(present.data) == without_details(data)
    if not wanted.period_ms or present.period_ms != wanted.period_ms or not is_same:
        return False
    shift_ms = (present.due_ms - wanted.due_ms) % wanted.period_ms
    tolerance_ms = min(DRIFT_MAX_MS, wanted.period_ms // 10)
    return not at or min(shift_ms, wanted.period_ms - shift_ms) <= tolerance_ms


def after_firing(reminder: Reminder, now_ms: int) -> NextFiring:
    """Return the next due time after a firing now, and the number of missed firings."""
    if not reminder.period_ms:
        return NextFiring(0, 0)
    missed = max(0, now_ms - reminder.due_ms) // reminder.period_ms
    return NextFiring(reminder.due_ms + (missed + 1) * reminder.period_ms, missed)
