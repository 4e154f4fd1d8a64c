"""What a parent learns about its children, and what a changed child call does to its replay."""

import asyncio
import gc
import warnings
from contextlib import nullcontext, suppress

import pytest

import quorate
from quorate.hosts.cli.deploy_check.backup_runs import Snapshot
from quorate.hosts.cli.deploy_check.check import RunCheck
from tests.hosts.runs.children_support import (
    EVENTS,
    FAILING,
    HERE,
    Parent,
    Worker,
    awaited,
    by_name,
    children_of,
    ended,
    family,
    note,
    replay,
    run_scenario,
    started,
)
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


async def failed_undo_shows(form=awaited, *, cancels=True):
    async def refund(_):
        await note("refund")

    async def body(agent, worker, is_child=False):
        if is_child:
            await quorate.step("charge", note, "charge", undo=refund, undo_retry=1)
            await quorate.sleep(10)
            return await quorate.step("ship", note, "ship")
        call = agent.agents.get(Parent, "other").play(True)
        return await (call if form is awaited else await HERE["runs"].start(call))

    FAILING.update(refund=2, ship=int(not cancels))
    async with family(body) as (_, host, run):
        await pause(5)
        if cancels:
            await run.cancel()
        await ended(run)
        name = f"child {children_of(host)[0].id}"
        for _ in range(2):
            assert run.not_undone() == [name]
            assert f"{name!r} could not be undone" in run.describe()["error"]
            last = (await run.timeline())["entries"][-1]
            assert (last["kind"], last["name"], last["status"]) == ("undo", name, "failed")
            assert "step 'charge' could not be undone" in last["error"]
            await run.cancel()
            await ended(run)
        assert EVENTS == ["charge", "refund"]
        assert run.not_undone() == children_of(host)[0].not_undone() == []
        await run.retry()
        assert await run == "ship"
        assert "undo" not in [entry["kind"] for entry in (await run.timeline())["entries"]]


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("form", [awaited, started])
@pytest.mark.parametrize("cancels", [False, True])
def test_the_failed_undo_of_a_child_shows_in_its_parent_until_cancel_repeats_it(form, cancels):
    run_scenario(failed_undo_shows(form, cancels=cancels))


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("form", [awaited, started])
@pytest.mark.parametrize(("on_cancel", "status"), [("stop", "cancelled"), ("finish", "done")])
async def test_on_cancel_says_whether_a_child_ends_with_its_parent(form, on_cancel, status):
    async def body(agent, worker):
        return await form(agent, worker.options(on_cancel=on_cancel), "x", 10)

    async with family(body) as (_, host, run):
        await pause(3)
        await run.cancel()
        assert await ended(children_of(host)[0]) == status


async def error_has_unknown_outcome(how="fail", *, in_step=False):
    outcomes = []

    async def call(agent, worker):
        try:
            await by_name(agent, worker, "x", 5)
        except quorate.QuorateError as error:
            outcomes.append(error.outcome)

    async def body(agent, worker):
        await (quorate.step("call", call, agent, worker) if in_step else call(agent, worker))
        await quorate.receive("go")

    FAILING["x"] = 1
    async with family(body) as (_, host, _):
        await pause(3)
        if how == "cancel":
            await children_of(host)[0].cancel()
        await pause(5)
        await replay(host, 1)
        await pause(2)
        assert outcomes == ["unknown"] * (1 if in_step else 2)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("how", ["fail", "cancel"])
@pytest.mark.parametrize("in_step", [False, True])
def test_the_error_of_a_started_child_does_not_say_not_applied(how, in_step):
    run_scenario(error_has_unknown_outcome(how, in_step=in_step))


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_only_a_call_that_the_body_forgot_warns(is_forgotten):
    async def body(agent, worker):
        asyncio.ensure_future(worker.work("cancelled")).cancel()
        call = worker.work("late")
        await quorate.sleep(5)
        if not is_forgotten:
            await call

    async def scenario():
        async with family(body) as (_, host, run):
            await replay(host)
            await run

    gc.collect()
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        run_scenario(scenario())
        gc.collect()
    assert sum("never awaited" in str(one.message) for one in caught) == is_forgotten


# --- changed calls --------------------------------------------------------------------------------


async def other_method_suspends(form=awaited, seconds=100, *, inserts=False):
    async def old(agent, worker):
        await form(agent, worker, "x", seconds)
        await quorate.receive("go")

    async def new(agent, worker):
        await worker.speak()
        await (old(agent, worker) if inserts else quorate.receive("go"))

    async with family(old) as (_, host, run):
        await pause(3)
        HERE["body"] = new
        await replay(host, 1)
        await pause(15)
        assert run.status == "suspended"
        assert "speak" in run.describe()["suspended"]
        assert len(children_of(host)) == 1


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("form", [awaited, started])
@pytest.mark.parametrize("seconds", [0, 100])
@pytest.mark.parametrize("inserts", [False, True])
def test_a_call_of_another_method_suspends_the_run(form, seconds, inserts):
    run_scenario(other_method_suspends(form, seconds, inserts=inserts))


@pytest.mark.parametrize("is_patched", [False, True])
async def test_a_call_that_started_no_child_does_not_suspend_the_run(is_patched):
    async def old(agent, worker):
        with suppress(TimeoutError):
            await asyncio.wait_for(agent.agents.get(Worker, "absent").speak(), 0)
        with suppress(quorate.Refused):
            await worker.options(request_id="p").speak()
        if HERE["body"] is new and quorate.patched("speak"):
            await worker.speak()
        return await worker.work("x", 10)

    async def new(agent, worker):
        return await old(agent, worker)

    async with family(old) as (_, host, run):
        await pause(3)
        HERE["body"] = new if is_patched else old
        await replay(host)
        assert await run == "x"


async def test_a_call_that_is_cancelled_at_once_does_not_suspend_the_run():
    async def body(agent, worker):
        async def speak():
            try:
                await worker.speak()
            except asyncio.CancelledError:
                return await worker.work("clean", 10)

        task = asyncio.create_task(speak())
        await asyncio.sleep(0)
        task.cancel()
        return await task

    async with family(body) as (_, host, run):
        await replay(host)
        assert await run == "clean"


@pytest.mark.parametrize("seconds", [0, 100])
async def test_run_check_lists_another_method_and_other_arguments(seconds):
    def body_of(call):
        async def body(agent, worker):
            await call(worker)
            await quorate.receive("go")

        return body

    async def check(host, call):
        HERE["body"] = body_of(call)
        report = await RunCheck([Parent, Worker]).of(Snapshot(host.runtime.group.machine, iter(())))
        assert not report.not_checked
        return len(report.suspended), len(report.warnings)

    async with family(body_of(lambda worker: worker.work("x", seconds))) as (_, host, _):
        await pause(3)
        assert await check(host, lambda worker: worker.work("x", seconds)) == (0, 0)
        assert await check(host, lambda worker: worker.speak()) == (1, 0)
        assert await check(host, lambda worker: worker.work("y", seconds)) == (1, 0)


# --- injected bugs --------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("target", "bug", "scenario"),
    [
        ("compensation._children_to_undo", lambda *_: {}, failed_undo_shows),
        ("child_call.OutcomeTracker", lambda **_: nullcontext(), error_has_unknown_outcome),
        ("call_scopes.BodyScope._check_position", lambda *_, is_child: None, other_method_suspends),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, target, bug, scenario):
    monkeypatch.setattr(f"quorate.hosts.runs.{target}", bug)
    with pytest.raises(AssertionError):
        run_scenario(scenario())


async def test_a_step_may_start_an_independent_run_with_on_cancel():
    async def body(agent, worker):
        async def start():
            call = worker.options(on_cancel="finish").work("x")
            return (await agent.agents.runs.start(call, request_id="independent")).id

        return await quorate.step("start", start)

    async with family(body) as (_, _, run):
        assert await run == "independent"
