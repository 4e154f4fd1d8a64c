"""The pages show the one published run, and only a complete run is published."""

from pathlib import Path
from typing import Any

import pytest

from quorate.bench import measure, results_file
from quorate.bench.report import publish
from tests.tidy.source import ROOT


def test_the_pages_show_the_stored_result() -> None:
    for path, text in publish.pages(publish.read_run(publish.RESULT)).items():
        assert path.read_text(encoding="utf-8") == text, "python -m quorate.bench.report.publish"


def test_new_figures_reach_the_pages() -> None:
    run = publish.read_run(publish.RESULT)
    run["machine"]["load_average"] = 9.0
    run["results"]["figures"]["write_vs_etcd"] = {"value": 0.5, "low": 0.25, "high": 0.75}
    for row in run["results"]["realistic"]["loads"]:
        row["leader"] = row["spread"] = {"ops_per_s": 1000.0, "p50_us": 2000.0, "errors": 0}
    run["repeats"] = {"client_calls": {"commit": "0123abc", "python": "CPython 3.15.1"}}
    rates = {"quorate": 3000.0, "etcd": 1000.0}
    run["results"]["client_calls"] = [
        {"via": "Client", "call": "get", "in_flight": 64, "etcd_via": "aetcd"}
        | {name: {"ops_per_s": rate, "errors": 0} for name, rate in rates.items()}
        | {"ratio": {"value": 3.0, "low": 2.5, "high": 3.5}}
    ]
    pages = publish.pages(run)
    readme, manual = pages[ROOT / "README.md"], pages[ROOT / "docs/reference/benchmarks.md"]
    assert "| Job, from `put` to its result | 1,000/s | 2.00 ms |" in readme
    assert "relative to etcd | 0.50 | 0.25 to 0.75 |" in manual
    assert "| Client: get | 64 | 3,000/s | 1,000/s | aetcd | 3.00 | 2.50 to 3.50 |" in manual
    assert "`client_calls` measured commit `0123abc` on CPython 3.15.1" in " ".join(manual.split())
    assert "busy with other work" in " ".join(manual.split())


@pytest.mark.parametrize(
    ("changes", "results", "lacks"),
    [
        ({"interrupted": True}, {}, "its end"),
        ({"failed": {"celery": "TimeoutError"}}, {}, "celery"),
        ({}, {"overload": {"missing": "a program"}}, "overload"),
        ({}, {"figures": {"put_calls": {"value": float("nan")}}}, "put_calls, write_vs_etcd"),
    ],
)
def test_an_incomplete_run_is_not_published(
    tmp_path: Path, changes: dict[str, Any], results: dict[str, Any], lacks: str
) -> None:
    run = results_file.read(publish.RESULT) | changes
    run["results"] |= results
    results_file.write(tmp_path / "run.json", run)
    with pytest.raises(results_file.WrongResult, match=f"lacks {lacks}"):
        publish.read_run(tmp_path / "run.json")


def test_a_repeated_benchmark_replaces_only_its_own_results() -> None:
    def run(failed: dict[str, str], **results: Any) -> dict[str, Any]:
        about = {"commit": "old", "machine": {"load_average": 0.1, "python": "3.14"}, "systems": {}}
        return about | {"interrupted": False, "failed": failed, "results": results}

    old = run(
        {"celery": "lost", "overload": "lost"}, headline=1, celery=1, figures={"a": 1, "b": 1}
    )
    new = run({}, celery=2, figures={"b": 2})
    expected = run({"overload": "lost"}, headline=1, celery=2, figures={"a": 1, "b": 2})
    later = {"commit": "new", "machine": {"load_average": 3.0, "python": "3.15"}}
    expected["repeats"] = {"celery": {"commit": "new", "python": "3.15"}}
    expected["machine"]["load_average"] = 3.0
    assert measure.repaired(old, new | later) == expected


def test_a_page_without_the_marks_is_an_error() -> None:
    marked = "a\n<!-- PART: begin (x) -->\nold\n<!-- PART: end -->\nb"
    assert publish.placed(marked, "new", "PART") == marked.replace("old", "new")
    with pytest.raises(ValueError, match="no part OTHER"):
        publish.placed(marked, "new", "OTHER")
