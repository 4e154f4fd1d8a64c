"""Checks the history of a rate limit or barrier against one true clock.

A call takes effect at some time between its start and end. A violation is reported only if it holds
for every such time.
"""

from bisect import bisect_left
from collections.abc import Sequence
from math import ceil
from typing import NamedTuple


class Take(NamedTuple):
    """One granted take. Times are in seconds."""

    start: float
    end: float
    used: float


class Wait(NamedTuple):
    """One wait at a barrier. `passed` is when it returned, or None if it never passed."""

    start: float
    passed: float | None
    caller: str


def fullest(takes: Sequence[Take], per_s: float) -> list[Take]:
    """Return the takes of the period in which the most was certainly taken."""
    ordered = sorted(takes)
    starts = [one.start for one in ordered]
    periods = (
        [one for one in ordered[at : bisect_left(starts, start + per_s)] if one.end < start + per_s]
        for at, start in enumerate(starts)
    )
    return max(periods, key=total, default=list[Take]())


def total(takes: Sequence[Take]) -> float:
    return sum(one.used for one in takes)


def early(waits: Sequence[Wait], parties: int) -> str:
    """Describe the first caller that passed too early, or return "".

    A call that never passed may have been counted once, at any time after its start.
    """
    passes = sorted((one.passed, one) for one in waits if one.passed is not None)
    for number, (passed, own) in enumerate(passes, 1):
        begun = [one for one in waits if one.start <= passed]
        beside = {one.caller for one in begun if one.passed is None or one.passed >= own.start}
        if len(beside) < parties:
            return f"{own.caller} passed early: only {len(beside)} of {parties} parties had arrived"
        if len(begun) < ceil(number / parties) * parties:
            return f"{own.caller} passed early: pass {number} came after only {len(begun)} arrivals"
    return ""
