"""Stands in for `asyncio.wait_for` while callbacks of a body execute.

`wait_for` starts its coroutine only if time is left, and decides that before it calls the loop. A
timeout that is computed from the clock could therefore send a replay down another path.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable
from typing import Final, TypeVar

from quorate.hosts.agents.runs.replay.stack_inspection import inspect_caller
from quorate.hosts.agents.runs.steps import current_run

T = TypeVar("T")

_original: Final = asyncio.wait_for


async def wait_for(fut: Awaitable[T], timeout: float | None) -> T:
    """See `asyncio.wait_for`. Tasks are identified by this name, so it must stay the same."""
    run = current_run.get()
    if run is not None and timeout is not None and not inspect_caller(inspect.currentframe())[0]:
        timeout = run.recorded_timeout(timeout, is_done=asyncio.isfuture(fut) and fut.done())
    return await _original(fut, timeout)


def install() -> None:
    """Shadow `asyncio.wait_for`, unless other code has replaced it."""
    if asyncio.wait_for is _original:
        asyncio.wait_for = wait_for


def remove() -> None:
    """Restore `asyncio.wait_for`."""
    if asyncio.wait_for is wait_for:
        asyncio.wait_for = _original
