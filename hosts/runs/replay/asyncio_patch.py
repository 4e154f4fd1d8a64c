"""Replaces `asyncio.wait_for` and `asyncio.sleep` while callbacks of a body execute.

Both decide whether time is left before they call the loop. A duration that is computed from the
clock could therefore send a replay down another path. A program may hold these functions under any
name, so their code is exchanged, and not the attributes of the module.
"""

import asyncio
import sys
import threading
from collections.abc import Awaitable, Callable
from types import FunctionType
from typing import Any, Final

from quorate.hosts.runs.replay.stack_inspection import inspect_caller, module_of
from quorate.hosts.runs.steps import current_run

Original = Callable[..., Awaitable[object]]
Recorded = Callable[..., float | None]
_frame: Final = sys._getframe  # pyright: ignore[reportPrivateUsage]
_lock: Final = threading.Lock()
_installers: Final = set[object]()
"""There are several if hosts run in different threads."""


# These two run with the globals of `asyncio.tasks`, so they get what they need as defaults.
async def _wait_for(fut: object, timeout: float, *, plain: Original, recorded: Recorded) -> object:
    return await plain(fut, recorded(fut, timeout))


async def _sleep(delay: float, result: object, *, plain: Original, recorded: Recorded) -> object:
    return await plain(recorded(delay), result)


def _recorded_timeout(fut: object, timeout: float | None) -> float | None:
    run = current_run.get()
    if run is None or timeout is None or inspect_caller(_frame())[0]:
        return timeout
    return run.recorded_timeout(timeout, is_done=asyncio.isfuture(fut) and fut.done())


def _recorded_delay(delay: float) -> float:
    run = current_run.get()
    if run is None or inspect_caller(_frame())[0]:
        return delay
    return run.recorded_delay(delay, module_of(_frame(2)))


_REPLACEMENTS: Final[tuple[tuple[Any, Original, Recorded], ...]] = (
    (asyncio.tasks.wait_for, _wait_for, _recorded_timeout),
    (asyncio.tasks.sleep, _sleep, _recorded_delay),
)


def install(installer: object) -> None:
    """Give both functions the code of their replacements."""
    with _lock:
        for function, replacement, recorded in () if _installers else _REPLACEMENTS:
            plain = FunctionType(function.__code__, function.__globals__)
            function.__kwdefaults__ = {"plain": plain, "recorded": recorded}
            function.__code__ = replacement.__code__
        _installers.add(installer)


def remove(installer: object) -> None:
    """Restore both functions, unless another installer still needs the replacements."""
    with _lock:
        _installers.remove(installer)
        for function, _, _ in () if _installers else _REPLACEMENTS:
            defaults: Any = function.__kwdefaults__
            function.__code__ = defaults["plain"].__code__
            function.__kwdefaults__ = None
