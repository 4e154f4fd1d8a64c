"""Cancels a block when its lock, leadership or linked agent is lost, like `asyncio.timeout`.

The task is cancelled once, and only that cancellation is converted to the given error. A
cancellation from outside stays a cancellation.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from quorate.core.errors import QuorateError


class CancelScope:
    """A cancellable block of one task. Any code on that task's loop can `trip` it."""

    def __init__(self) -> None:
        self._task: asyncio.Task[object] | None = None
        self._cancelling_before = 0
        self._make_error: Callable[[], QuorateError] | None = None

    def enter(self) -> None:
        """Bind the scope to the current task. Raises `RuntimeError` outside a task."""
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("a lock or a campaign must be entered inside an asyncio task")
        self._task = task
        self._cancelling_before = task.cancelling()
        if self._make_error is not None:
            task.cancel()

    def trip(self, make_error: Callable[[], QuorateError]) -> None:
        """Cancel the block, which then ends with the error from `make_error`."""
        if self._make_error is not None:
            return
        self._make_error = make_error
        if self._task is not None:
            self._task.cancel()

    async def leave(self, raised: type[BaseException] | None) -> QuorateError | None:
        """Leave the block, which ended with `raised`, and return the error to raise instead, if
        any.

        Call this first on exit. Raises `CancelledError` if the task was also cancelled from
        outside.
        """
        task, self._task = self._task, None
        if self._make_error is None or task is None:
            return None
        ended_by_cancel = raised is not None and issubclass(raised, asyncio.CancelledError)
        swallowed = False
        if not ended_by_cancel:
            try:  # the block ended before the cancellation was delivered, so receive it here
                await asyncio.sleep(0)
            except asyncio.CancelledError:
                swallowed = True
        outside = task.uncancel() > self._cancelling_before
        if outside and swallowed:
            raise asyncio.CancelledError
        if outside or (raised is not None and not ended_by_cancel):
            return None
        return self._make_error()
