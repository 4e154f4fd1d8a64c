"""Starts tasks, shields them from cancellation, and stops those that ignore it."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Coroutine, Iterable
from contextlib import asynccontextmanager, suppress
from contextvars import Context, copy_context
from typing import Any, Final

from quorate.core.errors import QuorateError, Timeout
from quorate.core.system.fence import current_fence


def start_task[T](
    loop: asyncio.AbstractEventLoop,
    work: Coroutine[Any, Any, T],
    *,
    name: str | None = None,
    context: Context | None = None,
) -> asyncio.Task[T]:
    """Create a task whose work begins only after this call has returned.

    The application may have installed an eager task factory. A task could then run, and even
    unregister itself, before its owner has registered it.

    Unless it is given a `context`, the task is not fenced by the locks of its creator.
    """
    if context is None and current_fence.get() is not None:
        context = copy_context()
        context.run(current_fence.set, None)
    if loop.get_task_factory() is None:
        return loop.create_task(work, name=name, context=context)
    has_returned = False

    async def deferred() -> T:
        if not has_returned:
            await asyncio.sleep(0)
        return await work

    task = loop.create_task(deferred(), name=name, context=context)
    has_returned = True
    # Python warns about a coroutine that never began, unless it is closed.
    task.add_done_callback(lambda _: _close(work), context=Context())
    return task


def loop_countdown(seconds: float) -> Callable[[], float]:
    """Like `clock.countdown`, by the running loop's clock, on which the caller's sleeps count."""
    now = asyncio.get_running_loop().time
    until = now() + seconds
    return lambda: max(0.0, until - now())


@asynccontextmanager
async def time_limit(seconds: float | None, failure: str) -> AsyncGenerator[None]:
    """Like `asyncio.timeout`, but raise `Timeout`, as in "`failure` within 5 s"."""
    limit = asyncio.timeout(seconds)
    try:
        async with limit:
            yield
    except TimeoutError:
        if not limit.expired():
            raise
        raise Timeout(f"{failure} within {seconds:g} s") from None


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
    _close(task.get_coro())


def _close(coroutine: Any) -> None:
    for _ in range(GOODBYES):
        with suppress(BaseException):
            coroutine.close()
            break


# --------------------------------------------------------------------------------------------------
# Shields work from cancellation.


def shield[T](awaitable: Awaitable[T]) -> asyncio.Future[T]:
    """Return a future with the outcome of an awaitable. Cancelling it leaves the awaitable running.

    `asyncio.shield` logs an error if the awaitable fails after a waiter was cancelled, even if
    another waiter handles it. That is routine here: several callers share one task, and any of them
    may time out.
    """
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


async def run_to_completion[T](work: Awaitable[T]) -> T:
    """Finish `work` even if cancelled once, and then propagate the cancellation."""
    task = asyncio.ensure_future(work)
    try:
        return await shield(task)
    except asyncio.CancelledError:
        await asyncio.wait([task])
        raise


def resolve(future: asyncio.Future[Any] | None, value: object = None) -> None:
    """Set the result of `future`, unless there is none or it is done."""
    if future is not None and not future.done():
        future.set_result(value)


def settle(future: asyncio.Future[Any], error: BaseException | None) -> None:
    """End a future with an error, or else with None, unless it is done."""
    if error is None:
        resolve(future)
    elif not future.done():
        future.set_exception(error)


async def answers_of[K, T](keys: Iterable[K], ask: Callable[[K], Awaitable[T]]) -> dict[K, T]:
    """Ask about all keys at once, and omit those for which `ask` raises a `QuorateError`."""
    answers: dict[K, T] = {}

    async def ask_one(key: K) -> None:
        with suppress(QuorateError):
            answers[key] = await ask(key)

    await asyncio.gather(*map(ask_one, keys))
    return answers


def retrieve_error(future: asyncio.Future[Any]) -> None:
    """Mark a future's error as retrieved, so that asyncio does not log it if nobody waits."""
    if not future.cancelled():
        future.exception()
