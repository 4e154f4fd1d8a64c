"""Extracts the data for the plots from a result. No I/O.

A missing benchmark gives an empty list, and missing values (nan) are omitted.
"""

import math
from typing import Any, NamedTuple


class Guarantee(NamedTuple):
    """One row of the tradeoff plot. Missing values are nan."""

    name: str
    p50_ms: float
    p99_ms: float
    ops_per_s: float
    in_minority_percent: float
    """The percentage of calls that succeeded on the minority side of a partition."""
    stale_p99_ms: float
    """For reads, the p99 time since a newer version was acknowledged, or 0 if none was stale."""
    in_majority_percent: float = math.nan
    stale_majority_ms: float = math.nan
    """The greatest staleness on the majority side of a partition."""
    stale_minority_ms: float = math.nan
    lost_percent: float = math.nan
    """The share of the updates that were acknowledged during a partition, and lost after it."""
    conflict_percent: float = math.nan


Points = list[tuple[float, float]]


def guarantees(found: dict[str, Any]) -> list[Guarantee]:
    """Return one row per level of `tradeoffs`. Earlier releases wrote fewer fields."""
    return [
        Guarantee(**{field: row[field] for field in Guarantee._fields if field in row})
        for row in found.get("tradeoffs", {}).get("rows", ())
    ]


def lines(
    rows: list[dict[str, Any]], names: tuple[str, ...], x: str, y: str, divide: float = 1.0
) -> dict[str, Points]:
    """Group rows by the fields in `names` into series of (x, y / divide)."""
    series: dict[str, Points] = {}
    for row in rows:
        value = row.get(y, math.nan) / divide
        if value == value and row.get(x) is not None:
            name = ", ".join(str(row[key]) for key in names)
            series.setdefault(name, []).append((row[x], value))
    return {name: sorted(points) for name, points in series.items()}
