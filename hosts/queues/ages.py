"""How long ago something was written, at least, whatever wall clocks say. Pure.

The law of this file: it knows when this process had which revision, by the clock that only goes on.
What was there at its start is as old as the process.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

AGE_MAX_S: Final = 600.0
"""No more is asked for: else hosts that are often started anew would never forget anything."""


class Ages:
    """See the law above."""

    def __init__(self) -> None:
        self._seen: list[tuple[int, float]] = []

    def note(self, revision: int, now: float) -> None:
        seen = self._seen
        if not seen or revision > seen[-1][0]:
            seen.append((revision, now))
        while len(seen) > 1 and now - seen[1][1] >= AGE_MAX_S:
            del seen[0]

    def is_older(self, revision: int, age_s: float, now: float) -> bool:
        """Than `age_s`, or than `AGE_MAX_S`."""
        at = bisect_left(self._seen, revision, key=lambda one: one[0])
        return at < len(self._seen) and now - self._seen[at][1] >= min(age_s, AGE_MAX_S)
