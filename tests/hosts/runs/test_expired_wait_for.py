"""A `wait_for` without time left never starts its coroutine, even if it is cancelled first."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.hosts.runs.journal import Journal
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.scripted import EFFECTS, fail, play, step

pytestmark = pytest.mark.runner(1, run=play)


async def wait(seconds=0):
    async def work():
        EFFECTS.append("started")

    await asyncio.wait_for(work(), seconds)


async def cancelled_by_a_timeout():
    with suppress(TimeoutError):
        async with asyncio.timeout(0):
            await wait()


async def cancelled_by_a_task():
    task = asyncio.create_task(wait())
    await asyncio.sleep(0)
    task.cancel()


async def cancelled_after_another_wait_for():
    with suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(wait())
            group.create_task(wait())


@pytest.mark.parametrize(
    "cancelled", [cancelled_by_a_timeout, cancelled_by_a_task, cancelled_after_another_wait_for]
)
async def test_neither_a_replay_nor_a_retry_starts_the_coroutine(stage, /, cancelled):
    async def body(_):
        await cancelled()
        await step("next")
        await quorate.receive("close")
        await quorate.step("ship", fail, "ship")

    await stage.start(body)
    await stage.replay()
    assert (stage.run.status, EFFECTS) == ("running", ["next"])
    await stage.run.send("close")
    await pause(1)
    await stage.run.retry()
    await pause(1)
    assert EFFECTS == ["next", "ship failed", "ship failed"]


@pytest.mark.parametrize("last_row", ["~timer 1", "~timer 2"])
async def test_a_restart_after_either_timer_row_keeps_the_decision(stage, /, last_row, monkeypatch):
    keep_step = Journal.keep_step

    async def keep_and_hang(journal, name, row, **options):
        await keep_step(journal, name, row, **options)
        if name == last_row:
            await asyncio.Future()

    async def body(_):
        await cancelled_by_a_timeout()
        await step("next")

    with monkeypatch.context() as patch:
        patch.setattr(Journal, "keep_step", keep_and_hang)
        await stage.start(body)
    assert EFFECTS == []
    await stage.replay()
    assert (stage.run.status, EFFECTS) == ("done", ["next"])


async def test_a_retry_of_the_outer_timeout_gives_the_wait_for_its_new_time(stage, /):
    times_left = iter([0, 5])

    async def body(_):
        async with asyncio.timeout(seconds := next(times_left)):
            await wait(seconds)

    await stage.start(body)
    await stage.run.retry()
    await stage.run
    assert EFFECTS == ["started"]
