"""The timeline of a run shows its attempts, waits, undos and work in progress, on every host."""

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.values import codec
from quorate.hosts.runs import timeline
from quorate.hosts.runs.rows import StepRow
from quorate.hosts.runs.step_runner import KEPT_ATTEMPTS_MAX
from tests.hosts.runs.hosts import one_on_b, pause
from tests.hosts.runs.orders import CALLS, Orders
from tests.scenarios import FAST


@pytest.fixture(autouse=True)
def no_earlier_calls():
    CALLS.clear()


def outline(found):
    return [(one["kind"], one["name"], one["status"], one["attempts"]) for one in found["entries"]]


def took(entry):
    return pytest.approx(entry["ended"] - entry["started"], abs=0.08)


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
async def test_the_timeline_of_a_failed_run_has_its_arguments_steps_and_error(hosts):
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        host = cluster.hosts["a"]
        agent = await host.agents.start(Orders, "one")
        run = await host.runs.start(agent.place("tea", failures=2, mode="fail"))
        with pytest.raises(KeyError):
            await run
        found = await list(cluster.hosts.values())[-1].runs.get(run.id).timeline()
        assert (found["args"], found["kwargs"]) == (["tea"], {"failures": 2, "mode": "fail"})
        assert found["error_type"] == "KeyError" and "in ship" in found["traceback"]
        assert outline(found) == [
            ("step", "reserve", "done", 1),
            ("step", "charge", "done", 3),
            ("sleep", "", "done", None),
            ("step", "ship", "failed", 1),
            ("undo", "reserve", "done", 1),
        ]
        reserve, charge, sleep, _, undo = found["entries"]
        assert [took(one) for one in (reserve, sleep, undo)] == [0.3, 0.5, 0.2]
        assert [took(one) for one in charge["failed_attempts"]] == [0.1, 0.1]
        assert charge["failed_attempts"][1]["ended"] < charge["last_started"] < charge["ended"]


@pytest.mark.usefixtures("quick_unloading")
async def test_work_in_progress_and_its_cancellation():
    async with one_on_b(Orders) as (cluster, agent):
        start = cluster.hosts["a"].runs.start
        runs = [
            await start(agent.place("tea", **options))
            for options in ({"mode": "hang"}, {"failures": 9, "delay": 900}, {"approve": 0})
        ]
        for seconds in (1.5, 12):  # the wait has no row at first, and is unloaded at last
            await pause(seconds)
            found = [await run.timeline() for run in runs]
            assert [outline(one)[-1] for one in found] == [
                ("step", "ship", "running", 1),
                ("step", "charge", "backoff", 1),
                ("receive", "approved", "waiting", None),
            ]
        assert "in charge" in found[1]["entries"][-1]["traceback"]
        for run in runs[1:]:
            await run.cancel()
        await pause(2)
        for run in runs[1:]:
            statuses = [one[2] for one in outline(await run.timeline())]
            assert statuses[-3:] == ["interrupted", "done", "done"]


async def test_attempts_survive_the_host_and_are_bounded():
    async with one_on_b(Orders) as (cluster, agent):
        run = await cluster.hosts["a"].runs.start(agent.place("tea", failures=13))
        await pause(2)
        before = (await run.timeline())["entries"][1]
        await cluster.hosts["a"].agents.move("one", "c")
        await run
        charge = (await run.timeline())["entries"][1]
        assert charge["started"] == pytest.approx(before["started"], abs=0.05)
        numbers = [one["attempt"] for one in charge["failed_attempts"]]
        assert numbers == list(range(charge["attempts"]))[-KEPT_ATTEMPTS_MAX:]


async def test_pages_large_values_and_quorate_errors():
    async with one_on_b(Orders) as (cluster, agent):
        start = cluster.hosts["a"].runs.start
        await (run := await start(agent.many(120)))
        for page, numbers in (({}, range(113, 120)), ({"offset": 98}, range(98, 105))):
            found = await run.timeline(limit=7, **page)
            assert [one["value"] for one in found["entries"]] == list(numbers)
            assert found["total"] == 120
        for bad in ({"limit": 0}, {"limit": 201}, {"offset": -1}, {"offset": "1"}):
            with pytest.raises(quorate.UsageError, match="must be"):
                await run.timeline(**bad)
        await (run := await start(agent.place("x" * 50_000, mode="large")))
        found = await run.timeline()
        assert found["args_cut"] and found["answer_cut"] and len(repr(found)) < 5000
        run = await start(agent.place("tea", approve=1))
        with pytest.raises(quorate.Timeout):
            await run
        assert "in place" in (await run.timeline())["traceback"]


async def test_a_long_message_does_not_displace_the_frames():
    async with one_on_b(Orders) as (cluster, agent):
        run = await cluster.hosts["a"].runs.start(agent.place("tea", mode="verbose"))
        with pytest.raises(ValueError, match="carrier"):
            await run
        assert run.describe()["error_type"] == "ValueError"
        found = await run.timeline()
        for trace in (found["traceback"], found["entries"][3]["traceback"]):
            assert "in ship" in trace and "ValueError: the carrier answered" in trace
            assert "[truncated]" in trace


@pytest.mark.usefixtures("quick_unloading")
async def test_a_delayed_run_says_when_it_begins():
    async with one_on_b(Orders) as (cluster, agent):
        run = await cluster.hosts["a"].runs.start(agent.place("tea", approve=900), delay=20)
        for _ in range(2):
            found = await run.timeline()
            assert found["delayed_until"] - found["started"] == pytest.approx(20, abs=0.5)
            await run.send("other", 1)
            await pause(1)
        await pause(30)
        assert (run.status, (await run.timeline())["delayed_until"]) == ("waiting", None)


async def test_rows_and_hosts_of_earlier_releases(monkeypatch):
    fields = StepRow._fields.index("began_ms")
    monkeypatch.setattr(StepRow, "encode", lambda row: codec.dumps(list(row[:fields])))
    monkeypatch.setattr(timeline, "ACTIVE", "a request that no host knows")
    async with one_on_b(Orders) as (cluster, agent):
        run = await cluster.hosts["a"].runs.start(agent.place("tea", failures=1, approve=0))
        await pause(5)
        found = await run.timeline()
        assert [one[2] for one in outline(found)] == ["done", "done", "done", "waiting"]
        assert found["host"] is found["entries"][0]["started"] is None
