"""The contents of a report of result files, and how it handles plots without data."""

from __future__ import annotations

import math
from pathlib import Path

from quorate.bench import results_file
from quorate.bench.__main__ import main
from quorate.bench.plots import data
from quorate.bench.plots.write import PICTURES
from tests.bench.test_report import RELEASED


def test_guarantees_go_from_the_weakest_on_and_miss_what_was_not_asked() -> None:
    rows = data.guarantees({"levels": results_file.read(RELEASED)["results"]["levels"]})
    assert [row.name for row in rows][:3] == ["local read", "session read", "linearizable read"]
    assert rows[-1].name == "strong write"
    assert rows[0].p50_ms < rows[2].p50_ms < rows[-1].p50_ms
    assert all(math.isnan(row.in_minority_percent) for row in rows)
    assert data.guarantees({}) == []


def test_cuts_and_staleness_stand_beside_the_guarantees() -> None:
    answered = [
        {"side": "minority", "call": "strong write", "answered_percent": 3.0},
        {"side": "minority", "call": "strong write", "answered_percent": 0.0},
        {"side": "majority", "call": "strong write", "answered_percent": 99.0},
        {"side": "minority", "call": "local read", "answered_percent": 100.0},
    ]
    stale = [
        {"read": "local", "stale_percent": 20.0, "stale_p99_ms": 9.0},
        {"read": "linearizable", "stale_percent": 0.0, "stale_p99_ms": math.nan},
    ]
    found = {
        "levels": results_file.read(RELEASED)["results"]["levels"],
        "partition": {"rows": answered},
        "staleness": {"rows": stale},
    }
    rows = {row.name: row for row in data.guarantees(found)}
    assert rows["strong write"].in_minority_percent == 0.0
    assert rows["local read"].in_minority_percent == 100.0
    assert rows["local read"].stale_p99_ms == 9.0
    assert rows["linearizable read"].stale_p99_ms == 0.0
    assert math.isnan(rows["strong write"].stale_p99_ms)


def test_a_result_file_of_a_release_gets_every_plot(tmp_path: Path) -> None:
    assert main(["report", str(RELEASED), "--out", str(tmp_path)]) == 0
    assert (tmp_path / "report.html").read_text().count("<figure>") == len(PICTURES)
