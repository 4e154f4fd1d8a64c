"""How long the calls of a method take on one host, and how long they should. Pure.

The law of this file: a call is counted once, when it ends, in a fixed amount of memory. Whether it
was late is decided by its own time, not by its bucket.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any

from quorate.core.errors import UsageError
from quorate.core.histogram import Histogram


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


class Timing(Histogram):
    """Of one method. All numbers only grow."""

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
