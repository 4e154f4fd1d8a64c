"""Internal tasks start in the same order under every task factory."""

import asyncio
import inspect
from contextlib import suppress

import pytest

from quorate.core.system.tasks import end_tasks, start_task


@pytest.fixture(params=["default", "wrapping", "eager", "wrapping-eager"])
def loop(request):
    def wrapping(loop, work, **options):
        if "eager" in request.param:
            return asyncio.eager_task_factory(loop, work, **options)
        return asyncio.Task(work, loop=loop, **options)

    with asyncio.Runner() as runner:
        if request.param == "eager":
            runner.get_loop().set_task_factory(asyncio.eager_task_factory)
        elif request.param != "default":
            runner.get_loop().set_task_factory(wrapping)
        yield runner.get_loop()


def test_a_task_begins_after_its_owner_has_registered_it(loop):
    tasks = {}

    async def unregister():
        return tasks.pop("peer")

    async def main():
        task = tasks["peer"] = start_task(loop, unregister())
        assert await task is task

    loop.run_until_complete(main())


def test_work_that_is_cancelled_at_once_is_closed_without_running(loop):
    ran = []

    async def record():
        ran.append(True)

    async def main():
        work = record()
        task = start_task(loop, work)
        task.cancel()
        await asyncio.wait([task])
        assert (ran, inspect.getcoroutinestate(work)) == ([], inspect.CORO_CLOSED)

    loop.run_until_complete(main())


def test_work_that_ignores_its_cancellation_is_closed(loop):
    ended = []

    async def ignore_everything(started):
        started.set()
        for _ in range(4):
            with suppress(BaseException):
                await loop.create_future()
        ended.append(True)

    async def main():
        task = start_task(loop, ignore_everything(started := asyncio.Event()))
        await started.wait()
        assert await end_tasks([task], 0.01) == 1
        await asyncio.wait([task])
        assert ended

    loop.run_until_complete(main())
