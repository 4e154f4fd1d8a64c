"""A replay neither repeats a run's calls nor mistakes one of them for another."""

import asyncio
import uuid

import pytest

import quorate
from quorate.hosts.queues.job import Job
from tests.async_tests import run_test
from tests.hosts.runs.children_support import (
    EVENTS,
    FAILING,
    HERE,
    Worker,
    ended,
    family,
    note,
    replay,
)
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


async def child(agent, recipient, label):
    await agent.agents.get(Worker, recipient).work(label)


async def job(agent, recipient, label):
    await agent.agents.queue(recipient).put(label, delivery="exactly_once")


async def tell(agent, recipient, label):
    agent.agents.get(Worker, recipient).options(delivery="exactly_once").tell.hear(label)


def body_of(call, labels):
    async def body(agent, worker):
        for label in labels.split():
            await call(agent, "other" if label == "elsewhere" else "worker", label)
        await quorate.receive("go")

    return body


async def effects(host):
    jobs = [one.value for name in ("worker", "other") for one in await host.queue(name).list()]
    return sorted(jobs + [event for event in EVENTS if not event.startswith("begin")])


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("call", [child, job, tell])
@pytest.mark.parametrize(
    "changed", ["fraud charge ship", "elsewhere ship", "ship", "charge x ship"]
)
async def test_a_call_at_the_position_of_another_suspends_the_run(call, changed):
    async with family(body_of(call, "charge ship")) as (_, host, run):
        await pause(2)
        HERE["body"] = body_of(call, changed)
        await replay(host, 1)
        await pause(2)
        assert run.status == "suspended"
        assert "patched" in run.describe()["suspended"]
        await run.retry()
        await pause(2)
        assert run.status == "suspended"
        assert await effects(host) == ["charge", "ship"]


@pytest.mark.parametrize("call", [child, job, tell])
async def test_a_resumed_run_repeats_no_call_that_has_other_arguments(call):
    async def body(agent, worker):
        for label in (uuid.uuid4().hex, "same", "same"):
            await call(agent, "worker", label)
            await quorate.sleep(3)

    async with family(body) as (_, host, run):
        await replay(host)
        assert await ended(run) == "suspended"
        await run.retry()
        await run
        assert "other arguments" in str((await run.timeline())["warning"])
        assert len(await effects(host)) == 3


@pytest.mark.parametrize("call", [child, job])
async def test_a_call_that_moves_into_another_task_suspends_the_run(call):
    async def moved(agent, worker):
        await asyncio.gather(call(agent, "worker", "charge"), call(agent, "worker", "fee"))

    async with family(body_of(call, "charge")) as (_, host, run):
        await pause(2)
        HERE["body"] = moved
        await replay(host, 1)
        await pause(2)
        assert (run.status, await effects(host)) == ("suspended", ["charge"])


async def test_an_unfinished_child_that_moves_into_another_task_is_not_started_again():
    async def body(agent, worker):
        await worker.work("charge", 60)

    async def moved(agent, worker):
        await asyncio.gather(body(agent, worker))

    async with family(body) as (_, host, run):
        await pause(2)
        HERE["body"] = moved
        await replay(host, 1)
        await pause(90)
        assert (run.status, await effects(host)) == ("suspended", ["charge"])


async def test_a_run_that_ends_with_its_replay_keeps_the_warning():
    async with family(body_of(child, "charge")) as (_, host, run):
        await pause(2)
        HERE["body"] = lambda agent, _: child(agent, "worker", "other")
        await replay(host, 1)
        assert await ended(run) == "suspended"
        await run.retry()
        await run
        assert "other arguments" in str((await run.timeline())["warning"])


@pytest.mark.parametrize("by_name", [False, True])
async def test_an_exactly_once_ask_is_handled_once_in_a_step(by_name):
    async def body(agent, worker):
        await worker.hear("plain")
        worker = (agent.agents.get("worker") if by_name else worker).options(
            delivery="exactly_once"
        )

        async def charge():
            answers = [await worker.hear("charge"), await worker.ask.hear("charge")]
            await note("end")
            return answers

        await worker.options(request_id="given").hear("named")
        FAILING["end"] = 2
        return await quorate.step("charge", charge, retry=3)

    async with family(body) as (_, _, run):
        assert await run == ["charge", "charge"]
        assert EVENTS == ["plain", "named", "charge", "charge", "end"]


class Collector(quorate.Agent):
    @quorate.durable
    async def collect(self):
        return [await quorate.receive("item") for _ in range(3)]


async def test_a_body_sends_to_a_run_once():
    async def body(agent, worker):
        await quorate.receive("go")
        started = HERE["runs"].get("collect")
        for item in ("same", "same", "last"):
            await started.send("item", item)
            await quorate.sleep(2)
        return await started

    async with family(body) as (_, host, run):
        host.agents.register(Collector)
        collector = host.agents.get(Collector, "collector")
        await host.runs.start(collector.collect(), request_id="collect")
        await run.send("go")
        await replay(host, 4)
        assert await run == ["same", "same", "last"]


@pytest.mark.parametrize("fails", [False, True])
async def test_the_result_of_a_job_outlasts_its_queue(fails):
    async def body(agent, worker):
        queue = agent.agents.queue("work", ttl=5, retry=1)
        jobs = [await queue.put("a", delivery="exactly_once")]
        jobs += await queue.put_many(["b"], delivery="exactly_once")
        results = await asyncio.gather(*jobs, return_exceptions=True)
        await quorate.receive("go")
        return [type(one).__name__ if isinstance(one, Exception) else one for one in results]

    async with family(body) as (_, host, run):
        FAILING["a"] = int(fails)
        working = asyncio.create_task(host.queue("work").work(note))
        await pause(3)
        await host.queue("work").purge(status="")
        await replay(host)
        await run.send("go")
        assert await run == ["JobFailed" if fails else "a", "b"]
        working.cancel()


@pytest.mark.parametrize("by_body", [False, True])
@pytest.mark.parametrize("detached", [False, True])
async def test_a_step_that_is_given_up_cancels_the_child_that_it_awaits(by_body, detached):
    async def body(agent, worker):
        async def wait(label):
            return await worker.options(detached=detached).work(label, 10)

        async def give_up():
            step = quorate.step("slow", wait, "slow", timeout=None if by_body else 2)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(step, 2 if by_body else None)

        await asyncio.gather(give_up(), quorate.step("other", wait, "other"))

    async with family(body) as (_, _, run):
        await run
        await pause(2)
        assert ("slow" in EVENTS, "undo begin slow" in EVENTS) == (detached, not detached)
        assert "other" in EVENTS


# --- injected bugs --------------------------------------------------------------------------------


def nothing(*_):
    pass


async def unrecorded(scope, id_, wait):
    job = wait()
    job.__class__ = Job
    return await job


SUSPENDS = test_a_call_at_the_position_of_another_suspends_the_run
ASKS_ONCE = test_an_exactly_once_ask_is_handled_once_in_a_step
CANCELS = test_a_step_that_is_given_up_cancels_the_child_that_it_awaits
WARNS = test_a_resumed_run_repeats_no_call_that_has_other_arguments
OUTLASTS = test_the_result_of_a_job_outlasts_its_queue


@pytest.mark.parametrize(
    ("target", "bug", "check"),
    [
        (
            "call_scopes.recipient_of",
            lambda _: "",
            lambda: run_test(SUSPENDS, call=job, changed="elsewhere ship"),
        ),
        (
            "call_scopes.BodyScope._check_changed",
            nothing,
            lambda: run_test(SUSPENDS, call=tell, changed="ship"),
        ),
        (
            "call_scopes.BodyScope._suspend",
            nothing,
            lambda: run_test(SUSPENDS, call=child, changed="fraud charge ship"),
        ),
        (
            "call_scopes.BodyScope._check_position",
            lambda *_, is_child: None,
            test_an_unfinished_child_that_moves_into_another_task_is_not_started_again,
        ),
        ("replay.body.Body.on_other_arguments", nothing, lambda: run_test(WARNS, call=child)),
        (
            "call_scopes.StepScope.request_id",
            lambda *_: uuid.uuid4().hex,
            lambda: run_test(ASKS_ONCE, by_name=False),
        ),
        ("run_handle_service.current_scope", nothing, test_a_body_sends_to_a_run_once),
        ("call_scopes.BodyScope.job_result", unrecorded, lambda: run_test(OUTLASTS, fails=False)),
        (
            "children.Children.cancel_awaited",
            nothing,
            lambda: run_test(CANCELS, by_body=False, detached=False),
        ),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, target, bug, check):
    monkeypatch.setattr(f"quorate.hosts.runs.{target}", bug)
    with pytest.raises((AssertionError, pytest.fail.Exception, quorate.QuorateError)):
        run_test(check)
