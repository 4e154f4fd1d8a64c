"""How long the calls of a method take on one host, and how long they should. Pure.

The law of this file: a call is counted once, when it ends, in a fixed amount of memory. Whether it
was late is decided by its own time, not by its bucket.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from dataclasses import dataclass
from itertools import accumulate
from typing import Any, Final

from quorate.core.errors import UsageError

BOUNDS_S: Final = (
    *(0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5),
    *(1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 3600.0),
)


@dataclass(frozen=True, slots=True)
class Goal:
    """See `within`."""

    ms: float
    ratio: float

    def __post_init__(self) -> None:
        if type(self.ms) not in (int, float) or not 0 < self.ms < math.inf:
            raise UsageError(f"ms= must be milliseconds above 0, not {self.ms!r:.60}")
        if type(self.ratio) not in (int, float) or not 0 < self.ratio <= 1:
            raise UsageError(f"ratio= must be above 0 and at most 1, not {self.ratio!r:.60}")


def within(*, ms: float, ratio: float = 0.99) -> Goal:
    """For `@quorate.options(goal=...)`: this share of a method's calls is to end within so many
    milliseconds. Nothing is interrupted for it. Raises `UsageError`."""
    return Goal(ms, ratio)


class Timing:
    """Of one method. All numbers only grow."""

    __slots__ = ("_counts", "_goal_s", "failed", "goal", "late", "sum_s")

    def __init__(self, goal: Goal | None = None) -> None:
        self.goal = goal
        self._goal_s = math.inf if goal is None else goal.ms / 1000
        self._counts = [0] * (len(BOUNDS_S) + 1)
        self.sum_s = 0.0
        self.failed = self.late = 0

    def add(self, took_s: float, ok: bool) -> None:
        self._counts[bisect_left(BOUNDS_S, took_s)] += 1
        self.sum_s += took_s
        if took_s > self._goal_s:
            self.late += 1
        if not ok:
            self.failed += 1

    @property
    def calls(self) -> int:
        return sum(self._counts)

    def statistics(self) -> dict[str, Any]:
        """`buckets`: how many calls took up to so many seconds."""
        buckets = dict(zip((*map(str, BOUNDS_S), "+Inf"), accumulate(self._counts), strict=True))
        return {"calls": self.calls, "failed": self.failed, "sum_s": self.sum_s, "buckets": buckets}
