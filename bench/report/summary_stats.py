"""Statistics over repetitions, such as the median and the spread.

An empty list gives nan, never 0.
"""

import math
import statistics
from collections.abc import Sequence
from typing import Any

from quorate.core.structures.histogram import percentile


def median(values: Sequence[float]) -> float:
    """Return the median, or nan if there are no values."""
    return float(statistics.median(values)) if values else math.nan


def spread_percent(values: Sequence[float]) -> float:
    """(largest - smallest) / median, in percent: 0 when all repetitions agree."""
    middle = median(values)
    if not values or not middle or math.isnan(middle):
        return math.nan
    return 100.0 * (max(values) - min(values)) / middle


def summary(values: Sequence[float]) -> dict[str, Any]:
    """`{"median", "p99", "min", "max", "spread_percent", "values"}` of single measurements."""
    return {
        "median": median(values),
        "p99": percentile(values, 99),
        "min": min(values, default=math.nan),
        "max": max(values, default=math.nan),
        "spread_percent": spread_percent(values),
        "values": list(values),
    }
