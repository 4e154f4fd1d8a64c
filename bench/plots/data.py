"""Extracts the data for the plots from a result. No I/O.

A missing benchmark gives an empty list, and missing values (nan) are omitted.
"""

from __future__ import annotations

import math
from typing import Any, NamedTuple

GUARANTEES = (
    ("local read", "local reads", "local"),
    ("session read", "session reads", "session"),
    ("linearizable read", "linearizable reads", "linearizable"),
    ("eventual write", "eventual writes", "eventual"),
    ("session write", "session writes", "session"),
    ("CRDT increment", "CRDT increments", "crdt"),
    ("strong write", "strong writes", "strong"),
)
"""(single-client case, many-client case, level). Reads, then writes, each weakest first."""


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
    """Return one row per level, from `tradeoffs` or else from `levels`. Empty without both."""
    if "tradeoffs" in found:
        measured = found["tradeoffs"]["rows"]
        return [
            Guarantee(**{field: row[field] for field in Guarantee._fields if field in row})
            for row in measured
        ]
    rows = {row["case"]: row for row in found.get("levels", {}).get("rows", ())}
    listed: list[Guarantee] = []
    for one, many, _ in GUARANTEES:
        alone, together = rows.get(f"one client, {one}"), rows.get(many)
        if alone is None and together is None:
            continue
        listed.append(
            Guarantee(
                one,
                _ms(alone, "p50_us"),
                _ms(alone, "p99_us"),
                _of(together, "ops_per_s"),
                available_percent(found, many),
                stale_p99_ms(found, one.removesuffix(" read")) if "read" in one else math.nan,
            )
        )
    return listed


def available_percent(found: dict[str, Any], call: str) -> float:
    """Return the lowest percentage of successful calls on the minority side, or nan."""
    rows = [
        row["answered_percent"]
        for row in found.get("partition", {}).get("rows", ())
        if row["side"] == "minority" and row["call"].rstrip("s") == call.rstrip("s")
    ]
    return min(rows, default=math.nan)


def stale_p99_ms(found: dict[str, Any], level: str) -> float:
    """Return the worst p99 staleness of reads at this level over all write levels, or nan."""
    rows = [row for row in found.get("staleness", {}).get("rows", ()) if row["read"] == level]
    known = [row["stale_p99_ms"] if row["stale_percent"] else 0.0 for row in rows]
    return max((value for value in known if value == value), default=math.nan)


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


def _of(row: dict[str, Any] | None, figure: str) -> float:
    return math.nan if row is None else float(row[figure])


def _ms(row: dict[str, Any] | None, figure: str) -> float:
    return _of(row, figure) / 1000
