"""The calls of a body keep their meaning across retries, deploys, upgrades and late messages."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from tests.hosts.runs.children_support import (
    EVENTS,
    FAILING,
    HERE,
    Parent,
    ended,
    family,
    note,
    replay,
    started_in_step,
    store_runs_without_links,
)
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


async def test_a_child_is_retried_although_its_id_is_a_prefix_of_a_finished_childs():
    async def body(agent, worker):
        first = await HERE["runs"].start(worker.work("one"), request_id="item-1")
        await (await HERE["runs"].start(worker.work("ten"), request_id="item-10"))
        return await first

    FAILING["one"] = 1
    async with family(body) as (_, _, run):
        assert await ended(run) == "failed"
        await run.retry()
        assert await run == "one"


async def test_a_schedule_made_in_a_body_starts_its_agent():
    async def body(agent, worker):
        await HERE["runs"].schedule("often", worker.work("x"), every=5)

    async with family(body) as (_, _, run):
        await run
        await pause(8)
        assert "x" in EVENTS


@pytest.mark.parametrize("sent_after_s", [0.99, 1.0, 1.01])
async def test_a_timeout_that_was_announced_by_a_tell_is_not_taken_back(sent_after_s):
    waits = asyncio.Event()

    async def body(agent, worker):
        await quorate.step("begin", note, "begin")
        waits.set()
        try:
            result = await quorate.receive("result", timeout=1)
        except quorate.Timeout:
            result = "expired"
        worker.options(delivery="exactly_once").tell.hear(result)
        return result

    async with family(body) as (_, _, run):
        await waits.wait()
        await pause(sent_after_s)
        with suppress(quorate.Refused):
            await run.send("result", "approved")
        result = await run
        await pause(3)
        assert EVENTS[1:] == [result]


async def test_a_timeout_that_has_cancelled_a_child_is_not_taken_back():
    waits = asyncio.Event()

    async def body(agent, worker):
        child = asyncio.ensure_future(worker.work("x", 5))
        await quorate.step("begin", note, "begin")
        waits.set()
        try:
            await quorate.receive("go", timeout=1)
        except quorate.Timeout:
            child.cancel()
            await asyncio.wait([child])
            return "expired"
        return await child

    async with family(body) as (_, _, run):
        await waits.wait()
        await pause(1)
        with suppress(quorate.Refused):
            await run.send("go")
        assert await run in ("expired", "x")


async def test_a_replay_stops_at_a_finished_child_with_other_arguments():
    labels = ["old"]

    async def body(agent, worker):
        await worker.work(labels[0])
        await quorate.sleep(10)

    async with family(body) as (_, host, run):
        await replay(host, 1)
        assert (await run.timeline())["warning"] is None
        labels[0] = "new"
        await host.agents.move("parent", "b")
        with pytest.raises(quorate.StepsChanged, match="work#"):
            await run


async def test_a_scheduled_run_from_before_links_continues(monkeypatch):
    async def body(agent, worker):
        await worker.work("early")
        await quorate.step("between", note, "between")
        return await quorate.receive("go")

    store_runs_without_links(monkeypatch)
    async with family(body) as (_, host, _):
        await host.runs.schedule("once", host.agents.get(Parent, "parent").play(), every=5)
        await pause(8)
        [run] = host.runs.list("once@*")
        await host.runs.forget("once")
        monkeypatch.undo()
        await replay(host, 1)
        await run.send("go", 1)
        assert await run == 1
        assert run.describe()["children"] == []


async def test_a_retry_does_not_repeat_a_child_whose_error_was_handled_after_a_step():
    async def body(agent, worker):
        try:
            await started_in_step(agent, worker, "charge")
        except ConnectionError:
            await quorate.step("fallback", note, "invoice")
        await quorate.step("later", note, "later")

    FAILING.update(charge=1, later=1)
    async with family(body) as (_, _, run):
        assert await ended(run) == "failed"
        await run.retry()
        await run
        await pause(3)
        assert EVENTS == ["begin charge", "invoice", "later"]


async def test_an_ordinary_call_cannot_be_detached():
    async def body(agent, worker):
        return await worker.options(detached=True).hear("x")

    async with family(body) as (_, _, run):
        with pytest.raises(quorate.UsageError, match="is for durable methods"):
            await run
        assert EVENTS == []


@pytest.mark.parametrize("kind", ["tell", "job"])
async def test_a_retry_sends_nothing_again_that_has_moved(kind):
    async def body(agent, worker):
        async def send(text):
            if kind == "job":
                await agent.agents.queue("q").put(text, delivery="exactly_once")
            else:
                worker.options(delivery="exactly_once").tell.hear(text)

        try:
            await quorate.step("x", note, "x")
        except ConnectionError:
            await send("bye")
            raise
        for text in ("ok", "bye", "bye"):
            await send(text)
        await quorate.sleep(10)

    FAILING.update(x=1)
    async with family(body) as (_, host, run):
        consumer = asyncio.create_task(host.queue("q").work(note))
        assert await ended(run) == "failed"
        await run.retry("x")
        await replay(host)
        await run
        consumer.cancel()
        assert sorted(EVENTS) == ["bye", "bye", "ok", "x"]


@pytest.mark.parametrize("kind", ["tell", "job", "named child"])
async def test_a_retry_repeats_no_call_that_another_worker_makes_now(kind):
    senders = []

    async def connect(number):
        await pause(1 if number == FAILING["ship"] else 2)

    async def body(agent, worker):
        items = iter(["tea"])

        async def work(number):
            await quorate.step(f"connect {number}", connect, number, undo=note)
            for item in items:
                senders.append(number)
                if kind == "job":
                    await agent.agents.queue("q").put(item, delivery="exactly_once")
                elif kind == "tell":
                    worker.options(delivery="exactly_once").tell.hear(item)
                else:
                    await worker.options(request_id=item).work(item)

        await asyncio.gather(work(0), work(1))
        await quorate.step("ship", note, "ship")

    FAILING.update(ship=1)
    async with family(body) as (_, host, run):
        consumer = asyncio.create_task(host.queue("q").work(note))
        assert await ended(run) == "failed"
        await run.retry()
        await run
        await pause(1)
        consumer.cancel()
        assert (senders, EVENTS.count("tea")) == ([1, 0], 1)


async def test_a_task_that_outlives_a_failed_body_starts_no_run():
    async def body(agent, worker):
        async def sibling():
            with suppress(asyncio.CancelledError):
                await quorate.sleep(5)
            await asyncio.gather(asyncio.wait_for(worker.work("x"), 10))

        await asyncio.gather(sibling(), quorate.step("fail", note, "fail"))

    FAILING.update(fail=1)
    async with family(body) as (_, _, run):
        assert await ended(run) == "failed"
        await pause(10)
        assert EVENTS == []


async def test_a_call_that_a_body_leaves_behind_as_it_returns_still_runs():
    async def body(agent, worker):
        HERE["task"] = asyncio.ensure_future(worker.work("x"))

    async with family(body) as (_, _, run):
        await run
        await pause(3)
        assert EVENTS == ["begin x", "x"]
