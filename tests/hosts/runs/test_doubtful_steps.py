"""A step with an undo that has had an effect is undone, or the run names it."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.hosts.runs.doubtful_steps import DoubtfulSteps
from quorate.hosts.runs.rows import NAME_BYTES_MAX
from tests.hosts.runs.children_support import (
    EVENTS,
    FAILING,
    Parent,
    ended,
    family,
    note,
    run_scenario,
    undo,
)
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


async def charge(*seconds):
    """Take effect, and then wait for the answer. Each attempt takes the next of `seconds`."""
    attempt = EVENTS.count("charge")
    EVENTS.append("charge")
    await pause(seconds[min(attempt, len(seconds) - 1)])
    return await note("paid")


async def charge_in_turn(self, *seconds):
    await self.state.put("charged", True)
    return await charge(*seconds)


@pytest.fixture(autouse=True)
def method_step(monkeypatch):
    monkeypatch.setattr(Parent, "_charge", charge_in_turn, raising=False)


def order(*seconds, is_method=False, name="charge", on_cancel="stop", **options):
    async def body(agent, worker):
        function = agent._charge if is_method else charge
        await quorate.step(name, function, *seconds, undo=undo, on_cancel=on_cancel, **options)
        await quorate.receive("delivered")

    return body


def reports(run, caplog):
    """Return the run's warning, after checking that `quorate.failures` has logged the same."""
    warning = run.describe()["warning"]
    logged = [record.getMessage() for record in caplog.records if record.name == "quorate.failures"]
    expected = [] if warning is None else [f"run 'p': {warning}"]
    assert [text for text in logged if "so it is not undone" in text] == expected
    return warning


async def cancelled(body):
    async with family(body) as (_, _, run):
        await pause(1)
        await run.cancel()
        assert await ended(run) == "cancelled"
        return run.describe()["warning"]


async def cancelled_step_is_named(caplog, **options):
    async with family(order(3, **options)) as (_, _, run):
        await pause(1)
        await run.cancel()
        assert await ended(run) == "cancelled"
        assert EVENTS == ["charge"]
        assert "'charge' was cancelled" in (reports(run, caplog) or "")
        assert "'p/charge'" in run.describe()["warning"]

        await run.retry()
        await run.send("delivered")
        await run
        assert run.describe()["warning"] is None


@pytest.mark.parametrize("is_method", [False, True])
def test_a_cancelled_step_is_named_until_it_has_a_result(is_method, caplog):
    run_scenario(cancelled_step_is_named(caplog, is_method=is_method))


def test_a_missing_report_is_noticed(monkeypatch, caplog):
    monkeypatch.setattr(DoubtfulSteps, "_report", lambda *_: pause(0))
    with pytest.raises(AssertionError):
        run_scenario(cancelled_step_is_named(caplog))


def test_a_step_with_the_longest_name_is_named():
    async def scenario():
        name = "x" * NAME_BYTES_MAX
        assert name in await cancelled(order(3, name=name))

    run_scenario(scenario())


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("is_method", [False, True])
@pytest.mark.parametrize("seconds", [3, 90])
def test_a_step_that_asks_to_finish_is_undone(seconds, is_method):
    async def scenario():
        body = order(seconds, is_method=is_method, on_cancel="finish", timeout=100)
        assert await cancelled(body) is None
        assert EVENTS == ["charge", "paid", "undo paid"]

    run_scenario(scenario())


def test_a_finishing_step_that_is_declined_is_neither_retried_nor_named():
    async def scenario():
        FAILING["paid"] = 1
        assert await cancelled(order(3, on_cancel="finish", retry=3)) is None
        assert EVENTS == ["charge"]

    run_scenario(scenario())


def test_a_step_that_does_not_finish_in_time_is_named():
    async def scenario():
        assert "'charge' did not finish" in await cancelled(order(200, on_cancel="finish"))

    run_scenario(scenario())


def test_an_invalid_on_cancel_is_refused():
    async def scenario():
        async with family(order(0, on_cancel="wait")) as (_, _, run):
            with pytest.raises(quorate.UsageError, match="on_cancel="):
                await run

    run_scenario(scenario())


@pytest.mark.parametrize(("is_method", "outcome"), [(False, "unknown"), (True, "not_applied")])
def test_a_step_that_times_out_is_retried_and_then_named(is_method, outcome, caplog):
    async def scenario():
        async with family(order(9, is_method=is_method, timeout=2, retry=2)) as (_, _, run):
            with pytest.raises(quorate.Timeout) as caught:
                await run
            assert caught.value.outcome == outcome
            assert EVENTS == ["charge", "charge"]
            assert "'charge' timed out" in reports(run, caplog)

    run_scenario(scenario())


def test_a_timeout_that_the_body_handles_is_named_too(caplog):
    async def body(agent, worker):
        with suppress(TimeoutError):
            step = quorate.step("charge", charge, 9, undo=undo, on_cancel="stop")
            await asyncio.wait_for(step, 2)
        await quorate.sleep(100)

    async def scenario():
        async with family(body) as (_, _, run):
            await run
            assert "'charge' was cancelled" in reports(run, caplog)

    run_scenario(scenario())


@pytest.mark.parametrize("is_declined", [False, True])
def test_a_timed_out_attempt_counts_only_if_no_later_one_succeeds(is_declined, caplog):
    async def scenario():
        body = order(9, 0, timeout=2, retry=quorate.Retry(2, delay=10))
        async with family(body) as (_, host, run):
            FAILING["paid"] = int(is_declined)
            await pause(3)
            await host.agents.move("parent", "c")
            await run.send("delivered")
            assert await ended(run) == ("failed" if is_declined else "done")
            assert ("'charge' was" in (reports(run, caplog) or "")) == is_declined

    run_scenario(scenario())


def test_an_earlier_step_compensates_a_timed_out_charge_by_its_key():
    async def body(agent, worker):
        key = await quorate.step("key", quorate.request_id.get, undo=undo)
        await quorate.step("charge", charge_under, key, timeout=2)

    async def charge_under(key):
        await note(key)
        await pause(9)

    async def scenario():
        async with family(body) as (_, _, run):
            await ended(run)
            await run.retry()
            assert await ended(run) == "failed"
            assert EVENTS == ["p/key", "undo p/key", "p/~0.1/key", "undo p/~0.1/key"]
            assert run.describe()["warning"] is None

    run_scenario(scenario())


async def kill(cluster):
    await cluster.kill("b")


async def move(cluster):
    await cluster.hosts["a"].agents.move("parent", "c", timeout=5)


@pytest.mark.parametrize(("interrupt", "is_method"), [(kill, False), (kill, True), (move, False)])
@pytest.mark.parametrize("then", ["cancelled", "failed", "done"])
def test_an_interrupted_step_is_named_unless_it_gets_a_result(interrupt, is_method, then, caplog):
    async def scenario():
        async with family(order(100, 5, is_method=is_method)) as (cluster, _, run):
            FAILING["paid"] = int(then == "failed")
            await pause(1)
            await interrupt(cluster)
            await (run.cancel(retry=9) if then == "cancelled" else run.send("delivered", retry=9))
            assert await ended(run) == then
            assert ("'charge' was" in (reports(run, caplog) or "")) == (then != "done")

    run_scenario(scenario())


@pytest.mark.parametrize("interrupt", [kill, move])
def test_a_declined_step_that_began_after_a_failover_is_not_named(interrupt, caplog):
    async def body(agent, worker):
        await quorate.step("reserve", note, "reserved", undo=undo)
        await quorate.receive("go")
        await quorate.step("charge", charge, 0, undo=undo)

    async def scenario():
        async with family(body) as (cluster, _, run):
            FAILING["paid"] = 1
            await pause(2)
            await interrupt(cluster)
            await run.send("go", retry=9)
            assert await ended(run) == "failed"
            assert reports(run, caplog) is None

    run_scenario(scenario())


@pytest.mark.parametrize("then", ["cancelled", "failed", "done"])
def test_a_moved_step_that_awaits_a_child_is_named_only_if_it_is_cancelled(then, caplog):
    async def body(agent, worker):
        await quorate.step("work", worker.work, "x", 9, undo=undo)

    async def scenario():
        async with family(body) as (cluster, _, run):
            FAILING["x"] = int(then == "failed")
            await pause(1)
            await move(cluster)
            await pause(1)
            if then == "cancelled":
                await run.cancel()
            assert await ended(run) == then
            assert (reports(run, caplog) is not None) == (then == "cancelled")

    run_scenario(scenario())


@pytest.mark.parametrize("then", ["done", "cancelled"])
def test_a_step_that_finishes_after_the_body_gave_up_on_it_is_undone_or_named(then, caplog):
    async def body(agent, worker):
        with suppress(TimeoutError):
            step = quorate.step("charge", charge, 3, undo=undo, on_cancel="finish")
            await asyncio.wait_for(step, 1)
        await quorate.sleep(20)

    async def scenario():
        async with family(body) as (cluster, _, run):
            await pause(5)
            await move(cluster)
            if then == "cancelled":
                await run.cancel()
            assert await ended(run) == then
            assert ("undo paid" in EVENTS) == (reports(run, caplog) is None) == (then != "done")

    run_scenario(scenario())
