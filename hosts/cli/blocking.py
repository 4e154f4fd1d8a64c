"""Wait functions that work with or without an event loop.

Importing asyncio takes longer than most commands run, so those commands avoid it. Blocking work
runs in a daemon thread that can be abandoned. Without a loop, a coroutine that waits only through
this module completes in a single step.
"""

import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any


def run_without_loop[T](main: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never suspends, and return its result."""
    try:
        main.send(None)
    except StopIteration as end:
        return end.value
    raise RuntimeError("this command needs an event loop: see WITH_LOOP in main.py")


async def beside[T](work: Callable[[], T], timeout_s: float) -> T:
    """Run `work()` in a thread, and return its result or raise its error.

    Raises `TimeoutError` after `timeout_s`; the work may then still be running.
    """
    given: list[T] = []
    raised: list[Exception] = []
    over = threading.Event()

    def do() -> None:
        try:
            given.append(work())
        except Exception as error:
            raised.append(error)
        over.set()

    threading.Thread(target=do, daemon=True).start()
    await _wait(over, timeout_s)
    if given:
        return given[0]
    raise raised[0] if raised else TimeoutError(f"no response for {timeout_s:g} s")


async def pause(seconds: float) -> None:
    await _wait(threading.Event(), seconds)


async def _wait(over: threading.Event, timeout_s: float) -> None:
    try:
        loop = sys.modules["asyncio"].get_running_loop()
    except KeyError, RuntimeError:
        loop = None
    try:
        if loop is None:
            over.wait(timeout_s)
        else:
            await loop.run_in_executor(None, over.wait, timeout_s)
    finally:
        over.set()  # On cancellation, this releases the executor's thread.
