"""Runs scenarios in virtual time, where sleeps are instant and a deadlock raises an error."""

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar

from quorate.bench.guard.virtual_loop import VirtualLoop

T = TypeVar("T")


def run_virtual(scenario: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine to its end in virtual time; tasks that are left over are an error."""
    loop = VirtualLoop()
    try:
        result = loop.run_until_complete(scenario)
        left = [task for task in asyncio.all_tasks(loop) if not task.done()]
        for task in left:
            task.cancel()
        if left:
            loop.run_until_complete(asyncio.wait(left))
        assert not left, f"tasks left over: {left}"
        return result
    finally:
        loop.close()
