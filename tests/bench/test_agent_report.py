"""The agent figures in the report."""

from __future__ import annotations

from typing import Any

from quorate.bench.cases import agents_calls, agents_state
from quorate.bench.load.closed_loop import Load
from quorate.bench.load.histogram import Histogram
from quorate.bench.report.summary_stats import summary
from tests.bench.support import lines_of

SYSTEMS: dict[str, Any] = {
    "quorate": {"configuration": {"version": "0.1.0"}},
    "casty": {
        "configuration": {"version": "0.30.2 (Rust core), CPython 3.13.0"},
        "lacks": {"moves": "none can be ordered to move"},
    },
    "ray": {"missing": "ray needs Python 3.11 or 3.12, which is not on PATH"},
}


def load(per_s: int, us: float) -> Load:
    return Load(per_s, 0, 1.0, Histogram.of([int(us * 1000)] * 100))


def rows(cases: Any) -> list[dict[str, Any]]:
    return [
        {**agents_calls.row(system, case.name, [load(per_s, us)]), "cpu_us_per_op": 20.0}
        for case in cases
        for system, per_s, us in (("quorate", 80_000, 25.0), ("casty", 40_000, 100.0))
    ]


def names(agents: int = 100_000) -> dict[str, Any]:
    sizes = {
        f"{what}_bytes_{which}{kind}": 2500.0
        for what in ("started", "passive")
        for which in ("host_max", "all")
        for kind in ("", "_anonymous")
    }
    return {
        "system": "quorate",
        "agents": agents,
        "started_s": 50.0,
        "answered_s": 9.0,
        "still_active": 0,
        **sizes,
        "look_up": {"per_s": 600_000.0, "p50_us": 1.0},
    }


def moves(where: str, p99_ms: float) -> dict[str, Any]:
    return {
        "system": "quorate",
        "where": where,
        "state_bytes": 1_000_000,
        "moves": 100,
        "pause_ms": summary([5.0, p99_ms]),
        "call_ms": summary([9.0]),
        "failures": 0,
        "errors": [],
    }


def found(**more: Any) -> dict[str, Any]:
    kill = {
        "system": "quorate",
        "kills": 6,
        "agents": 6_000,
        "back_ms": summary([1500.0, 1900.0]),
        "missing": 0,
        "lost": 0,
        "failures": 12,
        "answers": 9,
    }
    drain = {
        "system": "quorate",
        "drains": 3,
        "agents": 3_000,
        "seconds": summary([2.0]),
        "stayed": 0,
        "failures": 0,
        "lost": 0,
    }
    return {
        "agents_calls": rows(agents_calls.CASES),
        "agents_state": rows(agents_state.CASES),
        "agents_names": [names()],
        "agents_moves": [moves("store", 20.0), moves("memory", 30.0)],
        "agents_failover": {"kills": [{**kill, **more}], "drains": [drain]},
    }


def test_the_report_compares_and_says_what_is_not_comparable() -> None:
    lines = lines_of(found(), SYSTEMS)
    row = next(
        line for line in lines if line.startswith("remote ask, one caller") and "casty" in line
    )
    assert "2.00" in row  # twice the rate
    assert "0.25" in row  # in a quarter of the time
    assert any(
        "1 MB in memory: its caller waits p50 17.5 ms, p99 30.0 ms" in line for line in lines
    )
    assert any("6,000 agents in all: each answers again" in line for line in lines)
    assert "casty, moves: none can be ordered to move" in lines
    assert lines_of({}, SYSTEMS) == []
