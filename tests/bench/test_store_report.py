"""The store figures in the report."""

from __future__ import annotations

from typing import Any

from quorate.bench.cases.levels import ALONE, CASES, row
from quorate.bench.load.closed_loop import Load
from quorate.bench.load.histogram import Histogram
from quorate.bench.report.summary_stats import summary
from tests.bench.support import lines_of


def load(per_s: int) -> Load:
    return Load(per_s, 0, 1.0, Histogram.of([20_000] * 100))


def found() -> dict[str, Any]:
    rows = [
        {**row("quorate", case.name, [load(260_000)]), "cpu_us_per_op": 5.8, "behind_s": 0.1}
        for case in CASES
    ]
    rows += [
        {**row("py-lmdb", alone.name, [load(900_000)]), "beside": alone.beside} for alone in ALONE
    ]
    return {
        "levels": {"generator_ns": 300.0, "rows": rows},
        "lag": {
            "per_s": 20_000,
            "acknowledged_per_s": 19_990.0,
            "lag_p50_ms": 9.0,
            "lag_p99_ms": 31.0,
            "write_p50_ms": 4.0,
            "write_p99_ms": 9.0,
        },
        "repair": {"keys": 1_000_000, "differing": 1_000, "took_s": 0.4, "bytes_sent": 505_000},
        "heal": {"heals": 5, "cut_s": 7.0, "writes": 3000, "s": summary([0.2, 0.3, 2.5])},
    }


def test_py_lmdb_stands_below_the_case_it_is_compared_with() -> None:
    lines = lines_of(found())
    at = next(n for n, line in enumerate(lines) if line.startswith("eventual writes"))
    assert lines[at + 1].startswith("    py-lmdb alone: commit of 341 puts")
    assert any("p99 31.0 ms from the call" in line for line in lines)
    assert any("0.40 s, 505 kB sent" in line for line in lines)
    assert any("worst 2.50 s" in line for line in lines)


def test_every_comparison_names_one_of_our_cases() -> None:
    assert {alone.beside for alone in ALONE} <= {case.name for case in CASES}


def test_the_report_omits_benchmarks_that_did_not_run() -> None:
    assert lines_of({}) == []
