"""When a simulated process ends, its loop discards the work that had not started."""

import asyncio
import gc
import warnings
from collections.abc import Callable

from quorate.chaos.virtual.loop import IncarnationLoop
from quorate.chaos.virtual.time import EventQueue, Incarnation, MachineClock, Process


def warned(scenario: Callable[[IncarnationLoop, Incarnation, EventQueue], object]) -> list[str]:
    """Python's warnings about the coroutines that a scenario leaves on its own loop."""
    queue = EventQueue()
    incarnation = Process(queue, MachineClock(queue, skew_s=0, rate=1), clock_offset_s=0)
    loop = IncarnationLoop(incarnation, lambda text: None)
    with warnings.catch_warnings(record=True) as said:
        warnings.simplefilter("always")
        scenario(loop, incarnation, queue)
        queue.run_until(1)
        loop.abandon()
        gc.collect()
    return [str(one.message) for one in said]


async def work() -> None:
    await asyncio.sleep(0)


def test_scheduled_work_is_closed_when_its_process_is_killed() -> None:
    def scenario(loop: IncarnationLoop, incarnation: Incarnation, queue: EventQueue) -> None:
        loop.create_task(work())
        incarnation.end()
        loop.end()

    assert warned(scenario) == []


def test_work_scheduled_during_cleanup_is_closed() -> None:
    async def tidy(loop: IncarnationLoop) -> None:
        try:
            await loop.create_future()
        finally:
            loop.create_task(work())

    def scenario(loop: IncarnationLoop, incarnation: Incarnation, queue: EventQueue) -> None:
        task = loop.create_task(tidy(loop))
        queue.run_until(0.5)
        incarnation.end()
        loop.abandon()
        assert not task.done()

    assert warned(scenario) == []
