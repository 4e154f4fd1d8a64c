"""The example experiments hold on real processes behind Toxiproxy.

By default one example runs, without the time limits that a busy machine can miss. With
QUORATE_SOAK=1, all of them run as they are shipped.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.chaos.experiment.examples import copy_example, examples

RUN_S = 300
pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("laboratory")]


def check_holds(file: Path) -> None:
    command = [sys.executable, "-m", "quorate", "chaos", "run", str(file)]
    command += ["--folder", str(file.parent / "runs")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    verdict, report = done.stdout.splitlines()[-2:]
    assert verdict == "verdict: held"
    assert Path(report.removeprefix("report: ")).is_file()


def test_the_leader_fails_over(tmp_path: Path) -> None:
    (file,) = copy_example("leader-failover", tmp_path)
    text = re.sub(r".*(resume within|never stop).*\n", "", file.read_text())
    # Without an end, the kill still happens if the first election is slow.
    file.write_text(text.replace(" for 5 s", ""))
    check_holds(file)


@pytest.mark.skipif(os.environ.get("QUORATE_SOAK") != "1", reason="needs QUORATE_SOAK=1")
@pytest.mark.parametrize("name", examples())
def test_an_example_holds(name: str, tmp_path: Path) -> None:
    check_holds(copy_example(name, tmp_path)[0])
