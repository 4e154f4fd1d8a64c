"""The base class of the parts of a host that run background tasks."""

import asyncio
from collections.abc import Awaitable, Coroutine
from typing import TYPE_CHECKING, Any

from quorate.core.group.rpc import Reply, answer
from quorate.core.group.task_set import TaskSet
from quorate.core.system.tasks import retrieve_error

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.core.group.transport import GroupTransport


class TaskOwner[G: GroupTransport = Group]:
    """Runs background tasks on the group's event loop, and cancels them when the host stops.

    `name` is the name of those tasks.
    """

    _stopped = False

    def __init__(self, group: G, name: str) -> None:
        self._group = group
        self._now = group.clock.monotonic
        self._tasks = TaskSet(group.own_loop, name)

    def _left_s(self, until: float) -> float:
        return max(0.0, until - self._now())

    def _spawn_quietly[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task whose error is not logged if its caller has stopped waiting."""
        task = self._tasks.spawn(work)
        task.add_done_callback(retrieve_error)
        return task

    def _answer(self, work: Awaitable[object], reply: Reply) -> None:
        """Answer a peer's request in a task, with the result or the error of `work`."""
        self._tasks.spawn(answer(work, reply))

    def stop(self) -> None:
        self._stopped = True
        self._tasks.cancel()

    async def wait_stopped(self) -> None:
        await self._tasks.wait()
