"""Compares two result files as ratios. No I/O.

Only measurements present in both are compared, and differences between the machines come first. A
ratio is marked if the ranges of the repetitions overlap, because it may then be noise.
"""

from typing import Any, NamedTuple

from quorate.bench.report.blocks import Block, Lines, Table
from quorate.bench.report.columns import number
from quorate.bench.report.figures import TITLES
from quorate.bench.report.lookup import at

SAME = ("cpu", "cores", "kernel", "python", "filesystem", "libraries")
WITHIN = "~"
"""Follows a ratio when the repetitions of the two runs overlap."""


class Figure(NamedTuple):
    """A field of a row ("field.field" if nested) and its display format."""

    field: str
    name: str
    digits: int = 0


class Part(NamedTuple):
    """A table of one benchmark. Rows of two results match if their `keys` are equal."""

    title: str
    path: str
    keys: tuple[str, ...]
    figures: tuple[Figure, ...]


RATE, P50, P99 = (
    Figure("ops_per_s", "per s"),
    Figure("p50_us", "p50 us"),
    Figure("p99_us", "p99 us"),
)
LOAD = (RATE, P50, P99)
COST = Figure("cpu_us_per_op", "CPU us", 1)
PARTS = (
    Part("main operations", "headline", ("system", "case", "in_flight"), (RATE, P50, COST)),
    Part("writes", "writes", ("system", "in_flight", "where"), LOAD),
    Part("LangGraph steps", "langgraph", ("system", "case"), (RATE, P50, COST)),
    Part("Celery tasks", "celery", ("system", "in_flight"), (RATE, P50)),
    Part(
        "agents of a killed host",
        "agents_failover.kills",
        ("system",),
        (Figure("back_ms.median", "recovery ms"), Figure("back_ms.p99", "p99 ms")),
    ),
)


def compare(before: dict[str, Any], after: dict[str, Any]) -> list[Block]:
    """Return the comparison of two results. Each ratio is `after` divided by `before`."""
    differences = [
        f"{key} differs: {before['machine'][key]} and {after['machine'][key]}"
        for key in SAME
        if before["machine"][key] != after["machine"][key]
    ]
    old, new = (result["results"].get("figures", {}) for result in (before, after))
    figures = [
        (title, *_pair(old[key]["value"], new[key]["value"], 2))
        for key, title in TITLES.items()
        if key in old and key in new
    ]
    return [
        Lines(differences),
        *(_compared(part, before["results"], after["results"]) for part in PARTS),
        Table(("figure", "before", "now", "ratio"), figures),
        Lines([f"{WITHIN} the repetitions of both runs overlap"]),
    ]


def _compared(part: Part, before: dict[str, Any], after: dict[str, Any]) -> Table:
    """Return the table for a part, with the rows that both results have."""
    old, new = _rows(part, before), _rows(part, after)
    rows = [
        (_name(key), *(cell for figure in part.figures for cell in _cells(figure, row, new[key])))
        for key, row in old.items()
        if key in new
    ]
    head = [title for figure in part.figures for title in (figure.name, "now", "ratio")]
    return Table([part.title, *head], rows)


def _rows(part: Part, results: dict[str, Any]) -> dict[tuple[Any, ...], dict[str, Any]]:
    rows: list[dict[str, Any]] = at(results, part.path) or []
    return {tuple(row.get(key) for key in part.keys): row for row in rows}


def _name(key: tuple[Any, ...]) -> str:
    return ", ".join(f"{part:,}" if isinstance(part, int) else str(part) for part in key)


def _cells(figure: Figure, old: dict[str, Any], new: dict[str, Any]) -> tuple[str, str, str]:
    before, after, ratio = _pair(at(old, figure.field), at(new, figure.field), figure.digits)
    spreads = old.get(f"{figure.field}_each"), new.get(f"{figure.field}_each")
    return before, after, f"{ratio} {WITHIN if _overlap(*spreads) else ' '}"


def _overlap(old: list[float] | None, new: list[float] | None) -> bool:
    """Return whether the ranges of two sets of repetitions overlap."""
    if not old or not new or len(old) < 2 or len(new) < 2:
        return False
    return min(old) <= max(new) and min(new) <= max(old)


def _pair(old: float | None, new: float | None, digits: int) -> tuple[str, str, str]:
    ratio = f"{new / old:.2f}" if old and new and old == old and new == new else "-"
    return number(old, digits), number(new, digits), ratio
