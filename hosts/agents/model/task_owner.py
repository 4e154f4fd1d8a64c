"""The base class of the parts of a host that run background tasks."""

from __future__ import annotations

from quorate.core.group.task_set import TaskSet


class TaskOwner:
    """Cancels its tasks when the host stops. A subclass creates `_tasks`."""

    _tasks: TaskSet
    _stopped = False

    def stop(self) -> None:
        self._stopped = True
        self._tasks.cancel()

    async def wait_stopped(self) -> None:
        await self._tasks.wait()
