"""The cost targets, and the pages that are generated from the current result files."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest

from quorate.bench import results_file
from quorate.bench.questions.headline import OURS, PEERS
from quorate.bench.report import publish
from quorate.bench.report.targets import COST_TARGETS, verdicts
from tests.bench import test_overload
from tests.tidy.source import ROOT

JOBS = "Jobs per second, 192 callers, relative to Redis streams"


def results() -> dict[str, Any]:
    """Every load of quorate has 1,000/s and 1 ms, and every load of a peer has twice that."""
    loads = [
        {"system": system, "case": case.name, "in_flight": callers, "errors": 0}
        | {"ops_per_s": value, "p50_us": value, "cpu_us_per_op": 50.0}
        for system, cases in {"quorate": OURS, **PEERS}.items()
        for value in [1000.0 if system == "quorate" else 2000.0]
        for case in cases
        for callers in case.callers
    ]
    counts = {"clients": 500, "runs": 10_000, "leader": 64, "workers": 27}
    return {
        "headline": loads,
        "waiting": {name: {"count": count, "value": 4.0} for name, count in counts.items()},
        "failover": {"kills": 30, "ms": {"median": 111.0, "max": 222.0}},
        "agents_failover": {
            "kills": [{"system": "quorate", "kills": 4, "agents": 4000, "back_ms": {"p99": 2340}}]
        },
        "langgraph": [
            {"system": f"langgraph-{name}", "case": case, "cpu_us_per_op": 900.0}
            | {"ops_per_s": rate, "ops_per_s_each": [rate]}
            for name, rate in {"client": 600.0, "postgres": 400.0, "sqlite": 800.0}.items()
            for case in ("one thread", "32 threads")
        ],
        "celery": [
            {"system": name, "in_flight": 192, "ops_per_s": rate, "p50_us": 5e3, "errors": 0}
            for name, rate in {"celery": 500.0, "celery-quorate": 750.0}.items()
        ],
        "scaling": [{"operation": "ask", "hosts": 3, "leader_cpu_us": 12.0}],
        **test_overload.results(),
        **results_file.read(ROOT / "bench/results/tradeoffs.json")["results"],
    }


def store(folder: Path, name: str, **changes: Any) -> None:
    machine = {
        "cores": 2,
        "cpu": "Example",
        "python": "CPython 3.11.7",
        "filesystem": "ext4",
        "load_average": 0.0,
        "disk": {"fdatasync_4k_p50_us": 100.0},
        "libraries": {"quorate-native": "1.0.0" if name == "native" else None},
    }
    run = {
        "schema": results_file.SCHEMA,
        "failed": {},
        "interrupted": False,
        "machine": machine,
        "command": "python -m quorate.bench run --only headline --json /somewhere/else.json",
        "plan": {"repetitions": 3, "seconds": 1.5},
        "systems": {"redis": {"configuration": {"version": "8.0.0"}}},
        "results": results(),
    }
    results_file.write(folder / f"{name}.json", run | changes)


def test_the_benchmarks_measure_every_cost_target() -> None:
    found = {one.name: one for one in verdicts(results(), COST_TARGETS)}
    assert list(found) == [target.name for target in COST_TARGETS]
    assert (found[JOBS].measured, found[JOBS].verdict) == (0.5, "missed")
    assert found["One caller's write on the leader, p50, relative to etcd"].verdict == "reached"
    assert found["Raft commands per job, idle workers on 27 hosts"].verdict == "missed"


def test_a_load_with_errors_or_a_smaller_size_has_no_verdict() -> None:
    found = results()
    for row in found["headline"]:
        row["errors"] = int(row["system"] == "redis")
    found["waiting"]["clients"]["count"] = 499
    names = [one.name for one in verdicts(found, COST_TARGETS)]
    assert [name for name in names if "Redis" in name or "clients" in name] == []
    assert len(names) == len(COST_TARGETS) - 3


def test_the_pages_show_the_stored_results() -> None:
    for path, text in publish.pages(ROOT, publish.read_runs(ROOT / "bench/results")).items():
        assert path.read_text(encoding="utf-8") == text, "python -m quorate.bench.report.publish"


def test_new_results_reach_every_page(tmp_path: Path) -> None:
    for name in publish.BENCHMARKS:
        store(tmp_path, name)
    pages = publish.pages(ROOT, publish.read_runs(tmp_path))
    readme, manual = pages[ROOT / "README.md"], pages[ROOT / "docs/benchmarks.md"]
    assert "| Job, from `put` to its result | 1,000/s | 1.00 ms |" in readme
    assert f"| {JOBS} | at least 1 times | 0.50 times, missed |" in manual
    assert "Redis 8.0.0" in manual
    assert "| quorate, as a client of three hosts | 600 | 600 | 0 | 900 |" in manual
    assert "| quorate, as a client of three hosts, 32 threads | 1.50 | 0.75, missed |" in manual
    assert "| quorate, three hosts | 192 | 750/s | 5.00 ms | 1.50 |" in manual
    assert "```sh\nquorate bench run --only headline\n```" in manual
    assert "| kv.put, 2 times | 200 | 380 | 90 | 4,000 | 1,000 | 90 |" in manual
    assert "(images/overload.svg)" in manual
    assert "| ask: leader | 12.0 |" in pages[ROOT / "docs/scaling.md"]
    performance = readme.partition("## Performance")[2].partition("\n## ")[0]
    figures = re.findall(r" \d[\d.,]*(?:/s| s\b| ms)", performance)
    assert len(figures) == 15
    assert [figure for figure in figures if figure not in manual] == []


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({"interrupted": True}, "not a complete run"),
        ({"failed": {"waiting": "TimeoutError"}}, "not a complete run"),
        ({"results": {"headline": []}}, "not a complete run of headline and waiting"),
        ({"results": {"headline": [], "waiting": {"missing": "a program"}}}, "not a complete run"),
    ],
)
def test_an_unsuitable_run_is_not_published(
    tmp_path: Path, changes: dict[str, Any], problem: str
) -> None:
    store(tmp_path, "default", **changes)
    with pytest.raises(results_file.WrongResult, match=problem):
        publish.read_runs(tmp_path)
