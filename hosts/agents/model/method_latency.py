"""Latency statistics and latency targets of agent methods.

Each call is counted once, when it ends, in constant memory. Its exact duration, not its histogram
bucket, decides whether it was late.
"""

import math
from dataclasses import dataclass
from typing import Any

from quorate.core.errors import UsageError
from quorate.core.structures.histogram import Histogram


@dataclass(frozen=True, slots=True)
class Goal:
    """A latency target for a method, usually created with `within`.

    Args:
        ms: The target latency in milliseconds.
        ratio: The fraction of calls that should meet it: above 0, and at most 1.
    """

    ms: float
    ratio: float

    def __post_init__(self) -> None:
        if type(self.ms) not in (int, float) or not 0 < self.ms < math.inf:
            raise UsageError(f"ms= must be a positive number of milliseconds, not {self.ms!r:.60}")
        if type(self.ratio) not in (int, float) or not 0 < self.ratio <= 1:
            raise UsageError(f"ratio= must be above 0 and at most 1, not {self.ratio!r:.60}")


def within(*, ms: float, ratio: float = 0.99) -> Goal:
    """Create a latency target for `@quorate.options(goal=...)`. Slow calls are not interrupted.

    Args:
        ms: The target latency in milliseconds.
        ratio: The fraction of calls that should meet it: above 0, and at most 1.

    Returns:
        The target.

    Raises:
        UsageError: An argument is out of range.
    """
    return Goal(ms, ratio)


class Timing(Histogram):
    """The cumulative latency histogram and counters of one method."""

    __slots__ = ("_goal_s", "failed", "goal", "late")

    def __init__(self, goal: Goal | None = None) -> None:
        super().__init__()
        self.goal = goal
        self._goal_s = math.inf if goal is None else goal.ms / 1000
        self.failed = self.late = 0

    def add(self, took_s: float, ok: bool) -> None:
        self.observe(took_s)
        if took_s > self._goal_s:
            self.late += 1
        if not ok:
            self.failed += 1

    def statistics(self) -> dict[str, Any]:
        return {**super().statistics(), "failed": self.failed}
