"""Ordinary ways to write a test in virtual time work, and ordinary mistakes get a clear error."""

import asyncio
import time
from contextlib import suppress

import pytest

import quorate
from quorate.chaos.application import replay
from quorate.chaos.application.cluster_fixture import VirtualRun
from quorate.core.errors import ConfigError
from tests.chaos.virtual.application.running import run_pytest

MISTAKES = """
import pytest

@pytest.mark.quorate(nemesis="kills")
def test_not_virtual(quorate_cluster): ...

@pytest.mark.quorate(virtual=True, nemisis="kills")
def test_typo(quorate_cluster): ...
"""
NO_SEEDS = """
import pytest

@pytest.mark.quorate(virtual=True, seeds=0)
def test_no_seeds(quorate_cluster): ...
"""


class Seats(quorate.Agent):
    consistency = "strong"

    async def book(self, seat):
        await self.state.put(seat, True)

    async def is_booked(self, seat):
        return await self.state.get(seat, default=False)


@pytest.mark.quorate(hosts=3, agents=[Seats], virtual=True, nemesis="kills,cuts", seeds=2)
def test_a_run_without_faults_finds_every_host_serving(quorate_cluster):
    async def book():
        await quorate_cluster.hosts["a"].agents.get(Seats, "seats").book("1A")
        await asyncio.sleep(0.15)

    async def check():
        assert len(quorate_cluster.hosts) == 3
        for host in quorate_cluster.hosts.values():
            assert await host.agents.get(Seats, "seats").is_booked("1A")

    quorate_cluster.run(book())
    quorate_cluster.run(check(), faults=False)


@pytest.mark.quorate(virtual=True, nemesis=None)
async def test_a_worker_may_outlive_its_test(quorate_cluster):
    queue, done = quorate_cluster.hosts["a"].queue("jobs"), asyncio.Queue()
    worker = asyncio.create_task(queue.work(done.put))
    await queue.put(7)
    assert await done.get() == 7
    assert not worker.done()


@pytest.mark.quorate(hosts=3, virtual=True, nemesis="clocks", per_s=2)
def test_a_clock_fault_meets_a_hook_that_only_reads_the_clock(quorate_cluster):
    quorate_cluster.on_start(lambda host: time.time())
    quorate_cluster.run(asyncio.sleep(3))
    assert quorate_cluster.faults.met


@pytest.mark.quorate(hosts=3, agents=[Seats], virtual=True, nemesis="cuts", per_s=0)
async def test_a_line_that_keeps_calling_gets_its_own_fault(quorate_cluster):
    seats = quorate_cluster.hosts["a"].agents.get(Seats, "seats")
    for _ in range(12):
        with suppress(quorate.QuorateError):
            await seats.book("1A")
        await asyncio.sleep(0.4)
    struck = quorate_cluster.faults.struck
    assert "l0" in struck
    assert not [name for name in struck if name.startswith("r")]


@pytest.mark.quorate(hosts=3, virtual=True)
def test_a_missing_host_and_a_timeout_are_explained(quorate_cluster):
    quorate_cluster.run(quorate_cluster.cluster.kill("b"))
    with pytest.raises(KeyError, match=r"'b' is not running \(running: a, c\)"):
        quorate_cluster.hosts["b"]
    with pytest.raises(TimeoutError, match=r"timeout=0\.5 virtual seconds"):
        quorate_cluster.run(asyncio.sleep(9), timeout=0.5)


@pytest.mark.quorate(virtual=True)
def test_an_uncaught_exception_keeps_its_traceback(quorate_cluster):
    async def scenario():
        asyncio.get_running_loop().call_soon({}.pop, "mine")
        await asyncio.sleep(1)

    with pytest.raises(AssertionError, match="nobody caught KeyError") as caught:
        quorate_cluster.run(scenario())
    assert isinstance(caught.value.__cause__, KeyError)


def test_a_negative_rate_is_refused():
    with pytest.raises(ConfigError, match="per_s"):
        VirtualRun(3, {"per_s": -1}, seed=0)


def test_mistakes_in_the_marker_are_explained(tmp_path):
    (tmp_path / "test_mistakes.py").write_text(MISTAKES)
    (tmp_path / "test_no_seeds.py").write_text(NO_SEEDS)
    said = run_pytest(tmp_path, "--continue-on-collection-errors").stdout
    assert "nemesis= needs virtual=True" in said
    assert "did you mean 'nemesis'?" in said
    assert "write seeds=[0]" in said


@pytest.mark.quorate(hosts=3, virtual=True, nemesis="kills")
async def test_a_worker_dies_silently_if_its_host_is_killed_as_it_starts(quorate_cluster):
    async with asyncio.TaskGroup() as group:
        queues = [host.queue("jobs", retry=50) for host in quorate_cluster.hosts.values()]
        workers = [group.create_task(queue.work(asyncio.sleep)) for queue in queues]
        await asyncio.sleep(0.1)
        assert [worker.cancelled() for worker in workers].count(True) == 1
        for worker in workers:
            worker.cancel()


@pytest.mark.parametrize(
    ("given", "kept"),
    [
        ("tests --region eu -q --tb=line --junitxml j.xml", "--region eu"),
        ("--runslow tests -k cart -n4 --cov shop -p mine", "--runslow -p mine"),
        ("tests --rootdir tests --quorate-shrink 5 -x", "--rootdir tests"),
    ],
)
def test_a_replay_keeps_the_options_of_the_project(given, kept):
    assert replay.kept_options(given.split(), ["tests"]) == kept.split()


class Trip(quorate.Agent):
    @quorate.durable
    async def go(self, days):
        await quorate.step("pack", asyncio.sleep, 0)


@pytest.mark.quorate(agents=[Trip], virtual=True)
async def test_the_timeline_names_a_run_and_its_steps(quorate_cluster):
    host = quorate_cluster.hosts["a"]
    run = await host.runs.start(host.agents.get(Trip, "trip").go(3))
    await run
    lines = quorate_cluster.faults.timeline.render()
    assert "runs.start(trip.go(3))" in lines
    assert f"run {run.id}: step('pack') -> ok" in lines
