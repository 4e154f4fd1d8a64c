"""Latency histograms of a fixed size, and exact percentiles of single values.

Counts only grow and all histograms have the same buckets, so those of all hosts can be added up.
"""

import math
from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate
from typing import Any, Final

BOUNDS_S: Final = (
    *(0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5),
    *(1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 3600.0),
)


class Histogram:
    """The latencies of one kind of call."""

    __slots__ = ("_counts", "sum_s")

    def __init__(self) -> None:
        self._counts = [0] * (len(BOUNDS_S) + 1)
        self.sum_s = 0.0

    def observe(self, took_s: float, calls: int = 1) -> None:
        """Record `calls` calls that each took `took_s` seconds."""
        self._counts[bisect_left(BOUNDS_S, took_s)] += calls
        self.sum_s += took_s * calls

    @property
    def calls(self) -> int:
        return sum(self._counts)

    def statistics(self) -> dict[str, Any]:
        """Return the totals. `buckets` has cumulative counts by upper bound in seconds."""
        buckets = dict(zip((*map(str, BOUNDS_S), "+Inf"), accumulate(self._counts), strict=True))
        return {"calls": self.calls, "sum_s": self.sum_s, "buckets": buckets}


def percentile(values: Sequence[float], percent: float) -> float:
    """Return the nearest-rank percentile of `values`, or nan if there are none."""
    if not values:
        return math.nan
    rank = math.ceil(round(len(values) * percent / 100, 6))  # 99.9 is not exact as a float
    return float(sorted(values)[max(1, rank) - 1])
