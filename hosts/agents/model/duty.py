"""What the leader's host does beside everything else, from beat to beat.

The law of this file: one round at a time. What fails is still to be done at the next beat, so no
error ends a duty; one that lasts is told, once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Coroutine
from typing import Any, Final, TypeVar

from quorate.core.errors import QuorateError
from quorate.hosts.agents.model.environment import AgentWorld

T = TypeVar("T")

LASTING_S: Final = 10.0
"""What fails for longer is no change of the leader, and no moment of overload."""
APART_S: Final = 30.0
"""Failures so far apart have nothing to do with each other."""
FAILING_KEYS_MAX: Final = 1000


class Duty:
    """One per host, of each kind."""

    namespaces: tuple[str, ...] = ()
    """If it names any: there is no round while these have no row, but for one after the last."""

    def __init__(self, world: AgentWorld, name: str) -> None:
        self._world = world
        self._group = world.group
        self._name = name
        self._task: asyncio.Task[None] | None = None
        self._failing: dict[str, tuple[float, float]] = {}
        """What fails -> when first, and when last."""
        self._empty_at = -1
        """A revision at which they had none."""

    def _round(self) -> Coroutine[Any, Any, None] | None:
        """What is to be done now, if anything."""
        raise NotImplementedError

    def _on_not_leading(self) -> None:
        self._failing.clear()

    def on_beat(self) -> None:
        if not self._group.leads:
            self._on_not_leading()
        elif (self._task is None or self._task.done()) and self._may_have_work():
            work = self._round()
            if work is not None:
                self._task = self._world.loop.create_task(work, name=self._name)

    def _may_have_work(self) -> bool:
        machine, spaces = self._group.machine, self.namespaces
        if machine.revision == self._empty_at:
            return False
        had_rows = self._empty_at < 0
        has_rows = not spaces or any(machine.kv_range(ns=ns, limit=1) for ns in spaces)
        self._empty_at = -1 if has_rows else machine.revision
        return has_rows or had_rows

    async def _attempt(self, what: str, work: Awaitable[T]) -> T | None:
        """None if it failed. `what`: names it, as the subject of a sentence."""
        try:
            done = await work
        except QuorateError as error:
            self._on_failed(what, error)
            return None
        self._failing.pop(what, None)
        return done

    def _on_failed(self, what: str, error: QuorateError) -> None:
        now = self._group.clock.monotonic()
        first, last = self._failing.get(what, (now, now))
        if now - last > APART_S:
            first = now
        self._failing[what] = (first, now)
        if last < first + LASTING_S <= now:
            why = f"{type(error).__name__}: {error}"
            self._world.on_problem(f"{what} keeps failing, and is tried again: {why}")
        if len(self._failing) > FAILING_KEYS_MAX:
            del self._failing[next(iter(self._failing))]

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def wait_stopped(self) -> None:
        if self._task is not None:
            await asyncio.gather(self._task, return_exceptions=True)
