"""The positive control loses something, and command lines of an earlier release go on working."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from quorate.chaos.control.node import Data
from quorate.chaos.sim.engine import main


def test_plain_pysyncobj_loses_acknowledged_writes_under_the_same_faults() -> None:
    seeds = ("--first-seed", "5", "--seeds", "12")
    completed = subprocess.run(
        [sys.executable, "-m", "quorate.chaos.sim.engine", "--unpatched", *seeds],
        env={**os.environ, "PYTHONHASHSEED": "0"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert completed.returncode == 0, completed.stdout + completed.stderr
    assert "acknowledged write" in completed.stdout
    assert "is lost: no host has it" in completed.stdout


def test_the_snapshots_of_the_control_contain_its_data() -> None:
    """Otherwise the control would lose writes through its own mistake."""
    assert Data()._serialize() == {"rows": {}, "values": []}


def test_the_old_command_runs_the_group(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--seed", "1", "--seconds", "2"]) == 0
    assert "seed 1, group: held" in capsys.readouterr().out
    assert main(["--seeds", "3", "--plant", "S13", "--jobs", "1"]) == 0
    assert "cannot read" in capsys.readouterr().out


def test_the_control_restarts_a_killed_host():
    command = [sys.executable, "-m", "quorate.chaos.virtual.control", "--seed", "8"]
    completed = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "writes answered" in completed.stdout, completed.stderr
