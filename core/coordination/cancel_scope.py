"""Cancels a block when its lock, leadership or linked agent is lost, like `asyncio.timeout`.

The task is cancelled once, and only that cancellation is converted to the given error. A
cancellation from outside stays a cancellation.

`Task.cancelling()` alone cannot tell the two apart: code that swallows a cancellation without
`uncancel()` leaves it raised. A request from before the loss therefore counts only if its
`CancelledError` is still propagating.
"""

import asyncio
from collections.abc import Callable
from typing import Final
from weakref import WeakKeyDictionary

from quorate.core.errors import QuorateError

MESSAGE: Final = "what this block depends on is lost"
_scope_cancels: Final = WeakKeyDictionary[asyncio.Task[object], int]()
"""By task, how many of the open scopes have cancelled it."""


class CancelScope:
    """A cancellable block of one task. Any code on that task's loop can `trip` it."""

    def __init__(self) -> None:
        self._task: asyncio.Task[object] | None = None
        self._make_error: Callable[[], QuorateError] | None = None
        self._requests_at_entry = self._scopes_at_entry = 0
        self._requests_at_cancel: int | None = None

    def enter(self) -> None:
        """Bind the scope to the current task. Raises `RuntimeError` outside a task."""
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("a lock or a campaign must be entered inside an asyncio task")
        self._task = task
        self._requests_at_entry = _outside_requests(task)
        self._scopes_at_entry = _scope_cancels.get(task, 0)
        if self._make_error is not None:
            self._cancel()

    def trip(self, make_error: Callable[[], QuorateError]) -> None:
        """Cancel the block, which then ends with the error from `make_error`."""
        if self._make_error is not None:
            return
        self._make_error = make_error
        if self._task is not None and _outside_requests(self._task) > self._requests_at_entry:
            # That request may not have been delivered yet, and must keep its own message.
            self._task.get_loop().call_soon(self._cancel)
        else:
            self._cancel()

    def _cancel(self) -> None:
        if (task := self._task) is not None:
            self._requests_at_cancel = _outside_requests(task)
            if task.cancel(MESSAGE):
                _scope_cancels[task] = _scope_cancels.get(task, 0) + 1

    async def leave(
        self, raised: BaseException | None, make_error: Callable[[], QuorateError] | None = None
    ) -> QuorateError | None:
        """Leave the block, which ended with `raised`. Call this first on exit.

        Args:
            raised: The block's exception, if any.
            make_error: Reports a loss that was noticed too late to `trip` the scope.

        Returns:
            The error to raise instead, if any.

        Raises:
            CancelledError: The task was also cancelled from outside.
        """
        task, self._task = self._task, None
        make_error = self._make_error or make_error
        if make_error is None or task is None:
            return None
        cancellation = raised if isinstance(raised, asyncio.CancelledError) else None
        requests_before = self._requests_at_cancel
        if requests_before is not None and not task.done():
            if cancellation is None:
                try:  # the block ended before the cancellation was delivered, so receive it here
                    await asyncio.sleep(0)
                except asyncio.CancelledError as error:
                    cancellation = error
            task.uncancel()
            _scope_cancels[task] -= 1
        requests = _outside_requests(task)
        is_new = requests_before is not None and requests > requests_before
        is_requested = requests > self._requests_at_entry and (is_new or _is_foreign(cancellation))
        if cancellation and (is_requested or _scope_cancels.get(task, 0) > self._scopes_at_entry):
            if cancellation is not raised:
                raise cancellation
            return None
        return make_error() if raised is None or raised is cancellation else None


def _outside_requests(task: asyncio.Task[object]) -> int:
    return task.cancelling() - _scope_cancels.get(task, 0)


def _is_foreign(error: BaseException | None) -> bool:
    """Return whether `error` is, or has interrupted, a cancellation that no scope requested."""
    while error is not None:
        if isinstance(error, asyncio.CancelledError) and error.args != (MESSAGE,):
            return True
        error = error.__context__
    return False
