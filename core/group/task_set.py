"""Keeps a component's background tasks referenced until they end."""

import asyncio
from collections.abc import Coroutine
from typing import Any

from quorate.core.group.loop_guard import LoopGuard


class TaskSet(set[asyncio.Task[Any]]):
    """The unfinished tasks of one component.

    Args:
        own_loop: Runs the tasks.
        name: The name of each task.
    """

    def __init__(self, own_loop: LoopGuard, name: str) -> None:
        self._own_loop, self._name = own_loop, name

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run `work` in a new task, and return it. Raises `UsageError` on another loop."""
        task = self._own_loop.create_task(work, self._name)
        self.add(task)
        task.add_done_callback(self.discard)
        return task

    def cancel(self) -> None:
        """Cancel all tasks, without waiting for them to end."""
        for task in self:
            task.cancel()

    async def wait(self) -> None:
        """Wait until the present tasks have ended, and ignore their errors."""
        await asyncio.gather(*self, return_exceptions=True)
