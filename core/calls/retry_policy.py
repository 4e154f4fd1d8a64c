"""The retry policy of all background work: jobs, steps, handlers, messages and reminders.

An attempt counts if and only if user code started. Callers therefore pass only errors that user
code raised, or that its result caused. Work that was never delivered does not count.
"""

import math
from typing import Final, NamedTuple

from quorate.core.calls.retry import ErrorClasses, Retry, backoff_s, group_members, is_permanent
from quorate.core.errors import Unavailable

RETRY_AFTER_MIN_S: Final = 0.05
"""The shortest wait for an error with a `retry_after`, so that a retry loop never spins."""


class Decision(NamedTuple):
    """What follows a failed attempt."""

    failures: int
    """How many attempts have counted so far."""
    wait_s: float | None
    """Seconds until the next attempt, or None if the work has failed permanently."""


def retry_after_s(error: BaseException) -> float | None:
    """Return the wait that an open breaker or a rate limit asks for, or None for other errors.

    Args:
        error: What user code raised. An exception group asks for a wait if all its members do.
    """
    if members := group_members(error):
        waits = [retry_after_s(one) for one in members]
        return None if None in waits else max(wait_s or 0.0 for wait_s in waits)
    wait_s = getattr(error, "retry_after", None) if isinstance(error, Unavailable) else None
    if not isinstance(wait_s, int | float) or not 0 <= wait_s < math.inf:
        return None
    return max(wait_s, RETRY_AFTER_MIN_S)


def is_retried(error: BaseException, on: ErrorClasses = Exception) -> bool:
    """Return whether work that has attempts left is retried after an error that counts.

    Args:
        error: What user code raised.
        on: The `on` of the work's `Retry`. The default includes errors such as `CancelledError`.
    """
    return (on is Exception or isinstance(error, on)) and not is_permanent(error)


def after_failure(
    error: BaseException, failures: int, retry: Retry | None, jitter: float = 0.0
) -> Decision:
    """Decide whether an attempt counts, and whether and when the next one starts.

    Args:
        error: What user code raised.
        failures: How many attempts counted before this one.
        retry: The policy of the work. None allows one attempt, and no waiting for a breaker.
        jitter: A random number from 0 to 1.

    Returns:
        The new count, and the wait before the next attempt.
    """
    if retry is None:
        return Decision(failures + 1, None)
    if (wait_s := retry_after_s(error)) is not None:
        return Decision(failures, wait_s)
    failures += 1
    if failures >= retry.tries or not is_retried(error, retry.on):
        return Decision(failures, None)
    return Decision(failures, backoff_s(failures, retry.delay, retry.delay_max, jitter))
