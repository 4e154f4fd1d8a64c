"""`quorate bench tradeoffs`: its options, what it finds on real hosts, and what it publishes."""

import json
import math
import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from quorate.bench import results_file, tradeoffs
from quorate.bench.__main__ import main
from quorate.bench.cases.tradeoffs import LEVELS, Settings
from quorate.bench.plots import style, tradeoff
from quorate.bench.report import tradeoffs as report
from quorate.bench.report.publish import RESULT as STORED
from tests.bench.support import ENV, running_below
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

WITHOUT_MATPLOTLIB = (
    "import sys; sys.modules['matplotlib'] = None; "
    "from quorate.__main__ import main; sys.exit(main())"
)
SOAK = pytest.mark.skipif(not os.environ.get("QUORATE_SOAK"), reason="set QUORATE_SOAK=1")


def command(folder: Path, *options: str) -> list[str]:
    """A short run without matplotlib, with its data and its output in `folder`."""
    (folder / "data").mkdir()
    return [
        *(sys.executable, "-c", WITHOUT_MATPLOTLIB, "bench", "tradeoffs"),
        *("--data", str(folder / "data"), "--out", str(folder / "out"), *options),
    ]


def assert_nothing_is_left(folder: Path) -> None:
    assert list((folder / "data").iterdir()) == []
    assert running_below(folder / "data") == []


def assert_only_weak_registers_lose_updates(rows: dict[str, Any]) -> None:
    for name in ("strong write", "CRDT increment"):
        assert rows[name]["acknowledged_updates"] > 0
        assert (rows[name]["lost_updates"], rows[name]["conflict_updates"]) == (0, 0)
    for name in ("session write", "eventual write"):
        assert 0 < rows[name]["lost_percent"] <= 50
        assert rows[name]["conflict_updates"] == 2 * rows[name]["lost_updates"]


@pytest.fixture
def stored_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace the measurement with the published result."""

    async def run(**_: Any) -> dict[str, Any]:
        return results_file.read(STORED)

    monkeypatch.setattr(tradeoffs, "run", run)


@pytest.mark.parametrize(
    ("hosts", "delay_ms", "value_bytes"), [(3, 3, 40), pytest.param(5, 20, 10_000, marks=SOAK)]
)
def test_a_run_without_matplotlib_shows_what_each_level_gives_up(
    tmp_path: Path, hosts: int, delay_ms: int, value_bytes: int
) -> None:
    options = f"--hosts {hosts} --delay-ms {delay_ms} --value-bytes {value_bytes} --seconds 0.05"
    options += " --read-percent 50 --keys 10 --contention-percent 80"
    done = subprocess.run(
        command(tmp_path, *options.split(), "--repetitions", "1"),
        env=ENV,
        capture_output=True,
        text=True,
        timeout=900,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert 'pip install ".[plots]"' in done.stderr.splitlines()[0]
    assert [path.name for path in (tmp_path / "out").iterdir()] == ["tradeoffs.json"]
    assert_nothing_is_left(tmp_path)

    result = results_file.read(tmp_path / "out/tradeoffs.json")
    assert str(tmp_path) not in json.dumps(result)
    assert f"--delay-ms {delay_ms} --value-bytes {value_bytes}" in result["command"]
    found = result["results"]["tradeoffs"]
    assert report.table(found).text() in done.stdout
    rows = {row["name"]: row for row in found["rows"]}
    assert list(rows) == [level.name for level in LEVELS]
    for name in ("strong write", "linearizable read"):
        assert rows[name]["in_minority_percent"] == 0
        assert not rows[name]["p50_ms"] < 2 * delay_ms  # a delay is a lower bound at any load
    assert rows["bounded read"]["in_minority_percent"] < 100
    for name in ("eventual write", "CRDT increment", "session write", "local read"):
        assert rows[name]["in_minority_percent"] > 0
        assert rows[name]["in_majority_percent"] > 0
    linearizable = rows["linearizable read"]
    assert not linearizable["stale_p99_ms"] > 0
    assert not linearizable["stale_majority_ms"] > 0
    assert math.isnan(linearizable["stale_minority_ms"])
    assert rows["local read"]["stale_minority_ms"] > 0
    assert_only_weak_registers_lose_updates(rows)

    assert "Your mix: 50% reads, 10 keys, 80% of the calls on one hot key" in done.stdout
    assert all(row["acknowledged_updates"] and not row["errors"] for row in found["mixes"])
    lossless = [row["name"] for row in found["mixes"] if row["lost_percent"] == 0]
    assert lossless == ["strong write, linearizable read", "CRDT write, local read"]


@pytest.mark.heavy(covered_by="test_ctrl_c_keeps_what_was_measured_and_stops_every_process")
def test_ctrl_c_stops_the_hosts_and_removes_their_data(tmp_path: Path) -> None:
    with subprocess.Popen(
        command(tmp_path, "--seconds", "0.05", "--repetitions", "20"),
        env=ENV,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stderr is not None
        assert any(line.startswith("latency") for line in process.stderr)
        assert len(running_below(tmp_path / "data")) > 3
        process.send_signal(signal.SIGINT)
        out, errors = process.communicate(timeout=600)
    assert (process.returncode, out) == (130, "")
    assert "interrupted" in errors
    assert "Traceback" not in errors
    assert_nothing_is_left(tmp_path)


@pytest.mark.parametrize(
    "options",
    [
        *("--delay-ms -1", "--delay-ms nan", "--delay-ms 5ms", "--delay-ms 101"),
        *("--value-bytes 0", "--value-bytes 2000000", "--hosts 1", "--hosts 3.5"),
        *("--seconds 0", "--seconds inf", "--repetitions 0", "--bound-ms 0"),
        *("--read-percent 101", "--keys 0", "--contention-percent -1"),
    ],
)
def test_a_bad_number_is_named_with_its_range(
    options: str, capsys: pytest.CaptureFixture[str]
) -> None:
    flag, value = options.split()
    with pytest.raises(SystemExit) as raised:
        main(["tradeoffs", flag, value])
    assert raised.value.code == 2
    assert re.search(f"{flag}: expected a .*from .* to .*, not '{value}'", capsys.readouterr().err)


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ("--out file", "--out file is not a writable folder"),
        ("--data absent", "--data absent is not a folder"),
        ("--keys 50000 --value-bytes 1000", "lower --keys or --value-bytes"),
        ("--seconds 30 --repetitions 20", "lower --seconds or --repetitions"),
    ],
)
def test_a_run_that_could_not_finish_does_not_start(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    options: str,
    problem: str,
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("file").touch()
    assert main(["tradeoffs", *options.split()]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert problem in line
    assert os.listdir() == ["file"]


@pytest.mark.usefixtures("stored_run")
def test_json_is_all_that_is_printed_and_the_picture_is_written(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["tradeoffs", "--json", "--out", str(tmp_path)]) == 0
    assert json.loads(capsys.readouterr().out) == json.loads(STORED.read_text())
    assert (tmp_path / "tradeoffs.png").read_bytes().startswith(b"\x89PNG")
    assert sorted(os.listdir(tmp_path)) == ["tradeoffs.json", "tradeoffs.png", "tradeoffs.svg"]


def test_the_picture_in_the_manual_shows_the_stored_result() -> None:
    def texts(svg: str) -> list[str]:  # the rest of an SVG depends on the version of matplotlib
        return re.findall(r">([^<>]+)</text>", svg)

    found = results_file.read(STORED)["results"]
    figure = style.drawn(tradeoff.picture, found)
    assert figure is not None
    shown = texts((ROOT / "docs/images/tradeoffs.svg").read_text(encoding="utf-8"))
    assert shown == texts(style.as_svg(figure, "")), "python -m quorate.bench.report.publish"
    for name, p50, p99, *cells in report.table(found["tradeoffs"]).rows:
        assert {name, f"{p50} ({p99})", *cells} <= set(shown)


def test_the_stored_result_supports_what_the_manual_says_about_it() -> None:
    result = results_file.read(STORED)
    found = result["results"]["tradeoffs"]
    rows = {row["name"]: row for row in found["rows"]}
    assert [name for name, row in rows.items() if row["errors"]] == []
    assert [name for name, row in rows.items() if row["in_minority_percent"] < 50] == [
        *("strong write", "linearizable read", "bounded read")
    ]
    for row in rows.values():
        if row["in_minority_percent"] >= 50:
            assert min(row["stale_majority_ms"], row["stale_minority_ms"]) > (
                found["partition_s"] * 1000 / 2
            )
    assert rows["linearizable read"]["stale_p99_ms"] == 0
    assert_only_weak_registers_lose_updates(rows)
    assert 0 < rows["bounded read"]["in_majority_percent"] < 100
    assert rows["bounded read"]["stale_majority_ms"] > found["bound_ms"]


def test_the_page_of_a_report_shows_lost_updates(tmp_path: Path) -> None:
    assert main(["report", str(STORED), "--out", str(tmp_path)]) == 0
    page = (tmp_path / "report.html").read_text(encoding="utf-8")
    assert "<th>Lost</th><th>In conflict</th>" in page
    assert "<td>50%</td><td>100%</td>" in page


def test_the_manual_lists_every_option_with_its_default() -> None:
    page = (ROOT / "docs/guide/consistency-levels.md").read_text(encoding="utf-8")
    for option in tradeoffs.OPTIONS:
        assert f"| `{option.flag}` | {getattr(Settings(), option.name):g} |" in page


def test_rounding_hides_neither_a_failure_nor_a_success() -> None:
    shares = [report.share(percent) for percent in (0, 0.2, 50, 99.9, 100)]
    assert shares == ["0%", "1%", "50%", "99%", "100%"]
    times = [report.staleness(ms) for ms in (0, 0.0042, 0.25, 12.3, 999.7, math.nan)]
    assert times == ["0", "4.2 us", "0.25 ms", "12 ms", "1.0 s", "fails"]
