"""Runs that 0.1.0 stored go on as they began."""

import asyncio

import pytest

import quorate
from quorate.hosts.runs.replay.body import Body
from tests.hosts.runs.children_support import (
    EVENTS,
    Worker,
    ended,
    family,
    store_runs_without_links,
)
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.scripted import EFFECTS, play, step


@pytest.mark.runner(1, run=play)
async def test_wait_for_of_a_finished_task_adds_no_timer_to_an_old_run(stage, /, monkeypatch):
    async def body(_):
        task = asyncio.create_task(step("first"))
        await task
        await asyncio.wait_for(task, 0)
        await pause(3)
        await step("second")
        await quorate.receive("close")

    store_runs_without_links(monkeypatch)
    monkeypatch.setattr(Body, "recorded_timeout", lambda _, seconds, is_done: seconds)
    await stage.start(body, wait_s=5)
    monkeypatch.undo()
    await stage.replay()
    await stage.run.send("close")
    await pause(1)
    assert (stage.run.status, EFFECTS) == ("done", ["first", "second"])


@pytest.mark.parametrize(("id_", "status"), [("p/work", "cancelled"), ("work", "done")])
async def test_a_run_without_a_parent_is_the_child_of_the_run_that_its_id_names(id_, status):
    async def body(agent, worker):
        await quorate.receive("go")
        await worker.options(request_id=id_).work("slow", 20)

    async with family(body) as (_, host, run):
        worker = await host.agents.start(Worker, "worker")
        child = await host.runs.start(worker.work("slow", 20), request_id=id_)
        await run.send("go")
        await pause(2)
        await run.cancel()
        assert await ended(child) == status
        assert ("slow" in EVENTS) == (status == "done")
