"""Makes a job that may have killed a worker run alone, so that its next death blames no other job.

Each job keeps others out for a limited time only, because jobs may wait for each other.
"""

import asyncio
import math
from contextlib import suppress

from quorate.core.group.crash_suspect_lock import CrashIsolation


class IsolationSlot:
    """The presence of one job in a process, from before its claim until its end."""

    def __init__(self, isolation: Isolation) -> None:
        self._isolation = isolation
        self.until = math.inf
        """When the job stops keeping others out, by the event loop's clock."""

    def leave(self) -> None:
        self._isolation.remove(self)


class Isolation:
    """The jobs of one host or client."""

    def __init__(self, suspects: CrashIsolation) -> None:
        self.suspects = suspects
        self._places: set[IsolationSlot] = set()
        self._suspect: IsolationSlot | None = None
        self._changed = asyncio.Event()

    def is_open(self) -> bool:
        """Return whether a job may enter: no suspect is running or waiting to run."""
        return self._suspect is None or self._suspect.until <= _now()

    async def wait_open(self) -> None:
        while self._suspect is not None and not self.is_open():
            await self._wait(self._suspect.until - _now())

    def enter(self, *, is_suspect: bool) -> IsolationSlot:
        """Add a job. It and a suspect exclude each other until `alone_s` after its `start`."""
        place = IsolationSlot(self)
        self._places.add(place)
        if is_suspect:
            self._suspect = place
        return place

    def is_alone(self, place: IsolationSlot) -> bool:
        now = _now()
        return all(other is place or other.until <= now for other in self._places)

    async def wait_alone(self, place: IsolationSlot, timeout_s: float) -> bool:
        """Wait until the other jobs have ended. Return False if `timeout_s` passed first."""
        until = _now() + timeout_s
        while not self.is_alone(place):
            if _now() >= until:
                return False
            await self._wait(until - _now())
        return True

    def start(self, place: IsolationSlot, alone_s: float) -> None:
        """Start the job's time limit. Call it after all waits, so that they do not use it up."""
        place.until = _now() + alone_s
        self._changed.set()

    def remove(self, place: IsolationSlot) -> None:
        self._places.discard(place)
        self.suspects.leave(place)
        if self._suspect is place:
            self._suspect = None
        self._changed.set()

    async def _wait(self, timeout_s: float) -> None:
        # The extra millisecond keeps a timer that fires early from causing a busy loop.
        self._changed.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(None if timeout_s == math.inf else timeout_s + 0.001):
                await self._changed.wait()


def _now() -> float:
    return asyncio.get_running_loop().time()
