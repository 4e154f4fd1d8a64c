"""Shields futures from cancellation, and stops tasks that may ignore it."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Collection, Iterable
from contextlib import suppress
from typing import Any, Final, TypeVar


async def cancel_and_wait(tasks: Collection[asyncio.Future[Any]]) -> list[Any]:
    """Cancel the tasks, and return the result or error of each. For user code, see `end_tasks`."""
    for task in tasks:
        task.cancel()
    return await asyncio.gather(*tasks, return_exceptions=True)


# --------------------------------------------------------------------------------------------------
# Stops tasks that run user code, which may ignore cancellation.
#
# Stopping takes a bounded time and leaves none of the tasks running, so they cannot block the
# shutdown of the event loop.

GOODBYES: Final = 3
"""How many times to close a coroutine that keeps running."""


async def end_tasks(tasks: Iterable[asyncio.Task[Any]], within_s: float) -> int:
    """Cancel the tasks and wait until they have ended.

    A task that still runs after `within_s` seconds has its coroutine closed, which runs its
    `finally` blocks. Returns the number of such tasks.
    """
    mine = [task for task in tasks if task is not asyncio.current_task()]
    for task in mine:
        task.cancel()
    if not mine:
        return 0
    _, stubborn = await asyncio.wait(mine, timeout=within_s)
    for task in stubborn:
        close_coroutine(task)
        task.cancel()  # schedules another step, in which the task finds its coroutine closed
    if stubborn:
        await asyncio.wait(stubborn, timeout=within_s)
    for task in stubborn:
        if task.done() and not task.cancelled():
            task.exception()  # retrieve the error caused by closing its coroutine
    return len(stubborn)


def close_coroutine(task: asyncio.Task[Any]) -> None:
    """Close the task's coroutine, which `except CancelledError` cannot catch."""
    coroutine: Any = task.get_coro()
    for _ in range(GOODBYES):
        with suppress(BaseException):
            coroutine.close()
            break


# --------------------------------------------------------------------------------------------------
# `asyncio.shield` with the same behaviour on every supported Python.
#
# On Python 3.14, `asyncio.shield` logs an error whenever the shielded task fails after a waiter was
# cancelled, even if another waiter handles the exception. That is routine here: several callers
# share one task, and any of them may time out.

T = TypeVar("T")


def shield_without_logging(awaitable: Awaitable[T]) -> asyncio.Future[T]:
    """Shield an awaitable as `asyncio.shield` does before Python 3.14."""
    inner = asyncio.ensure_future(awaitable)
    if inner.done():
        return inner
    outer: asyncio.Future[T] = inner.get_loop().create_future()

    def copy_outcome(_: object) -> None:
        error = None if inner.cancelled() else inner.exception()
        if outer.done():
            return
        if inner.cancelled():
            outer.cancel()
        elif error is not None:
            outer.set_exception(error)
        else:
            outer.set_result(inner.result())

    inner.add_done_callback(copy_outcome)
    outer.add_done_callback(lambda _: inner.remove_done_callback(copy_outcome))
    return outer


shield: Final = shield_without_logging if sys.version_info >= (3, 14) else asyncio.shield
"""Returns a future with the outcome of an awaitable. Cancelling it leaves the awaitable running."""
