"""The base class of periodic background work that runs only on the leader.

One round runs at a time. Failed work is retried at the next tick, so no error ends the task. A
persistent error is logged once.
"""

from collections.abc import Awaitable, Coroutine
from typing import Any

from quorate.core.errors import QuorateError
from quorate.core.group.group import Group
from quorate.core.telemetry.error_logging import FAILING_ITEMS_MAX
from quorate.hosts.workers.task_owner import TaskOwner


class LeaderTask(TaskOwner):
    """One kind of leader work. Every host has an instance, which is idle unless the host leads."""

    namespaces: tuple[str, ...] = ()
    """If set, rounds stop once these namespaces are empty, after one final round."""

    def __init__(self, group: Group, name: str) -> None:
        super().__init__(group, name)
        self._failing: set[str] = set()
        """What this task has reported as failed."""
        self._empty_at = -1
        """A revision at which the namespaces were empty, or -1."""

    def _round(self) -> Coroutine[Any, Any, None] | None:
        """Return the work for this round, or None if there is none."""
        raise NotImplementedError

    def _on_not_leading(self) -> None:
        while self._failing:
            self._group.error_log.succeeded(self._failing.pop())

    def on_beat(self) -> None:
        if not self._group.leads:
            self._on_not_leading()
        elif self._group.time.is_stale:
            return  # every kind of work compares stored times with the present
        elif not self._tasks and self._may_have_work():
            work = self._round()
            if work is not None:
                self._tasks.spawn(work)

    def _may_have_work(self) -> bool:
        machine = self._group.machine
        spaces = self.namespaces
        if machine.revision == self._empty_at:
            return False
        had_rows = self._empty_at < 0
        has_rows = not spaces or any(machine.kv_range(ns=ns, limit=1) for ns in spaces)
        self._empty_at = -1 if has_rows else machine.revision
        return has_rows or had_rows

    async def _attempt[T](self, what: str, work: Awaitable[T]) -> T | None:
        """Await `work`, and return None if it fails. `what` is a noun phrase for the log."""
        try:
            done = await work
        except QuorateError as error:
            self._group.error_log.failed(what, error)
            if len(self._failing) < FAILING_ITEMS_MAX:
                self._failing.add(what)
            return None
        self._group.error_log.succeeded(what)
        self._failing.discard(what)
        return done
