"""What the report says of a result, and what result files it takes."""

import copy
import json
import math
from pathlib import Path

import pytest

from quorate.bench import results_file
from quorate.bench.__main__ import main
from quorate.bench.report.blocks import as_text
from quorate.bench.report.compare import PARTS, compare
from quorate.bench.report.document import report
from tests.bench.support import RELEASED, result, writes


def test_a_row_is_the_median_of_the_repetitions_and_its_ratio_to_ours() -> None:
    text = as_text(report(result()))
    ours = next(line for line in text.splitlines() if "quorate" in line and "1024" in line)
    theirs = next(line for line in text.splitlines() if "pysyncobj" in line and "1024" in line)
    assert "25,000" in ours
    assert "40.0" in ours
    assert "5.00" in theirs  # ours is five times as fast
    assert "0.25" in theirs  # in a quarter of the time


def test_unsynced_figures_say_so_and_a_missing_peer_says_why() -> None:
    text = as_text(report(result()))
    assert "pysyncobj (unsynced)" in text
    assert "quorate (unsynced)" not in text
    assert "etcd: skipped: etcd is not on PATH" in text


def test_a_weaker_guarantee_is_marked_beside_its_figures() -> None:
    weaker = copy.deepcopy(result())
    weaker["systems"]["redis"] = {
        "durable": "its own disk",
        "synced": True,
        "marks": {"put": "asynchronous"},
        "configuration": {"version": "7"},
    }
    weaker["results"]["writes"].append(writes("redis", 50_000, 10.0))
    weaker["lost"] = {"redis": "redis a ended; it said: no room"}
    text = as_text(report(weaker))
    assert "redis (asynchronous)" in text
    assert "FAILED: redis a ended; it said: no room" in text


def test_only_what_was_measured_is_reported_and_compared() -> None:
    partial = result()
    text = as_text(report(partial))
    assert "Failover after kill -9, 30 times: p50 700 ms, p99 1600 ms, worst 1600 ms" in text
    assert "not measured" not in text and "Overload" not in text
    del partial["results"]["writes"]
    whole = result()
    whole["results"]["figures"] = {"put_calls": {"value": 900}, "job_entries": {"value": 3}}
    partial["results"]["figures"] = {"job_entries": {"value": 2}}
    for pair in ((partial, whole), (whole, partial)):
        text = as_text(compare(*pair))
        assert "Raft entries" in text and "Python calls" not in text and "writes" not in text


def test_an_interrupted_or_failed_run_says_so() -> None:
    broken = {**result(), "interrupted": True, "failed": {"restart": "ChildFailed: it ended"}}
    text = as_text(report(broken))
    assert "INTERRUPTED" in text
    assert "FAILED restart: ChildFailed: it ended" in text


def test_a_busy_machine_is_named() -> None:
    busy = copy.deepcopy(result())
    busy["machine"]["load_average"] = 3.0
    assert "NOISY" in as_text(report(busy))
    assert "NOISY" not in as_text(report(result()))


def test_a_result_comes_back_from_its_file(tmp_path: Path) -> None:
    path = tmp_path / "results" / "one.json"
    before = result()
    before["results"]["writes"][0]["p99_us"] = float("nan")
    results_file.write(path, before)
    after = results_file.read(path)
    assert '"p99_us": null' in path.read_text()
    assert math.isnan(after["results"]["writes"][0]["p99_us"])
    assert after["results"]["writes"][1] == json.loads(json.dumps(before["results"]["writes"][1]))
    assert "quorate" in as_text(report(after))  # a missing figure is a dash, not a crash
    assert [file.name for file in path.parent.iterdir()] == ["one.json"]


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("not json", "is not a JSON document"),
        ("[]", "has the schema None"),
        ('{"schema": "quorate-bench/0"}', "'quorate-bench/0'"),
    ],
)
def test_a_file_of_another_kind_or_version_is_refused(
    tmp_path: Path, text: str, says: str, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "other.json"
    path.write_text(text)
    with pytest.raises(results_file.WrongResult, match="(?s).*" + says.replace("[", r"\[")):
        results_file.read(path)
    assert main(["compare", str(path), str(path)]) == 2
    assert says in capsys.readouterr().err


def test_a_comparison_gives_ratios_and_names_another_machine() -> None:
    other = copy.deepcopy(result(50_000))
    other["machine"]["cores"] = 8
    text = as_text(compare(result(), other))
    assert "cores differs: 2 and 8" in text
    line = next(line for line in text.splitlines() if "1,024" in line and "quorate" in line)
    assert "2.00" in line


def test_every_question_with_rows_is_compared_and_what_may_be_chance_is_marked() -> None:
    before = results_file.read(RELEASED)
    after = copy.deepcopy(before)
    for row in after["results"]["headline"]:
        row["ops_per_s"] *= 3
        row["ops_per_s_each"] = [each * 3 for each in row["ops_per_s_each"]]
    lines = as_text(compare(before, after)).splitlines()
    heads = [line for line in lines if "  now" in line]
    assert [head.split("  ")[0] for head in heads] == [part.title for part in PARTS]
    tripled = next(line for line in lines if line.startswith("quorate, eventual store write"))
    assert "3.00  " in tripled and "3.00 ~" not in tripled and "1.00" in tripled
    same = next(line for line in lines if line.startswith("quorate, 1, leader"))
    assert "1.00 ~" in same
    del after["results"]["headline"], before["results"]["celery"]
    fewer = as_text(compare(before, after))
    assert "main operations" not in fewer and "Celery tasks  " not in fewer and "writes  " in fewer


def test_the_report_of_a_release_names_the_benchmarks_that_were_removed() -> None:
    text = as_text(report(results_file.read(RELEASED)))
    assert "Main operations" in text
    assert "Not shown, because this release lacks them: agents_calls, agents_delivery" in text
    assert "Not shown" not in as_text(report(result()))


def test_wrong_arguments_end_at_once(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["run", "--seconds", "0"]) == 2
    assert main(["run", "--repetitions", "0"]) == 2
    assert main(["run", "--data", "no such folder"]) == 2
    assert capsys.readouterr().err.count("\n") == 3
