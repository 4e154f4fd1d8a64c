"""Waiting, for commands that run with an event loop or without one.

The law of this file: loading asyncio takes longer than most commands do, so it is never loaded for
them. What blocks is done by a thread that can be left behind, and without a loop a coroutine that
waits only here runs through in one step.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


def run_without_loop(main: Coroutine[Any, Any, T]) -> T:
    """Its result."""
    try:
        main.send(None)
    except StopIteration as end:
        return end.value
    raise RuntimeError("this command needs an event loop: see WITH_LOOP in main.py")


async def beside(work: Callable[[], T], timeout_s: float) -> T:
    """What `work()` gives or raises. Raises `TimeoutError`, and then it may still be going on."""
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
    raise raised[0] if raised else TimeoutError(f"silent for {timeout_s:g} s")


async def pause(seconds: float) -> None:
    await _wait(threading.Event(), seconds)


async def _wait(over: threading.Event, timeout_s: float) -> None:
    try:
        loop = sys.modules["asyncio"].get_running_loop()
    except (KeyError, RuntimeError):
        loop = None
    try:
        if loop is None:
            over.wait(timeout_s)
        else:
            await loop.run_in_executor(None, over.wait, timeout_s)
    finally:
        over.set()  # who is cancelled leaves no thread of the loop waiting
