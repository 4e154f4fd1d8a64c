"""Keeps different kinds of work apart on one host while they are suspected of crashing it.

Jobs, agents and consumer groups each isolate their own suspects. Without this, a healthy job that
runs alone among the jobs would be blamed for the crashes of a step, and the other way round.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

APART_FIRST_S: Final = 10.0
APART_GROWTH_RATIO: Final = 6
APART_MAX_S: Final = 600.0
TIMER_SLACK_S: Final = 0.001
"""A timer may fire slightly before its time."""


def apart_s(crashes: int) -> float:
    """Return how long a suspect waits for other kinds, and keeps them waiting.

    The wait is bounded, because one suspect may be waiting for the other. It grows quickly, so
    that a long healthy task has its host to itself before its attempts are used up.
    """
    return min(APART_MAX_S, APART_FIRST_S * APART_GROWTH_RATIO ** min(max(crashes - 1, 0), 10))


class CrashIsolation:
    """The running work of one process that was present at an earlier crash."""

    def __init__(self) -> None:
        self._kind = ""
        self._until: dict[object, float] = {}
        """When each suspect of that kind stops keeping others waiting."""
        self._left = asyncio.Event()
        self._listeners: dict[Callable[[], object], None] = {}

    def try_enter(self, work: object, kind: str, crashes: int) -> bool:
        """Add `work` and return True, unless a suspect of another kind is running."""
        now = asyncio.get_running_loop().time()
        if kind != self._kind:
            if any(now < until for until in self._until.values()):
                return False
            self._kind, self._until = kind, {}
        self._until[work] = now + apart_s(crashes)
        return True

    async def enter(self, work: object, kind: str, crashes: int) -> None:
        """Wait until `work` can be added, or until its wait and that of the others are over."""
        now = asyncio.get_running_loop().time
        until = max((now() + apart_s(crashes), *self._until.values()))
        while not self.try_enter(work, kind, crashes):
            if now() >= until:
                return
            self._left.clear()
            wake_at = min(until, max(self._until.values())) + TIMER_SLACK_S
            with suppress(TimeoutError):
                async with asyncio.timeout(wake_at - asyncio.get_running_loop().time()):
                    await self._left.wait()

    def on_next_leave(self, listener: Callable[[], object]) -> float:
        """Call `listener` at the next `leave`. Return for how long the suspects keep others out."""
        self._listeners[listener] = None
        now = asyncio.get_running_loop().time()
        return max((now, *self._until.values())) - now

    def leave(self, work: object) -> None:
        """Remove `work`, if it was added."""
        if self._until.pop(work, None) is not None:
            self._left.set()
        listeners, self._listeners = self._listeners, {}
        for listener in listeners:
            listener()
