"""The example experiments hold on real processes behind Toxiproxy.

By default one example runs, without the time limits that a busy machine can miss. With
QUORATE_SOAK=1, all of them run as they are shipped.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.chaos.experiment.examples import copy_example, examples
from tests.chaos.experiment.test_user_code import DEPOSITS, WALLETS, write

RUN_S = 300
pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("chaos")]


def run(file: Path, *options: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "quorate", "chaos", "run", str(file), *options]
    command += ["--folder", str(file.parent / "runs")]
    return subprocess.run(command, capture_output=True, text=True, timeout=RUN_S, check=False)


def check_holds(file: Path) -> None:
    done = run(file)
    assert done.returncode == 0, done.stdout + done.stderr
    verdict, report = done.stdout.splitlines()[-2:]
    assert verdict == "verdict: held"
    assert Path(report.removeprefix("report: ")).is_file()


@pytest.mark.heavy(covered_by="test_an_example_holds_in_virtual_time")
def test_the_leader_fails_over(tmp_path: Path) -> None:
    (file,) = copy_example("leader-failover", tmp_path)
    text = re.sub(r".*(resume within|never stop).*\n", "", file.read_text())
    # Without an end, the kill still happens if the first election is slow.
    file.write_text(text.replace(" for 5 s", ""))
    check_holds(file)


def test_a_hook_a_burst_and_the_users_invariant_work_in_real_processes(tmp_path: Path) -> None:
    (tmp_path / "wallets.py").write_text(WALLETS)
    file = write(
        tmp_path,
        DEPOSITS + 'timeout = "30 s"',
        hosts=1,
        duration="1 s",
        on_start="wallets:deposits_a_million",
        timeline=["at 0.5 s send a burst of 50 calls"],
        expect=["wallets:no_deposit_is_lost holds"],
    )
    check_holds(file)
    history = (tmp_path / "runs/latest/history.jsonl").read_text()
    answers = [event for event in map(json.loads, history.splitlines()) if event["type"] == "ok"]
    assert sum("burst" in event["process"] for event in answers) == 50
    assert max(event["value"]["shown"] for event in answers) > 1_000_000


def test_a_check_of_a_variable_that_the_hosts_changed_is_unknown(tmp_path: Path) -> None:
    (tmp_path / "wallets.py").write_text(WALLETS)
    expect = ["wallets:no_overdraft holds", "wallets:no_deposit_is_lost holds"]
    keys = {"hosts": 1, "duration": "0.5 s", "on_start": "wallets:overdraws", "expect": expect}
    done = run(write(tmp_path, DEPOSITS + 'timeout = "30 s"', **keys))
    assert done.returncode == 3, done.stdout + done.stderr
    assert "cannot see `OVERDRAFTS`" in done.stdout
    assert "held    wallets:no_deposit_is_lost" in done.stdout


@pytest.mark.skipif(os.environ.get("QUORATE_SOAK") != "1", reason="needs QUORATE_SOAK=1")
@pytest.mark.parametrize("name", examples())
def test_an_example_holds(name: str, tmp_path: Path) -> None:
    check_holds(copy_example(name, tmp_path)[0])
