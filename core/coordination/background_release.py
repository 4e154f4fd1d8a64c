"""Releases locks and leases in the background after a call ends, times out or is cancelled.

Each release is retried until the group answers, so a lost response leaks nothing. A cancelled
caller does not wait for it.
"""

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any

from quorate.core.calls.retry import Backoff
from quorate.core.errors import QuorateError, RemovedFromCluster
from quorate.core.group.task_set import TaskSet
from quorate.core.group.transport import GroupTransport
from quorate.core.machine.commands import Command
from quorate.core.machine.results import Result
from quorate.core.system.tasks import cancel_and_wait

TRY_S = 2.0
PAUSE_S = 0.5
SIZE_BYTES = 64
WITHDRAW_WAIT_S = 0.25
"""How long a failed claim waits to leave the queue. After that, its outcome is unknown."""


async def is_withdrawn(release: asyncio.Task[Result | None]) -> bool:
    """Wait briefly for the release of a failed claim, and return whether the group applied it."""
    await asyncio.wait([release], timeout=WITHDRAW_WAIT_S)
    return release.done() and not release.cancelled() and bool(release.result())


class BackgroundReleases:
    """The background cleanup commands of one host."""

    def __init__(self, group: GroupTransport) -> None:
        self._group = group
        self._tasks = TaskSet(group.own_loop, "undo")

    def soon(self, command: Command) -> asyncio.Task[Result | None]:
        """Propose the command in a task that retries, and returns the result if there is one."""
        return self._tasks.spawn(self.until_answered(command))

    def run[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Like `soon`, for cleanup that needs more than one command."""
        return self._tasks.spawn(work)

    async def until_answered(self, command: Command) -> Result | None:
        """Repeat the command, and return the result of its last attempt if there is one."""
        error_log = self._group.error_log
        with error_log.retries("the release of a lock or lease") as failed, suppress(QuorateError):
            while not self._group.stopped:
                async with Backoff(PAUSE_S, unless=RemovedFromCluster, on_error=[failed]):
                    return (await self._group.propose(command, SIZE_BYTES, TRY_S))[2]
        return None

    async def stop(self) -> None:
        """Give the pending cleanups the time of one attempt, then cancel them."""
        if self._tasks:
            _, late = await asyncio.wait(self._tasks, timeout=TRY_S)
            await cancel_and_wait(late)

    @property
    def waiting(self) -> int:
        """The number of unfinished cleanups."""
        return len(self._tasks)
