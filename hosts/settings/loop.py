"""Runs the program's main coroutine on uvloop if it is installed, or else on asyncio's loop."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from quorate.core.system import platform


def loop_factory() -> Callable[[], asyncio.AbstractEventLoop] | None:
    """Return uvloop's loop factory, or None if uvloop is not installed."""
    platform.reserve_standard_descriptors()  # before any loop opens descriptors of its own
    try:
        import uvloop
    except ImportError:
        return None
    return uvloop.new_event_loop


def run[T](main: Coroutine[Any, Any, T]) -> T:
    """Run `main` to its end and return its result."""
    with asyncio.Runner(loop_factory=loop_factory()) as runner:
        return runner.run(main)
