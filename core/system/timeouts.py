"""`asyncio.timeout` with the same behaviour on every supported Python.

A failed `TaskGroup` can leave its task marked as cancelling. Before Python 3.11.3, a timeout in
such a task then raises `CancelledError`, which would cancel the program's own task.
"""

from __future__ import annotations

import asyncio
import sys
from typing import Any, Final, cast


class BackportedTimeout(asyncio.Timeout):  # pyright: ignore[reportGeneralTypeIssues]
    """Ignores the requests for cancellation from before its creation."""

    def __init__(self, seconds: float | None) -> None:
        super().__init__(None if seconds is None else asyncio.get_running_loop().time() + seconds)
        self._owner = cast("asyncio.Task[Any]", asyncio.current_task())
        self._earlier_requests = self._owner.cancelling()

    async def __aexit__(self, exc_type: Any, exc_val: Any, exc_tb: Any) -> None:
        await super().__aexit__(exc_type, exc_val, exc_tb)
        is_only_cause = self.expired() and self._owner.cancelling() <= self._earlier_requests
        if is_only_cause and exc_type is asyncio.CancelledError:
            raise TimeoutError from exc_val


time_limit: Final = BackportedTimeout if sys.version_info < (3, 11, 3) else asyncio.timeout  # noqa: TID251
"""Returns a context manager that raises `TimeoutError` after this many seconds."""
