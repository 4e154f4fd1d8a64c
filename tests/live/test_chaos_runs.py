"""Workloads under faults, through a real Toxiproxy, on real processes: all of them hold.

Six pairs of a workload and a fault, ten seconds of faults each. A run with too little traffic, or
with a fault that showed no effect, is invalid and fails here like a broken one. So no two of these
clusters run at once.
"""

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from quorate import chaos
from quorate.chaos.live.runner import verdicts
from quorate.chaos.live.runner.options import RunOptions
from quorate.chaos.process.lab_state import running_lab
from quorate.chaos.selftest.mutants.catalogue import live_mutant
from quorate.chaos.selftest.mutants.find import detect
from quorate.chaos.selftest.storm import Storm
from quorate.consistency.check.jsonl import load

PAIRS = [
    ("register", "isolate-leader"),
    ("names", "pause"),
    ("sessions", "halves"),
    ("crdts", "flapping"),
    ("agents", "one-way"),
    ("messages", "kill"),
]
SECONDS = 10.0
RATES = {"register": 8, "sessions": 1, "crdts": 8, "agents": 5}
"""Half the default rates, which `make soak-matrix` uses."""
OPERATIONS_MIN = 500
"""Of a whole run. How many a second they are says how busy the machine is."""
pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("chaos")]


@pytest.mark.parametrize(("workload", "nemesis"), PAIRS)
def test_the_checks_pass_under_faults(
    workload: str, nemesis: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(verdicts, "OPERATIONS_PER_S_MIN", 1.0)
    options = {"seconds": SECONDS, "rate": RATES.get(workload), "seed": 7, "folder": tmp_path}
    result = asyncio.run(chaos.run(workload=workload, nemesis=nemesis, **options))
    assert result.verdict == "held", result.text()
    assert result.operations >= OPERATIONS_MIN
    assert result.faults >= 1
    body = json.loads((tmp_path / "latest" / "run.json").read_text())
    assert body["verdict"] == "held"
    assert body["seed"] == 7
    with (tmp_path / "latest" / "history.jsonl").open() as file:
        assert len(load(file).operations) >= result.operations


def test_injected_bug_an_isolated_leader_serves_stale_reads(tmp_path: Path) -> None:
    name = "deposed-leader-reads"
    _, test = live_mutant(name)
    assert (test.workload, test.nemesis) in PAIRS
    detection = asyncio.run(detect(name, test, seed=1, seconds=SECONDS, folder=str(tmp_path)))
    assert detection.found and "stale-read" in detection.kinds, detection


@pytest.mark.heavy(covered_by="test_every_workload_holds_under_kills")
def test_every_run_of_a_small_storm_ends(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(verdicts, "OPERATIONS_PER_S_MIN", 0.0)
    monkeypatch.chdir(Path(__file__).parents[2])  # where the hosts find the workload
    workload = "tests.live.small_storm:SmallStorm"
    storm = Storm(RunOptions(workload, "kill", seconds=3, calm_s=0.5, folder=tmp_path))
    result = asyncio.run(storm.go())
    assert result.verdict == "held", result.text()
    assert result.verdicts[0].operations == 30
    assert storm.cluster is not None
    assert sum(storm.cluster.lives(host) - 1 for host in "abc") == len(storm.kills) >= 1


@pytest.mark.chaos(hosts=3, nemesis="isolate", seconds=3, workload="crdts")
def test_the_fixtures_of_a_users_test(cluster: Any, nemesis: Any, history: Any) -> None:
    async def scenario() -> None:
        await cluster.load()
        await nemesis.run()
        await cluster.rest(2)
        await cluster.unload()

    cluster.run(scenario())
    assert cluster.hosts == ("a", "b", "c")
    assert [fault["phase"] for fault in nemesis.faults] == ["begin", "end"]
    history.must_hold()


def test_ctrl_c_ends_everything_and_writes_what_was_seen(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "quorate", "chaos", "run", "--workload", "crdts"]
    command += ["--nemesis", "isolate", "--seconds", "60", "--folder", str(tmp_path)]
    run = subprocess.Popen(command, stderr=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    assert run.stderr is not None
    for line in run.stderr:
        if line.strip().startswith("begin"):
            break
    state = running_lab(tmp_path)
    assert state is not None
    run.send_signal(signal.SIGINT)
    said, _ = run.communicate(timeout=300)
    assert run.returncode == 130, said
    assert "interrupted" in said
    body = json.loads((tmp_path / "latest" / "run.json").read_text())
    assert body["verdict"] == "unknown"
    assert body["operations"] > 100
    assert running_lab(tmp_path) is None
    group = subprocess.run(["ps", "-eo", "args"], capture_output=True, text=True, check=True)
    assert str(tmp_path) not in group.stdout, "a process was left running"


@pytest.mark.heavy(covered_by="test_ctrl_c_ends_everything_and_writes_what_was_seen")
def test_an_interrupted_matrix_ends_its_runs_and_writes_their_results(
    tmp_path: Path,
) -> None:
    command = [sys.executable, "-m", "quorate", "chaos", "suite", "--workloads", "crdts,sets"]
    command += ["--nemeses", "isolate", "--seconds", "60", "--jobs", "2"]
    command += ["--folder", str(tmp_path / "runs"), "--page", str(tmp_path / "page.md")]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as suite:
        assert suite.stderr is not None
        begun: set[str] = set()
        for line in suite.stderr:
            name, _, said = line.partition(": ")
            if said.startswith("begin"):
                begun.add(name)
            if len(begun) == 2:
                break
        suite.send_signal(signal.SIGTERM)
        suite.stderr.read()
        assert suite.wait(300) == 130
    bodies = [json.loads(path.read_text()) for path in tmp_path.glob("runs/*/run.json")]
    assert {body["workload"] for body in bodies} == {"crdts", "sets"}
    assert all(body["interrupted"] and body["operations"] > 100 for body in bodies)
    assert "0 of 0 runs held" in (tmp_path / "page.md").read_text()
    group = subprocess.run(["ps", "-eo", "args"], capture_output=True, text=True, check=True)
    assert str(tmp_path) not in group.stdout, "a process was left running"


@contextmanager
def ended(process: subprocess.Popen[str]) -> Iterator[None]:
    """A test that fails waits for nobody."""
    try:
        yield
    except BaseException:
        process.send_signal(signal.SIGINT)
        raise


def test_a_cluster_is_cut_and_healed_by_hand(tmp_path: Path) -> None:
    def quorate(*words: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "quorate", "chaos", *words, "--folder", str(tmp_path)]
        return subprocess.run(command, capture_output=True, text=True, timeout=300)

    nothing = quorate("heal")
    assert nothing.returncode == 2
    assert "no cluster is running" in nothing.stderr
    command = [sys.executable, "-m", "quorate", "chaos", "up", "--folder", str(tmp_path)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as up, ended(up):
        assert up.stderr is not None
        admin = ""
        for line in up.stderr:
            if line.startswith("a: "):
                admin = line.split()[-1]
            if line.startswith("heal it"):
                break
        assert quorate("partition", "a,b / x").returncode == 2
        cut = quorate("partition", "a", "/", "b,c")
        assert cut.returncode == 0, cut.stderr
        asked = [sys.executable, "-m", "quorate", "kv", "put", "x", "1", "--admin", admin]
        refused = subprocess.run([*asked, "--timeout", "3"], capture_output=True, timeout=300)
        assert refused.returncode == 1
        assert "healed: a -> b" in quorate("heal").stderr
        done = subprocess.run([*asked, "--timeout", "60"], capture_output=True, timeout=300)
        assert done.returncode == 0
        os.kill(up.pid, signal.SIGINT)
        assert up.wait(timeout=300) == 0
