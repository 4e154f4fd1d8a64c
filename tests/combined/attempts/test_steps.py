"""The attempts of steps and undo functions survive moves and restarts."""

import asyncio
from contextvars import ContextVar

import pytest

import quorate
from quorate.hosts.runs.executor import LiveExecutor
from quorate.hosts.runs.journal import Journal
from quorate.hosts.runs.rows import FAILED
from tests.combined.attempts.support import (
    handle_a_failed_task_group,
    is_cancelled_after_a_task_group,
)
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.scripted import EFFECTS, Scripted, fail, play, step, take_back

pytestmark = [pytest.mark.slow, pytest.mark.runner(1, run=play)]

SLOW = quorate.Retry(3, delay=20, delay_max=20)


async def fail_in_turn(self, what):
    await fail(what)


def check_attempts_survive(hosts, own):
    async def body(agent):
        await quorate.step("call", agent.fail_in_turn if own else fail, "call", retry=SLOW)

    async def scenario(stage):
        await stage.start(body)
        await stage.replay()
        assert len(EFFECTS) == 1, "the backoff was cut short"
        for _ in range(8):
            await stage.replay(wait_s=5)
        assert (stage.run.status, len(EFFECTS)) == ("failed", 3)
        assert not [name for name in stage.rows() if name.startswith(FAILED)]
        assert [one.step async for one in stage.run.watch()] == ["call"]
        await stage.run.retry()
        await pause(45)
        assert (stage.run.status, len(EFFECTS)) == ("failed", 6)

    play(scenario, hosts)


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize(("hosts", "own"), [(1, False), (3, True), (5, False)])
def test_a_step_keeps_its_attempts_and_its_backoff(hosts, own, monkeypatch):
    monkeypatch.setattr(Scripted, "fail_in_turn", fail_in_turn, raising=False)
    check_attempts_survive(hosts, own)


def test_injected_bug_failures_are_kept_in_memory_only(monkeypatch):
    async def forget(*_):
        pass

    monkeypatch.setattr(Journal, "keep_failures", forget)
    with pytest.raises(AssertionError, match="cut short"):
        check_attempts_survive(3, False)


async def cannot_undo(what):
    await fail(f"undo {what}")


@pytest.mark.parametrize("code_is_gone", [False, True])
@pytest.mark.runner(run=play)
async def test_an_undo_has_its_own_retry(stage, /, code_is_gone):
    async def body(_):
        await step("charge", undo=cannot_undo, undo_retry=quorate.Retry(2, delay=1))
        await quorate.receive("never")

    async def other_body(_):
        await step("something else")

    await stage.start(body)
    if code_is_gone:
        await stage.replay(other_body)
    await stage.run.cancel()
    await pause(10)
    await asyncio.gather(stage.run, return_exceptions=True)
    assert EFFECTS == ["charge", "undo charge failed", "undo charge failed"]
    assert stage.run.not_undone() == ["charge"]


async def test_a_step_without_retry_lets_the_body_handle_an_open_breaker(stage, /):
    async def refused():
        raise quorate.BreakerOpen("open", retry_after=3600)

    async def body(_):
        try:
            return await quorate.step("primary", refused)
        except quorate.BreakerOpen:
            return await step("fallback")

    await stage.start(body)
    assert (stage.run.status, await stage.run) == ("done", "fallback")


async def test_a_failed_task_group_does_not_make_a_later_attempt_look_cancelled(stage, /):
    async def flaky():
        EFFECTS.append("start")
        if len(EFFECTS) == 1:
            async with asyncio.TaskGroup() as group:
                group.create_task(asyncio.wait_for(pause(1), 0.1))
        if len(EFFECTS) == 2:
            raise asyncio.CancelledError

    await stage.start(lambda _: quorate.step("flaky", flaky, retry=3))
    assert (stage.run.status, len(EFFECTS)) == ("done", 3)


async def cancels_its_task():
    asyncio.current_task().cancel()
    await pause(1)


async def raises_generator_exit():
    raise GeneratorExit


async def awaits_a_task_that_raises_generator_exit():
    await asyncio.create_task(raises_generator_exit())


async def exits():
    raise SystemExit


@pytest.mark.parametrize(
    "ending",
    [
        is_cancelled_after_a_task_group,
        cancels_its_task,
        raises_generator_exit,
        awaits_a_task_that_raises_generator_exit,
        exits,
    ],
)
async def test_steps_and_undos_get_all_their_attempts_however_they_end(stage, /, ending):
    async def attempt(what):
        EFFECTS.append(what)
        await ending()

    async def body(_):
        await step("first", undo=take_back)
        await step("second", undo=attempt, undo_retry=3)
        await quorate.step("third", attempt, "third", retry=3)

    await stage.start(body, wait_s=10)
    assert ["first", "second", *["third"] * 3, *["second"] * 3, "undo first"] == EFFECTS
    assert (stage.run.status, stage.run.not_undone()) == ("failed", ["second"])


@pytest.mark.parametrize("own", [False, True])
def test_a_step_times_out_after_it_has_handled_a_failed_task_group(own, monkeypatch):
    async def hang(_=None):
        EFFECTS.append("start")
        await handle_a_failed_task_group()
        await pause(100)

    async def body(agent):
        with pytest.raises(quorate.Timeout):
            await quorate.step("hang", agent.hang if own else hang, retry=3, timeout=1)

    async def scenario(stage):
        await stage.start(body, wait_s=10)
        assert (stage.run.status, len(EFFECTS)) == ("done", 3)

    monkeypatch.setattr(Scripted, "hang", hang, raising=False)
    play(scenario, 1)


async def cancels_its_task_and_returns():
    asyncio.current_task().cancel()


async def has_its_task_cancelled_during_the_commit():
    asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("hosts", [1, 3])
@pytest.mark.parametrize(
    "ending",
    [
        handle_a_failed_task_group,
        cancels_its_task_and_returns,
        has_its_task_cancelled_during_the_commit,
    ],
)
@pytest.mark.runner(run=play, forward=["hosts"])
async def test_a_result_is_recorded_whatever_the_step_has_done_to_its_task(stage, /, ending, hosts):
    async def attempt():
        EFFECTS.append("attempt")
        await ending()
        return 7

    await stage.start(lambda _: quorate.step("one", attempt, retry=3))
    assert (await stage.run, EFFECTS) == (7, ["attempt"])


async def test_an_attempt_does_not_see_the_context_variables_of_an_earlier_one(stage, /):
    variable = ContextVar("variable", default="")

    async def attempt():
        EFFECTS.append(variable.get())
        variable.set("attempt")
        raise OSError

    async def body(_):
        variable.set("body")
        await quorate.step("one", attempt, retry=3)

    await stage.start(body, wait_s=10)
    assert EFFECTS == ["body"] * 3


def test_a_step_that_succeeds_at_once_needs_one_task(monkeypatch):
    async def attempt():
        return asyncio.current_task().get_coro().__qualname__

    async def scenario(stage):
        await stage.start(lambda _: quorate.step("one", attempt))
        assert await stage.run == "LiveExecutor._begin"

    monkeypatch.delattr(LiveExecutor, "_hand_on")
    play(scenario, 1)


@pytest.mark.parametrize("step_first", [False, True])
async def test_cancelling_all_tasks_of_a_run_is_not_a_failure_of_its_step(stage, /, step_first):
    tasks = []

    async def attempt():
        tasks.append(asyncio.current_task())
        await pause(10)

    await stage.start(lambda _: quorate.step("one", attempt))
    tasks.append(stage.host.runtime.agents.parts.local_runs._live["r"]._task)
    for task in tasks if step_first else tasks[::-1]:  # as the end of `asyncio.run` does
        task.cancel()
    await pause(2)
    assert "one" not in stage.rows()
