"""Checks the history of the workload `attempts` against the retry policy and against true time."""

import math
from collections.abc import Iterator
from itertools import pairwise

from quorate.chaos.selftest.subjects.attempts.configuration import Configuration
from quorate.chaos.selftest.subjects.attempts.history import POISONS, Attempt, History, Work

RETRY_AFTER_S = 1.0
"""How long work that is told to wait must wait."""
SLOWEST_RATIO = 0.98
"""Simulated clocks run up to 1% fast or slow."""
EARLY_MAX_S = 0.1
"""Hosts agree on cluster time only within a message delay."""
SKEW_MAX_S = 1.5
"""Correct wall clocks differ and drift, so the downtime that they measure may be too long."""
LATE_MAX_S = 4.0
"""Counted only while the cluster is stable."""
RECOVERY_S = 3.0
"""An outage can affect attempts from this long before it until this long after it."""
REFUSAL_S = 3.0
"""How long a host keeps refusing writes after a peer last rejected its clock."""
SHARED_CRASHES_MAX = 2
"""How often poison work may crash its host before it is isolated."""
OWN_COUNT_KINDS = ("job", "group", "child")
"""Their crashes count against `Retry`; those of other work count against `crashes_max`."""
LIMIT_FACTOR = 1.25
"""A slice of a rate limit counts for somewhat longer than the limit's period."""


def check_work(history: History, work: Work, configuration: Configuration) -> Iterator[str]:
    """Yield the violations of the retry policy by one piece of work, finished or not."""
    attempts, retry = work.attempts, configuration.retry
    # The result of an attempt can be lost with its host before it is recorded.
    disturbed = [_is_disturbed(history, work, one) for one in attempts]
    recorded = [one for one, lost in zip(attempts, disturbed, strict=True) if not lost]
    counted = sum(one.result in ("raised", "poison") for one in recorded)
    allowed = _allowed(work, configuration)
    # Poison work always has neighbours here, and a crash among several suspects proves nothing.
    shared = SHARED_CRASHES_MAX if work.behaviour in POISONS else 0
    if counted > allowed + shared:
        yield f"too many attempts: {allowed} are allowed for {work}"
    if sum(one.result == "returned" for one in recorded) > 1 and work.kind != "group":
        yield f"repeated after it succeeded: {work}"
    for (one, following), lost in zip(pairwise(attempts), disturbed, strict=False):
        shortest_s = {"told to wait": RETRY_AFTER_S, "raised": retry.delay / 2}.get(one.result)
        if shortest_s is None or lost:
            continue
        if following.began - one.ended < shortest_s * SLOWEST_RATIO - EARLY_MAX_S:
            yield f"retried early, before {shortest_s:g} s had passed: {work}"
    if work.outcome == "done" and not work.count("returned"):
        yield f"reported as done, but never succeeded: {work}"
    if work.outcome == "dead" and not _may_be_dead(history, work, configuration):
        yield f"dead-lettered with attempts left of {allowed}: {work}"


def _allowed(work: Work, configuration: Configuration) -> int:
    if work.behaviour in POISONS and work.kind not in OWN_COUNT_KINDS:
        return configuration.crashes_max
    return 1 if work.behaviour == "permanent" else configuration.retry.tries


def _is_disturbed(history: History, work: Work, attempt: Attempt) -> bool:
    """Return whether a fault that the work did not cause may have lost the attempt's result."""
    end = attempt.began + work.takes_s + RECOVERY_S
    # A host whose wall clock is ahead refuses the writes of its agents.
    refusing = history.clocks_ahead.get(attempt.host, []) if attempt.result == "returned" else []
    return any(
        one.cause != work.id and one.began <= end and attempt.began <= one.ended + after_s
        for faults, after_s in ((history.outages, RECOVERY_S), (refusing, RECOVERY_S + REFUSAL_S))
        for one in faults
    )


def _may_be_dead(history: History, work: Work, configuration: Configuration) -> bool:
    if work.behaviour == "permanent" and work.count("raised"):
        return True
    last = work.attempts[-1].began + work.takes_s if work.attempts else work.acknowledged
    outages = [
        one
        for one in history.outages
        if one.began <= last + RECOVERY_S and work.submitted <= one.ended + RECOVERY_S
    ]
    # Injected crashes may count as attempts. Orderly stops may not.
    used = work.count("raised") + work.count("poison")
    crashes = sum(not one.cause and not one.orderly for one in outages)
    poisoned = [one.cause for one in outages if one.cause not in ("", work.id)]
    if work.count("poison"):
        # Counting at takeover cannot tell whether it had started before another work's crash.
        crashes += len(poisoned)
    elif work.attempts and work.attempts[-1].result == "raised":
        # Its own failure ended it, and every attempt that started counts. So does one whose host
        # died between the commit of its take and the first line of user code.
        crashes += min(len(poisoned), work.count("interrupted") + work.count("returned") + 1)
    elif crashes + len(set(poisoned)) > 1:
        # One poison alone must do no harm. With a second cause, crashes before isolation count.
        crashes += sum(min(poisoned.count(one), SHARED_CRASHES_MAX) for one in set(poisoned))
    if work.kind not in OWN_COUNT_KINDS and crashes >= configuration.crashes_max:
        return True
    return used + crashes >= _allowed(work, configuration)


def check_durations(history: History) -> Iterator[str]:
    """Yield the TTLs, delays and retention periods that ended early, or are overdue."""
    for one in history.durations.values():
        lasted_s = one.ended - one.submitted
        if lasted_s < one.seconds * SLOWEST_RATIO - _early_max_s(history, one.submitted, one.ended):
            yield f"ended early, after {lasted_s:.2f} s: {one}"
        if _is_late(history, one.acknowledged, one.seconds, one.running):
            yield f"overdue at {one.running:.2f}: {one}"


def check_limit(history: History, configuration: Configuration) -> Iterator[str]:
    """Yield the times at which the rate limit granted too much, or had not refilled."""
    amount, per_s = configuration.limit_amount, configuration.limit_per_s
    granted = [take for take in history.takes if take.result == "granted"]
    for first in range(len(granted) - amount):
        window = granted[first : first + amount + 1]
        began, ended = window[0].began, max(take.ended for take in window)
        if ended - began < per_s * SLOWEST_RATIO - _early_max_s(history, began, ended):
            yield f"the limit per {per_s:g} s refilled early, between {began:.2f} and {ended:.2f}"
    last_used = math.inf
    for take in history.takes:
        if take.result != "refused":
            last_used = take.began + RECOVERY_S if take.result == "unknown" else take.ended
        elif _is_late(history, last_used, per_s * LIMIT_FACTOR, take.began):
            yield f"the limit per {per_s:g} s is overdue: used at {last_used:.2f}, still empty"
            return


def check_schedule(
    history: History, every_s: float, now: float, *, one_clock: bool
) -> Iterator[str]:
    """Yield the periods in which the schedule was silent or too fast.

    Args:
        history: What was recorded so far.
        every_s: The schedule's interval.
        now: The true time.
        one_clock: No majority can outvote a wrong wall clock, so the schedule may follow it.
    """
    if one_clock or history.scheduled == math.inf:
        return
    times = [history.scheduled, *history.ticks.values(), now]
    for earlier, later in pairwise(times):
        if _is_late(history, earlier, every_s, later):
            yield f"the schedule every {every_s:g} s was silent from {earlier:.2f} to {later:.2f}"
    if len(history.ticks) > now / (every_s * SLOWEST_RATIO) + 1:
        yield f"the schedule every {every_s:g} s fired early: {len(history.ticks)} runs so far"


def _early_max_s(history: History, began: float, ended: float) -> float:
    restarted = any(
        one.began <= ended and began <= one.ended + RECOVERY_S for one in history.outages
    )
    return SKEW_MAX_S if restarted else EARLY_MAX_S


def _is_late(history: History, began: float, seconds: float, running: float) -> bool:
    if running <= began + seconds:
        return False
    due = began + seconds / SLOWEST_RATIO + history.uncounted_s(began, running)
    return history.stable_s(due, running) > LATE_MAX_S
