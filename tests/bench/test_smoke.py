"""One tiny benchmark on a real group: it produces a result and leaves nothing running."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.bench import results_file
from quorate.bench.cases import client_calls
from quorate.bench.cases.headline import OURS, ROUNDS
from quorate.chaos.process.child import Child
from quorate.chaos.process.errors import ChildFailed
from tests.bench.support import ENV, bench, running_below

pytestmark = pytest.mark.processes


def test_a_tiny_run_answers_and_leaves_nothing(tmp_path: Path) -> None:
    data, out = tmp_path / "data", tmp_path / "result.json"
    data.mkdir()
    done = subprocess.run(
        bench("--only", "writes", "--data", str(data), "--json", str(out)),
        env=ENV,
        capture_output=True,
        text=True,
        timeout=600,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    rows = results_file.read(out)["results"]["writes"]
    assert [(row["in_flight"], row["where"]) for row in rows] == [
        (1, "leader"),
        (1, "elsewhere"),
        (1024, "leader"),
        (1024, "spread"),
    ]
    assert all(row["ops_per_s"] > 0 and row["errors"] == 0 for row in rows), rows
    assert "Writes of 100 bytes" in done.stdout
    assert list(data.iterdir()) == []
    assert running_below(data) == []


@pytest.mark.skipif(os.environ.get("QUORATE_SOAK") != "1", reason="slow: set QUORATE_SOAK=1")
def test_a_tiny_run_of_the_main_operations_leaves_nothing(tmp_path: Path) -> None:
    data, out = tmp_path / "data", tmp_path / "result.json"
    data.mkdir()
    only = ["--only", "headline"]
    done = subprocess.run(
        bench(*only, "--seconds", "0.05", "--data", str(data), "--json", str(out)),
        env=ENV,
        capture_output=True,
        text=True,
        timeout=600,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    results = results_file.read(out)["results"]
    assert len(results["headline"]) == sum(
        case.system == OURS for cases in ROUNDS for case in cases
    )
    assert results["figures"]["job_vs_write"]["value"] > 1
    assert results["figures"]["job_entries"]["value"] >= 1
    assert list(data.iterdir()) == []
    assert running_below(data) == []


@pytest.mark.heavy(covered_by="test_a_tiny_run_answers_and_leaves_nothing")
def test_a_tiny_run_makes_every_call_from_another_process(tmp_path: Path) -> None:
    data, out = tmp_path / "data", tmp_path / "result.json"
    data.mkdir()
    only = ["--only", "client_calls", "--systems", "quorate-client", "--systems", "bare"]
    only += ["--seconds", "0.01"]
    done = subprocess.run(
        bench(*only, "--data", str(data), "--json", str(out)),
        env=ENV,
        capture_output=True,
        text=True,
        timeout=600,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    rows = results_file.read(out)["results"]["client_calls"]
    assert len(rows) == len(client_calls.ROWS)
    loads = [row[side] for row in rows for side in ("quorate", "bare")]
    assert all(load["ops_per_s"] > 0 and load["errors"] == 0 for load in loads), loads
    assert "Calls from another process" in done.stdout
    assert running_below(data) == []


def test_ctrl_c_keeps_what_was_measured_and_stops_every_process(tmp_path: Path) -> None:
    data, out = tmp_path / "data", tmp_path / "result.json"
    data.mkdir()
    with subprocess.Popen(
        bench("--only", "writes", "--only", "failover", "--data", str(data), "--json", str(out)),
        env=ENV,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stderr is not None
        assert "about 1 minutes" in process.stderr.readline()
        assert "quorate" in process.stderr.readline()  # the first load is done
        process.send_signal(signal.SIGINT)
        text, _ = process.communicate(timeout=600)
    assert process.returncode == 130
    assert "INTERRUPTED" in text
    kept = json.loads(out.read_text())
    assert kept["interrupted"] is True
    assert kept["results"]["writes"][0]["ops_per_s"] > 0
    assert list(data.iterdir()) == []
    assert running_below(data) == []


def test_a_process_that_does_not_start_is_quoted(tmp_path: Path) -> None:
    command = [sys.executable, "-c", "raise SystemExit('the port is taken')"]
    with pytest.raises(ChildFailed, match="the port is taken"):
        asyncio.run(Child.start("a", command, log=tmp_path / "stderr"))


@pytest.mark.runner(run=asyncio.run)
async def test_an_order_that_is_not_answered_ends_by_its_deadline(tmp_path: Path) -> None:
    silent = 'import sys; print(\'{"k": "ready"}\', flush=True); sys.stdin.read()'

    child = await Child.start("a", [sys.executable, "-c", silent], log=tmp_path / "stderr")
    try:
        with pytest.raises(ChildFailed, match="did not answer 'load'"):
            await child.call("load", timeout_s=0.05)
    finally:
        await child.kill()
    assert not child.alive
