"""A host-wide signal that the applied state has changed.

The signal has no payload and no queue, so a slow listener uses no memory. Listeners read the state
themselves, and notifications within one event loop iteration are merged.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class AppliedSignal:
    """Lets tasks wait for the applied state to advance."""

    def __init__(self, make_future: Callable[[], asyncio.Future[None]]) -> None:
        self._make_future = make_future
        self._waiters: dict[asyncio.Future[None], None] = {}
        self._stopped = False

    def notify(self) -> None:
        """Wake all waiters. This costs nothing if there are none."""
        if self._waiters:
            waiters, self._waiters = self._waiters, {}
            for waiter in waiters:
                if not waiter.done():
                    waiter.set_result(None)

    async def wait(self) -> None:
        """Wait for the next `notify`, or return immediately once stopped."""
        if self._stopped:
            return
        waiter = self._make_future()
        self._waiters[waiter] = None
        try:
            await waiter
        finally:
            self._waiters.pop(waiter, None)

    def stop(self) -> None:
        """Wake all waiters, and make later waits return immediately."""
        self._stopped = True
        self.notify()

    def statistics(self) -> dict[str, object]:
        return {"waiting": len(self._waiters)}
