"""Shrinks a failing input within a budget. The result always still fails.

The method is delta debugging (Zeller & Hildebrandt, "Simplifying and Isolating Failure-Inducing
Input", 2002).
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

TRIES_MAX = 600


@dataclass
class ShrinkBudget:
    """The remaining number of attempts of a shrinker."""

    left: int = TRIES_MAX

    def take(self) -> bool:
        self.left -= 1
        return self.left >= 0


def minimise[T](
    parts: Sequence[T], fails: Callable[[Sequence[T]], bool], tries: ShrinkBudget
) -> list[T]:
    """Return a failing subsequence of `parts`, which must itself fail.

    If the budget suffices, no single part can be removed from the result.
    """
    kept = list(parts)
    size = max(1, len(kept) // 2)
    while kept:
        removed = False
        at = 0
        while at < len(kept):
            smaller = kept[:at] + kept[at + size :]
            if not tries.take():
                return kept
            if fails(smaller):
                kept = smaller
                removed = True
            else:
                at += size
        if size == 1 and not removed:
            break
        size = max(1, size // 2)
    return kept


def first_failing(low: int, high: int, fails: Callable[[int], bool], tries: ShrinkBudget) -> int:
    """Bisect for the lowest failing number in (low, high], given that `high` fails.

    If the budget runs out, the result still fails but may not be the lowest.
    """
    while high - low > 1 and tries.take():
        middle = (low + high) // 2
        if fails(middle):
            high = middle
        else:
            low = middle
    return high
