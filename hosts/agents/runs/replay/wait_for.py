"""Stands in for `asyncio.wait_for` while callbacks of a body execute.

`wait_for` starts its coroutine only if time is left, and decides that before it calls the loop. A
timeout that is computed from the clock could therefore send a replay down another path.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, TypeVar

from quorate.hosts.agents.runs.replay.stack_inspection import inspect_caller
from quorate.hosts.agents.runs.steps import current_run

T = TypeVar("T")


async def wait_for(
    original: Callable[..., Awaitable[T]], fut: Awaitable[T], timeout: float | None
) -> T:
    """See `asyncio.wait_for`. Tasks are identified by this name, so it must stay the same."""
    run = current_run.get()
    if run is not None and timeout is not None and not inspect_caller(inspect.currentframe())[0]:
        timeout = run.recorded_timeout(timeout, is_done=asyncio.isfuture(fut) and fut.done())
    return await original(fut, timeout)


def install() -> None:
    """Shadow `asyncio.wait_for`, or the wrapper that instrumentation has put in its place."""
    current: Any = asyncio.wait_for
    if getattr(current, "func", None) is not wait_for:
        asyncio.wait_for = partial(wait_for, current)


def remove() -> None:
    """Restore `asyncio.wait_for`."""
    current: Any = asyncio.wait_for
    if type(current) is partial and current.func is wait_for:
        asyncio.wait_for = current.args[0]
