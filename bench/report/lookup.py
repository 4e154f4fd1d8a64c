"""Looks up measurements in the results of a run. A missing figure is nan. No I/O."""

import math
from typing import Any, cast

from quorate.bench.report.blocks import Row

OURS = "quorate"
Results = dict[str, Any]
"""The `results` of a run, by benchmark name."""


def at(value: Any, path: str) -> Any:
    """Return the value at a path of keys such as "failover.ms.p99", or None if there is none."""
    for key in path.split("."):
        value = cast("dict[str, Any]", value).get(key) if isinstance(value, dict) else None
    return value


def metric(value: Any, path: str) -> float:
    """Return the number at a path of keys, or nan if there is none."""
    found = at(value, path)
    return math.nan if found is None else float(found)


def matching(rows: list[Row] | None, **fields: object) -> list[Row]:
    """Return the rows whose fields have the given values."""
    return [row for row in rows or () if all(row.get(key) == fields[key] for key in fields)]


def find(rows: list[Row] | None, **fields: object) -> Row:
    """Return the first row whose fields have the given values, or an empty row."""
    found = matching(rows, **fields)
    return found[0] if found else {}


def divided(above: float, below: float) -> float:
    """Return the ratio, or nan if `below` is zero or either figure is missing."""
    return above / below if below > 0 else math.nan
