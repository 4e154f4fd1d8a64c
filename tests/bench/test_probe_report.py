"""The report on single calls, and a benchmark whose tool is missing."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import psutil
import pytest

from quorate.bench.cases import (
    disk_and_network,
    network_latency,
    open_loop_latency,
    partition,
    staleness,
)
from quorate.bench.cases.disk_and_network import Bytes
from quorate.bench.cases.levels import CASES
from quorate.bench.cases.single_calls import CALLS
from quorate.bench.load.closed_loop import Load
from quorate.bench.load.histogram import Histogram
from quorate.bench.load.sampled_calls import Trial
from quorate.bench.load.staleness import Read, WriteTimes, ages
from quorate.bench.plan import QUICK
from quorate.bench.runner import run
from quorate.bench.systems.base import Missing
from quorate.bench.systems.delays import DelayedLinks
from quorate.bench.workers import usage
from tests.bench.support import lines_of

pytestmark = pytest.mark.processes

MS = 1_000_000


def load(per_s: int, ms: float) -> Load:
    return Load(per_s, 0, 1.0, Histogram.of([int(ms * MS)] * 100))


def line_of(lines: list[str], begin: str) -> list[str]:
    """The remaining words of the line with this prefix."""
    return next(line for line in lines if line.startswith(begin)).removeprefix(begin).split()


def test_delays_stand_side_by_side() -> None:
    one, many = network_latency.Case("strong writes", "leader"), network_latency.CASES[-1]
    loads = {
        (0, one): [load(1000, 1.0)],
        (20, one): [load(24, 41.0), load(24, 43.0)],
        (0, many): [load(50_000, 9.0)],
        (20, many): [load(30_000, 19.0)],
    }
    found = {"rows": network_latency.rows(loads, {(0, many): [0.1], (20, many): [0.3]})}
    lines = lines_of({"delays": found})
    assert line_of(lines, "p50 ms, by one-way delay in ms") == ["0", "20"]
    assert line_of(lines, "strong writes, leader") == ["1.00", "41.0"]
    assert line_of(lines, "eventual writes, 1,024 in flight over all hosts") == ["50,000", "30,000"]
    assert line_of(lines, "    catch-up after the load, s") == ["0.10", "0.30"]


def test_an_error_of_a_delayed_call_is_reported() -> None:
    broken = Load(0, 3, 1.0, Histogram(), "NoQuorum: none")
    rows = network_latency.rows({(80, network_latency.CASES[0]): [broken]}, {})
    assert "strong writes, leader, 80 ms: NoQuorum: none" in lines_of({"delays": {"rows": rows}})


def test_without_a_toxiproxy_the_run_goes_on_and_says_how_to_get_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TOXIPROXY_SERVER", str(tmp_path / "none"))
    with pytest.raises(Missing, match="install-toxiproxy"):
        DelayedLinks.check()
    said: list[str] = []
    plan = QUICK.changed(seconds=0.01, repetitions=None)
    result = asyncio.run(
        run(
            plan=plan, questions=["delays"], systems=[], data=tmp_path, command="", echo=said.append
        )
    )
    assert result["failed"] == {}
    assert "install-toxiproxy" in said[0]
    assert any("install-toxiproxy" in line for line in lines_of(result["results"]))


def test_a_cut_tells_the_shares_and_the_errors_of_each_side() -> None:
    key = "leader", "minority", "strong write"
    ends = [("", 2 * MS), ("OutcomeUnknown", 2000 * MS), ("NoQuorum", 3 * MS), ("NoQuorum", 4 * MS)]
    rows = partition.rows({key: [Trial.of(ends)]})
    assert rows[0]["answered_percent"] == 25
    found = {"cuts": 1, "cut_s": 7.0, "deadline_s": 2.0, "bound_ms": 500, "rows": rows}
    lines = lines_of({"partition": found})
    row_text = " ".join(line_of(lines, "leader isolated, minority: strong write"))
    assert row_text.startswith("4 25.0 % 2.00")
    assert row_text.endswith("NoQuorum 2 (3.01/4.00 ms), OutcomeUnknown 1 (2,000/2,000 ms)")


def test_ages_are_reported_in_milliseconds_and_versions() -> None:
    written = [WriteTimes(n * 10 * MS, n * 10 * MS + 2 * MS) for n in range(10)]
    seen = staleness.StalenessResult(
        ages(written, [Read(35 * MS, 36 * MS, 2), Read(35 * MS, 36 * MS, 4)]),
        {"StaleReplica": 2},
        199.6,
    )
    row = staleness.row(staleness.Case("eventual", "bounded"), [seen, seen])
    assert (row["reads"], row["stale_percent"], row["versions_max"]) == (4, 50, 2)
    assert row["refused"] == {"StaleReplica": 4}
    lines = lines_of({"staleness": {"bound_ms": 100, "rows": [row]}})
    words = line_of(lines, "eventual writes, bounded reads")
    assert words[:2] == ["200", "4"]
    assert words[-2:] == ["StaleReplica", "4"]


def test_a_pace_tells_what_was_missed() -> None:
    stretch = {"load": load(450, 3.0), "missed": 50, "late": 2}
    row = open_loop_latency.row("strong writes", 50, 1000.0, [stretch, stretch])
    assert (row["wanted_per_s"], row["ops_per_s"], row["missed"], row["late"]) == (500, 450, 100, 4)
    lines = lines_of({"paced": {"rows": [row]}})
    words = line_of(lines, "strong writes, 50 % of closed-loop rate")
    assert words == ["500", "450", "3.00", "3.00", "3.00", "3.00", "100", "4"]


def test_every_paced_call_has_a_row_in_levels() -> None:
    assert {call.name for call in CALLS} <= {case.name for case in CASES}
    assert {case.in_flight for case in CASES if case.level == "strong"} == {1, 8, 64, 1024}


def test_bytes_are_divided_by_the_operations_and_the_median_is_reported() -> None:
    each = disk_and_network.per(Bytes(0, 4096, 10), Bytes(1000, 8192, 510), 10)
    assert each == Bytes(100, 409.6, 50)
    found = disk_and_network.result(
        {("strong writes", 1): [each, each, Bytes(900, 900, 900)]}, [Bytes(0, 0, 7)], 10
    )
    lines = lines_of({"bytes": found})
    assert line_of(lines, "strong writes, 1 in flight") == ["100", "410", "50"]
    assert line_of(lines, "idle, per second") == ["0", "0", "7"]


def test_bytes_written_by_a_process_and_to_a_folder_are_counted(tmp_path: Path) -> None:
    assert usage.folder_bytes(tmp_path) == 0
    with (tmp_path / "file").open("wb") as file:
        file.write(os.urandom(100_000))
        file.flush()
        os.fsync(file.fileno())
    assert 100_000 <= usage.folder_bytes(tmp_path) < 200_000
    written = usage.written_bytes(os.getpid())
    assert written != written or written >= 0
    with pytest.raises(psutil.NoSuchProcess):
        usage.written_bytes(1 << 30)


def test_the_report_omits_benchmarks_that_did_not_run() -> None:
    assert lines_of({}) == []
