"""The positive control loses acknowledged writes."""

import os
import subprocess
import sys

import pytest

from quorate.chaos.selftest.controls.live.node import Data

pytestmark = pytest.mark.slow


def test_plain_pysyncobj_loses_acknowledged_writes_under_the_same_faults() -> None:
    seeds = ("--first-seed", "5", "--seeds", "12")
    completed = subprocess.run(
        [sys.executable, "-m", "quorate.chaos.selftest.controls.virtual", *seeds],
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


def test_the_control_restarts_a_killed_host():
    command = [sys.executable, "-m", "quorate.chaos.selftest.controls.virtual", "--seed", "8"]
    completed = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "writes answered" in completed.stdout, completed.stderr
