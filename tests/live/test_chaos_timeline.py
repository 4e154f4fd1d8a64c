"""A timeline written by hand in a user's pytest test gets a report with its faults."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.chaos.report.support import parse

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("chaos")]
TEST = """
import pytest

from quorate import UsageError


@pytest.mark.chaos(workload="availability", clients=2, folder="runs")
def test_by_hand(cluster, nemesis, history):
    async def timeline():
        for groups in (["x"], ["a", "a"], [["a", "b", "c"]], []):
            with pytest.raises(UsageError):
                await cluster.partition(*groups)
        await cluster.load()
        await cluster.partition("c")
        await cluster.rest(0.5)
        await cluster.heal()
        await cluster.latency("a", "b", ms=20)
        await cluster.cut("c", "a")
        await cluster.pause("c")
        await cluster.heal()
        await cluster.lab.kill("b")
        await cluster.start("b")
        await cluster.unload()

    cluster.run(timeline())
    assert nemesis.faults == []
    assert history.outage("eventual", "write") < 0, "an impossible bound"
"""


def test_pytest_prints_the_path_of_a_report_with_the_faults_of_the_test(tmp_path: Path) -> None:
    (tmp_path / "test_mine.py").write_text(TEST)
    command = [sys.executable, "-m", "pytest", "-q", "--basetemp", str(tmp_path / "temporary")]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=600)
    found = re.search(r"^verdict: broken\nreport: (.+)$", done.stdout, re.MULTILINE)
    assert found and done.returncode == 1, done.stdout + done.stderr
    report = tmp_path / found[1]
    page = parse(report.read_text())
    assert "The test failed." in page.by_id("verdict").text
    run = json.loads(report.with_name("run.json").read_text())
    assert run["notes"][0] == "AssertionError: an impossible bound", done.stdout
    assert run["command"] == "pytest test_mine.py::test_by_hand"
    assert "eventual writes" in page.by_id("headline").text
    rows = [row.all("td") for row in page.by_id("faults").all("tr")[1:]]
    assert [row[1].text for row in rows] == [
        *("isolate c", "add 20 ms between a and b", "cut from c to a", "pause c", "kill b")
    ]
    assert "not ended" not in [row[4].text for row in rows]
