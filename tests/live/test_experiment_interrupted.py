"""Ctrl-C during a live experiment leaves no process behind, not even a paused one."""

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.chaos.process.lab_state import running_lab

EXPERIMENT = """
hosts = 3
duration = "10 min"
timeline = ["at 1 s isolate a", "at 1 s restart c", "at 1 s pause b"]
expect = ["no acknowledged write is lost"]

[[operations]]
insert = "eventual"
"""
pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("chaos")]


def test_ctrl_c_stops_every_process_and_keeps_the_results(tmp_path: Path) -> None:
    file = tmp_path / "long.toml"
    file.write_text(EXPERIMENT)
    command = [sys.executable, "-m", "quorate", "chaos", "run", str(file)]
    command += ["--folder", str(tmp_path)]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as run:
        assert run.stderr is not None
        try:
            assert any(line.startswith("begin pause b") for line in run.stderr)
            listed = ["ps", "-eo", "pid=,ppid="]
            rows = [row.split() for row in subprocess.check_output(listed, text=True).splitlines()]
            children = {pid for pid, parent in rows if parent == str(run.pid)}
        finally:
            run.send_signal(signal.SIGINT)
        said, _ = run.communicate(timeout=300)
    assert run.returncode == 130, said
    assert json.loads((tmp_path / "latest" / "run.json").read_text())["interrupted"]
    assert running_lab(tmp_path) is None
    assert len(children) >= 3
    left = subprocess.check_output(["ps", "-ewwo", "pid=,args="], text=True)
    assert not children & {row.split()[0] for row in left.splitlines()}
    assert str(tmp_path) not in left
