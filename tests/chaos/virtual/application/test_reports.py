"""What a test in virtual time is told: that it is invalid, or how to replay its failure."""

import asyncio
import os
import re
import subprocess

import pytest

import quorate
from quorate.chaos.application.plugin import fault_names
from quorate.chaos.application.timeline import SHOWN_LINES_MAX, Timeline
from quorate.chaos.virtual.shrink import fewest
from tests.chaos.virtual.application.running import PROCESS_S, environment, run_pytest

pytestmark = pytest.mark.slow

FORGETFUL = """
import contextlib, pytest, quorate

class Cart(quorate.Agent):
    consistency = "eventual"

    async def add(self, sku):
        count = await self.state.get(sku, default=0) + 1
        await self.state.put(sku, count)
        return count

class TestCart:
    @pytest.mark.quorate(hosts=3, agents=[Cart], virtual=True, nemesis="kills,cuts", seeds=40)
    async def test_it(self, quorate_cluster):
        cart = await quorate_cluster.hosts["a"].agents.start(Cart, "cart:1")
        with contextlib.suppress(quorate.QuorateError):
            for count in range(1, 30):
                assert await cart.add("apple") == count
"""
FAILING_SEED = 11
"""Traffic changes with the code, so the later seeds of `FORGETFUL` are tried too."""
IDLE = """
import asyncio, pytest

@pytest.mark.quorate(hosts=3, virtual=True, nemesis="kills")
async def test_calls_only_after_calm(quorate_cluster):
    await asyncio.sleep(3)
    await quorate_cluster.calm()
    await quorate_cluster.hosts["a"].kv.put("k", 1)

@pytest.mark.quorate(hosts=1, virtual=True, nemesis="kills,cuts")
async def test_one_host(quorate_cluster):
    await quorate_cluster.hosts["a"].kv.put("k", 1)

@pytest.mark.quorate(hosts=3, virtual=True, nemesis="cuts", seeds=2)
async def test_met_in_another_seed(quorate_cluster):
    if quorate_cluster.seed == 1:
        await quorate_cluster.hosts["a"].kv.put("k", 1)

@pytest.mark.quorate(hosts=3, virtual=True, nemesis="cuts")
def test_run_after_calm(quorate_cluster):
    kv = quorate_cluster.hosts["a"].kv
    quorate_cluster.run(put(kv))
    quorate_cluster.run(quorate_cluster.calm())
    quorate_cluster.run(put(kv))
    quorate_cluster.run(put(kv), faults=False)

async def put(kv):
    await kv.put("k", 1)
"""


class Counter(quorate.Agent):
    consistency = "strong"

    async def add(self):
        count = await self.state.get("count", default=0) + 1
        await self.state.put("count", count)
        return count


def test_a_failure_shows_the_calls_among_few_faults_and_a_command_that_replays_it(tmp_path):
    (tmp_path / "test cart.py").write_text(FORGETFUL)
    passing = (f"--deselect=test cart.py::TestCart::test_it[seed{n}]" for n in range(FAILING_SEED))
    options = ("-x", f"--quorate-shrink={PROCESS_S}", *passing)
    said = run_pytest(tmp_path, "test cart.py", *options).stdout
    assert re.search(r"Shrunk from [2-9] to 1 faults", said), said
    assert re.search(r"\d a?\s+a  cart:1.add\('apple'\) -> \d.*\[test cart.py:18\]", said), said
    assert re.search(r"[bc]  cart:1: state.put\('apple', \d+\) -> ok  \[test cart.py:9\]", said)
    assert re.search(r"nemesis: kill [bc] after it acknowledged a write", said)

    (command,) = re.findall(r"^replay: (.*)", said, re.MULTILINE)
    again = subprocess.run(
        command,
        shell=True,
        cwd=tmp_path,
        env=environment(),
        capture_output=True,
        text=True,
        timeout=PROCESS_S,
        check=False,
    )
    assert again.returncode == 1
    timelines = [
        one.split("Calls and faults")[1].split("replay:")[0] for one in (said, again.stdout)
    ]
    assert timelines[0] == timelines[1]


@pytest.mark.parametrize(
    "how", [(), ("-p", "xdist.plugin", "-n", "2")] if os.environ.get("QUORATE_SOAK") else [()]
)
def test_a_test_that_no_fault_meets_in_any_seed_is_invalid(tmp_path, how):
    (tmp_path / "test_idle.py").write_text(IDLE)
    said = run_pytest(tmp_path, *how).stdout
    failed = re.findall(r"^FAILED \S+::(\S+) - Failed: invalid test", said, re.MULTILINE)
    assert sorted(failed) == ["test_calls_only_after_calm", "test_one_host"], said
    assert "2 failed, 3 passed" in said
    assert "Make calls before `calm()`" in said
    assert "Add hosts=3" in said
    assert re.findall(r"no fault was injected in run (\d)", said) == ["3"]


@pytest.mark.quorate(hosts=3, virtual=True, nemesis="kills,cuts")
def test_every_run_gets_faults_unless_it_declines_them(quorate_cluster):
    async def put():
        await quorate_cluster.hosts["a"].kv.put("k", 1, timeout=20)

    def faults_in(scenario, **how):
        before = len(quorate_cluster.faults.struck)
        quorate_cluster.run(scenario, **how)
        return len(quorate_cluster.faults.struck) - before

    assert faults_in(put(), faults=False) == 0
    assert faults_in(put()) > 0
    assert faults_in(put()) > 0
    assert faults_in(asyncio.sleep(8)) > 0
    quorate_cluster.run(quorate_cluster.calm())
    assert faults_in(put(), faults=True) > 0
    assert quorate_cluster.without_faults == []


@pytest.mark.parametrize(
    "nemesis",
    [
        pytest.param(kinds, marks=pytest.mark.quorate(hosts=hosts, agents=[Counter], **how))
        for hosts, kinds in ((3, "kills"), (5, "cuts"), (2, "kills"), (1, "disks"), (3, "halves"))
        for how in [{"virtual": True, "nemesis": kinds}]
    ],
)
async def test_a_short_correct_test_meets_a_fault_and_passes(quorate_cluster, nemesis):
    counter = await quorate_cluster.hosts["a"].agents.start(Counter, "counter", timeout=20)
    assert await counter.options(timeout=20, retry=20).add() == 1
    assert quorate_cluster.faults.met


def test_a_long_timeline_keeps_its_faults_and_its_end():
    timeline = Timeline(lambda: 1.0)
    for number in range(500):
        timeline.note("line", number)
    lines = timeline.render().splitlines()
    assert len(lines) == SHOWN_LINES_MAX + 1
    assert lines[0].endswith("420 omitted")
    assert lines[-1].endswith("line 499")
    assert len(timeline.render(whole=True).splitlines()) == 500


def test_shrinking_keeps_the_faults_that_matter_and_is_bounded():
    assert fewest(tuple(range(20)), lambda rest: {3, 17} <= set(rest), 60)[0] == (3, 17)
    assert fewest(tuple(range(20)), lambda rest: False, 5) == (tuple(range(20)), 5)


@pytest.mark.parametrize("text", ["", "3", "r1,", "x1", "none,r1"])
def test_malformed_fault_names_are_refused(text):
    with pytest.raises(ValueError, match=text or "^$"):
        fault_names(text)
