"""Failures are logged once, and stuck runs show their cause. See also `attempts/test_matrix.py`."""

import asyncio
import logging
from contextlib import suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group.group import Group
from quorate.core.telemetry.error_logging import LINES_MAX
from quorate.hosts.node.logs.reporter import Reporter
from quorate.hosts.operations.formatting import run_timeline
from quorate.hosts.runs import execution
from tests.async_tests import run_test
from tests.hosts.node.operate.failures import Stuck, line_of, start_stuck
from tests.hosts.node.operate.failures import failures as failures
from tests.scenarios import FAST

pytestmark = pytest.mark.slow

UNDONE = []
sleep = asyncio.sleep  # tidy-ok: in virtual time


async def connect():
    return Stuck  # cannot be stored


async def disconnect(connection):
    await sleep(3)
    UNDONE.append(connection)


class Saga(quorate.Agent):
    @quorate.durable
    async def unstorable(self, wait_s):
        with suppress(quorate.UsageError):
            await quorate.step("connect", connect, undo=disconnect)
        await quorate.sleep(wait_s)
        raise ValueError("no stock")

    @quorate.durable
    async def charge(self, seconds):
        await quorate.step("charge", sleep, seconds, undo=disconnect, on_cancel="stop")
        await quorate.receive("go")


class Careless(quorate.Agent):
    async def prepare(self):
        await self.remind("bill", after=2, retry=1)

    async def on_reminder(self, id, data):
        raise ValueError("no reminders")


async def refuse_order(message):
    raise ValueError("no orders")


def total(cluster, kind):
    return sum(host.statistics()["failed"][f"{kind}_total"] for host in cluster.hosts.values())


@pytest.mark.parametrize("wait_s", [3, 70], ids=["in memory", "unloaded"])
async def test_every_host_shows_where_runs_are_stuck(wait_s, failures):
    async with VirtualCluster.local(3, **FAST) as cluster:
        await start_stuck(cluster.hosts["a"])
        await sleep(wait_s)
        for host in cluster.hosts.values():
            runs = {run.id: run.describe() for run in await host.runs.list()}
            steps = [run["step"] for run in runs.values()]
            assert steps == ["charge", line_of("hanging"), "receive approved", "ship"]
            assert runs["failing"]["attempts"] > 3 and runs["slow"]["attempts"] == 1
            assert runs["slow"]["age"] == pytest.approx(wait_s, abs=1)
            assert (runs["misspelt"]["status"] == "waiting") == (wait_s == 70)
            assert "the bank is down" in host.runs.get("failing").describe()["last_error"]
            for id_ in runs:
                assert (await host.runs.get(id_).timeline())["waits_at"] == [line_of(id_)]
        run = host.runs.get("misspelt")
        await run.send("approved")
        await run
        timeline = await run.timeline()
        assert (timeline["step"], timeline["unreceived"]) == (None, {"aproved": 1})
        assert not failures()


async def test_a_cancelled_child_is_named_and_is_not_a_failure(failures):
    async with VirtualCluster.local(3, **FAST) as cluster:
        host = cluster.hosts["a"]
        run = await host.runs.start((await host.agents.start(Stuck, "one")).parent())
        await sleep(3)
        assert len(failures()) == total(cluster, "runs") == 1 and run.id in failures()[0]
        timeline = await run.timeline()
        assert f"cancelled child runs: {timeline['children'][0]}" in run_timeline.show(timeline)


async def test_a_flood_is_summarised_and_hides_no_other_error(failures, caplog):
    caplog.set_level(logging.INFO, "quorate.failures")
    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        agent = await host.agents.start(Stuck, "one")
        for call in [*(agent.failing(2) for _ in range(30)), agent.parent()]:
            with suppress(quorate.AgentError):
                await (await host.runs.start(call))
        await sleep(1)
        assert len(failures()) == LINES_MAX + 1 and "no stock" in failures()[-1]
        assert len(failures("INFO")) == LINES_MAX and total(cluster, "runs") == 31
        assert (await host.health()).level == "ok"
    assert failures()[-1].startswith("20 more")


async def test_a_dead_letter_is_also_a_problem_event(failures, caplog):
    """Alerts that were written for 0.2.0 filter on the event."""
    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        await (await host.agents.start(Careless, "careless")).prepare()
        await host.topic("orders").publish("paid", 1)
        group = host.topic("orders").watch(group="billing", after=0, retry=1)
        worker = asyncio.create_task(group.work(refuse_order))
        await sleep(5)
        worker.cancel()
        events = [getattr(record, "quorate_event", {}) for record in caplog.records]
        problems = [event["text"] for event in events if event.get("kind") == "problem"]
        assert len(problems) == 2, "an event is missing"
        assert "group 'billing'" in problems[0] and "no reminders" in problems[1]
        assert len(failures()) == total(cluster, "messages") == 2


def test_injected_bug_a_dead_letter_is_no_event(monkeypatch, failures, caplog):
    monkeypatch.setattr(Reporter, "_on_problem", lambda *_: None)
    with pytest.raises(AssertionError, match="an event is missing"):
        run_test(test_a_dead_letter_is_also_a_problem_event, failures=failures, caplog=caplog)


async def test_jobs_that_no_handler_fails_are_logged_once(failures):
    async with VirtualCluster.local(3, **FAST) as cluster:
        queue = cluster.hosts["b"].queue("q", retry=1)
        for id_ in ("rejected", "abandoned"):
            await queue.put(1, request_id=id_)
            job = await anext(aiter(queue.take(ttl=1)))
            await sleep(6 * (id_ == "abandoned"))
            await job.fail("no")
            await job.fail("no")
        await queue.put(1, request_id="late", expires=1)
        await sleep(5)
        assert total(cluster, "jobs") == 3
        for id_ in list(cluster.hosts):
            await cluster.kill(id_)
            await cluster.restart(id_)
            await sleep(3)
    assert [text.split("'")[1] for text in failures()] == ["rejected", "abandoned", "late"]


async def test_tells_and_work_for_a_missing_agent_are_logged(failures):
    async with VirtualCluster.local(3, **FAST) as cluster:
        host = cluster.hosts["a"]
        agent = await host.agents.start(Stuck, "one")
        agent.tell.pay()
        agent.options(delivery="at_least_once", retry=2).tell.pay()
        await sleep(3)
        assert ["in charge" in text for text in failures()] == [True, True]
        nobody = host.agents.get("nobody")
        nobody.options(delivery="exactly_once").tell.pay()
        await host.runs.start(nobody.hanging())
        await sleep(90)
        assert (len(failures()), total(cluster, "messages"), total(cluster, "runs")) == (4, 3, 1)


@pytest.mark.usefixtures("quick_unloading")
@pytest.mark.parametrize("is_moved", [False, True])
async def test_an_undo_gets_a_result_that_is_only_in_memory(is_moved, failures):
    UNDONE.clear()
    async with VirtualCluster.local(3, **FAST) as cluster:
        host = cluster.hosts["a"]
        cluster.hosts["b"].agents.register(Saga)
        await sleep(1)
        agent = await host.agents.start(Saga, "one", hints={"host": "b"})
        run = await host.runs.start(agent.unstorable(15))
        await sleep(17)
        if is_moved:  # during the undo
            await cluster.kill("b")
        await sleep(12)
        assert (UNDONE, run.not_undone()) == (([], ["connect"]) if is_moved else ([Stuck], []))
        assert len(failures()) == 1 + is_moved


def test_a_dead_letter_that_every_host_logs_is_noticed(monkeypatch, failures):
    every_term = property(lambda group: group.term, lambda *_: None)
    monkeypatch.setattr(Group, "last_led_term", every_term, raising=False)
    with pytest.raises(AssertionError):
        run_test(test_jobs_that_no_handler_fails_are_logged_once, failures=failures)


def test_a_cancellation_that_counts_as_a_failure_is_noticed(monkeypatch, failures):
    monkeypatch.setattr(execution, "_was_cancelled", lambda _: False)
    with pytest.raises(AssertionError):
        run_test(test_a_cancelled_child_is_named_and_is_not_a_failure, failures=failures)


async def test_a_job_that_its_handler_has_finished_is_no_dead_letter(caplog):
    async def finish_and_raise(_):
        await host.kv.txn(quorate.Then(quorate.finish_job("q", quorate.request_id.get())))
        raise ValueError("afterwards")

    caplog.set_level(logging.INFO, "quorate.failures")
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        queue = host.queue("q", retry=1)
        worker = asyncio.create_task(queue.work(finish_and_raise))
        await (await queue.put(1))
        await sleep(3)
        worker.cancel()
    assert [record.levelname for record in caplog.records if record.name == "quorate.failures"] == [
        "INFO"
    ]


@pytest.mark.parametrize(("seconds", "status"), [(0, "done"), (60, "interrupted")])
async def test_a_step_that_is_cancelled_before_it_can_be_undone_is_reported(
    caplog, seconds, status
):
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        run = await host.runs.start(host.agents.get(Saga, "saga").charge(seconds))
        await sleep(2)
        await run.cancel()
        await sleep(5)
        entry = (await run.timeline())["entries"][0]
        assert (run.status, entry["name"], entry["status"]) == ("cancelled", "charge", status)
        assert caplog.text.count("so it is not undone") == bool(seconds)
        UNDONE.clear()


async def test_open_runs_are_listed_together_and_a_failing_step_shows_its_traceback():
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        await start_stuck(host)
        await host.runs.get("slow").cancel()
        await sleep(70)
        statuses = {run.id: run.status for run in await host.runs.list(status="open")}
        assert statuses == {"failing": "running", "hanging": "running", "misspelt": "waiting"}
        text = run_timeline.show(await host.runs.get("failing").timeline())
        assert "step charge:\nTraceback" in text


async def test_the_last_failure_of_a_large_job_is_logged_with_its_error(failures):
    async def handle(value):
        raise ValueError("no such order")

    async with VirtualCluster.local(1) as cluster:
        queue = cluster.hosts["a"].queue("q", retry=1)
        worker = asyncio.create_task(queue.work(handle))
        await queue.put(b"x" * 2_000_000)
        await sleep(10)
        worker.cancel()
    (text,) = failures()
    assert "dead-lettered: ValueError" in text
