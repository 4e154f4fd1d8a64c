"""Long steps: their saved progress, their timeouts, and their waits for children and jobs."""

import asyncio
from dataclasses import dataclass
from functools import partial

import pytest

import quorate
from quorate.hosts.runs import call_scopes, step_progress
from quorate.hosts.runs.children import Children
from quorate.hosts.runs.retry_plan import steps_of
from tests.hosts.runs.children_support import (
    EVENTS,
    FAILING,
    HERE,
    Parent,
    Worker,
    ended,
    family,
    note,
    run_scenario,
    undo,
)
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow

ROWS = [f"row {number}" for number in range(45)]


@dataclass
class Cursor:
    row: int


async def import_rows():
    for number in range(quorate.saved_progress(Cursor(0), type=Cursor).row, len(ROWS)):
        await quorate.emit(await note(ROWS[number]))
        quorate.save_progress(Cursor(number + 1))
        await pause(1)


async def kill(cluster, run):
    await cluster.kill("b")


async def move(cluster, run):
    await cluster.hosts["a"].agents.move("parent", "c", timeout=3)


async def fail_an_attempt(cluster, run):
    FAILING["row 20"] = 1


async def fail_the_run(cluster, run):
    FAILING["row 20"] = 2
    assert await ended(run) == "failed"
    await run.retry()


async def import_continues(interrupt):
    async def body(agent, worker):
        await quorate.step("import", import_rows, retry=2)

    async with family(body) as (cluster, host, run):
        await pause(10.5)
        await interrupt(cluster, run)
        await run
        assert sorted(set(EVENTS), key=EVENTS.index) == ROWS
        assert len(EVENTS) <= len(ROWS) + (interrupt is move)
        assert [item async for item in run.pieces()] == ROWS
        assert not [
            name for name in steps_of(host.runtime.group.machine, "p") if "progress" in name
        ]


@pytest.mark.parametrize("interrupt", [kill, move, fail_an_attempt, fail_the_run])
def test_the_next_attempt_continues_at_the_saved_progress(interrupt):
    run_scenario(import_continues(interrupt))


def test_progress_that_is_not_stored_is_noticed(monkeypatch):
    monkeypatch.setattr(step_progress, "_save", lambda *_: None)
    with pytest.raises(AssertionError):
        run_scenario(import_continues(kill))


def test_a_step_that_is_done_again_starts_from_the_beginning():
    async def body(agent, worker):
        await quorate.step("import", import_rows, undo=undo)
        await quorate.step("last", note, "last")

    async def scenario():
        async with family(body) as (_, _, run):
            FAILING["last"] = 1
            await ended(run)
            await run.retry()
            await run
            assert [*ROWS, "undo None", *ROWS, "last"] == EVENTS

    run_scenario(scenario())


def test_frequent_saves_share_commits():
    async def count():
        for number in range(2000):
            quorate.save_progress(number)
            await pause(0.001)

    async def scenario():
        async with family(lambda *_: quorate.step("count", count)) as (_, host, run):
            revision = host.runtime.group.machine.revision
            await run
            assert host.runtime.group.machine.revision - revision < 100

    run_scenario(scenario())


async def save_in_turn(self):
    quorate.save_progress(1)


async def slow_turn(self):
    await self.state.put("began", True)
    await pause(100)
    return "finished"


@pytest.fixture(autouse=True)
def method_steps(monkeypatch):
    monkeypatch.setattr(Parent, "_save", save_in_turn, raising=False)
    monkeypatch.setattr(Parent, "_slow", slow_turn, raising=False)


async def save_in_body(agent, worker):
    quorate.save_progress(1)


@pytest.mark.parametrize(
    "body", [save_in_body, lambda agent, _: quorate.step("save", agent._save)], ids=["body", "turn"]
)
def test_progress_belongs_to_a_step_that_is_a_function(body):
    async def scenario():
        async with family(body) as (_, _, run):
            with pytest.raises(quorate.UsageError, match="save_progress"):
                await run

    run_scenario(scenario())


@pytest.mark.parametrize(("timeout", "seconds"), [(None, 30), (10, 10), (50, 50), (300, 100)])
def test_the_timeout_of_a_step_holds_for_a_method_of_the_agent(timeout, seconds):
    async def body(agent, worker):
        await quorate.step("slow", agent._slow, timeout=timeout)

    async def scenario():
        async with family(body) as (_, _, run):
            began = asyncio.get_running_loop().time()
            assert await ended(run) == ("done" if timeout == 300 else "failed")
            assert asyncio.get_running_loop().time() - began == pytest.approx(seconds, abs=2)

    run_scenario(scenario())


async def child_step_delays_no_move(function_of):
    async def body(agent, worker):
        return await quorate.step("work", function_of(agent, worker), "x", 60, undo=undo)

    async with family(body) as (_, host, run):
        await pause(2)
        began = asyncio.get_running_loop().time()
        await host.agents.move("parent", "c")
        assert asyncio.get_running_loop().time() - began < 1
        assert await run == "x"
        assert EVENTS == ["begin x", "x"]
        assert run.describe()["warning"] is None


def method(agent, worker):
    return worker.work


@pytest.mark.parametrize("function_of", [method, lambda _, worker: partial(worker.work)])
def test_a_step_whose_function_is_a_durable_method_delays_no_move(function_of):
    run_scenario(child_step_delays_no_move(function_of))


def test_a_move_that_waits_for_such_a_step_is_noticed(monkeypatch):
    monkeypatch.setattr(call_scopes, "is_proxy_method", lambda _: False)
    with pytest.raises(AssertionError):
        run_scenario(child_step_delays_no_move(method))


async def child_step_outlasts_crashes():
    async def body(agent, worker):
        return await quorate.step("work", worker.work, "x", 150, undo=undo)

    async with family(body) as (cluster, _, _):
        for _ in range(Parent.crashes_max + 3):
            await pause(15)
            name = (await cluster.hosts["a"].agents.whereis("parent", timeout=30)).host
            await cluster.kill(name)
            host = await cluster.restart(name)
            host.agents.register(Parent)
            host.agents.register(Worker)
        assert await ended(cluster.hosts["a"].runs.get("p")) == "done"


def test_no_crash_counts_against_a_step_whose_function_is_a_durable_method():
    run_scenario(child_step_outlasts_crashes())


def test_crashes_that_count_against_such_a_step_are_noticed(monkeypatch):
    monkeypatch.setattr(call_scopes, "is_proxy_method", lambda _: False)
    with pytest.raises(AssertionError):
        run_scenario(child_step_outlasts_crashes())


async def put_and_await(agent):
    return await (await agent.agents.queue("printing").put("poster", delivery="exactly_once"))


async def put_many_and_await(agent):
    jobs = await agent.agents.queue("printing").put_many(["poster"], delivery="exactly_once")
    return (await asyncio.gather(*jobs))[0]


async def in_a_step(agent):
    return await quorate.step("print", put_and_await, agent)


async def retry_reaches_the_job(form):
    async def body(agent, worker):
        handled = await agent.agents.queue("printing").put("proof", delivery="exactly_once")
        await asyncio.gather(handled, return_exceptions=True)
        await quorate.step("charge", note, "charge", undo=undo)
        return await form(agent)

    async with family(body) as (_, host, run):
        FAILING.update(proof=1, poster=2)
        worker = asyncio.create_task(HERE["host"].queue("printing", retry=1).work(note))
        for attempts_left in (1, 0):
            assert await ended(run) == "failed"
            assert FAILING["poster"] == attempts_left
            await run.retry()
            await host.agents.move("parent", "cb"[attempts_left])
        assert await ended(run) == "done"
        assert EVENTS == ["charge", "undo charge"] * 2 + ["charge", "poster"]
        worker.cancel()


@pytest.mark.parametrize("form", [put_and_await, put_many_and_await, in_a_step])
def test_each_retry_of_a_run_retries_the_job_that_ended_it_once(form):
    run_scenario(retry_reaches_the_job(form))


def test_a_job_that_stays_dead_is_noticed(monkeypatch):
    monkeypatch.setattr(Children, "precedes_retry", lambda self, name: False)
    with pytest.raises(AssertionError):
        run_scenario(retry_reaches_the_job(put_and_await))
