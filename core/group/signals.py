"""Lets tasks wait until something may have changed.

A signal has no payload and no queue, so a slow listener uses no memory. Listeners read the state
themselves, and notifications within one event loop iteration are merged.
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from quorate.core.group.deadlines import Deadlines
from quorate.core.system.tasks import resolve
from quorate.core.system.time_slicing import in_slices

MakeFuture = Callable[[], "asyncio.Future[Any]"]
NEVER: Final = math.inf


class _Expiry:
    """Ends one wait at its deadline."""

    __slots__ = ("_waiter",)

    def __init__(self, waiter: asyncio.Future[Any]) -> None:
        self._waiter = waiter

    def on_deadline(self, now: float) -> None:
        resolve(self._waiter, False)


class Signal:
    """Wakes its waiters, in the order of their arrival, so that they recheck their conditions.

    Args:
        make_future: Creates a future on the waiters' event loop.
        deadlines: Ends the waits that have an `until`.
    """

    def __init__(self, make_future: MakeFuture, deadlines: Deadlines | None = None) -> None:
        self._make_future = make_future
        self._deadlines = deadlines
        self.waiters: dict[Any, dict[asyncio.Future[Any], None]] = {}
        """The waiters by key. A key without waiters is absent."""
        self._stopped = False

    def notify(self, key: object = None) -> None:
        """Wake the waiters of `key`. This costs nothing if there are none."""
        if self.waiters:
            for waiter in self.waiters.pop(key, ()):
                if not waiter.done():
                    waiter.set_result(None)

    def notify_in_slices(self, loop: asyncio.AbstractEventLoop) -> None:
        """Wake the waiters without a key, over several iterations of the loop if they are many."""
        in_slices(loop, deque(self.waiters.pop(None, ())), resolve)

    def notify_all(self) -> None:
        """Wake the waiters of every key."""
        for key in list(self.waiters):
            self.notify(key)

    async def wait(
        self, until: float = NEVER, *, timeout_s: float | None = None, key: object = None
    ) -> bool:
        """Wait for the next notification.

        Args:
            until: A monotonic deadline. The shared sweep enforces it, up to 40 ms late.
            timeout_s: An exact limit, which costs a timer.
            key: Only a notification with this key ends the wait.

        Returns:
            False if the time is up, or if the signal is stopped.
        """
        deadlines = None if until == NEVER else self._deadlines
        assert deadlines or until == NEVER
        if self._stopped or (deadlines and deadlines.clock.monotonic() >= until):
            return False
        waiter = self._make_future()
        if (waiters := self.waiters.get(key)) is None:
            waiters = self.waiters[key] = {}
        waiters[waiter] = None
        timer = expiry = bucket = None
        if timeout_s is not None:
            timer = waiter.get_loop().call_later(timeout_s, resolve, waiter, False)
        if deadlines:
            expiry = _Expiry(waiter)
            bucket = deadlines.add(until, expiry)
        try:
            if await waiter is False or self._stopped:
                return False
            return not deadlines or deadlines.clock.monotonic() < until
        finally:
            if timer:
                timer.cancel()
            if bucket and expiry:
                bucket.pop(expiry, None)
            del waiters[waiter]
            if not waiters and self.waiters.get(key) is waiters:
                del self.waiters[key]

    async def until(self, condition: Callable[[], bool], until: float) -> bool:
        """Wait until `condition()` is true. Return False if it is still false at the deadline."""
        while not condition():
            if not await self.wait(until):
                return condition()
        return True

    def stop(self) -> None:
        """Wake all waiters, and make later waits return immediately."""
        self._stopped = True
        self.notify_all()

    def statistics(self) -> dict[str, object]:
        return {"waiting": sum(map(len, self.waiters.values()))}
