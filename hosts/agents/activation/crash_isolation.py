"""Lets work that was present at repeated crashes run alone on its host, one piece at a time.

If the host crashes again, only the piece that was running is to blame. The wait is bounded, because
the running piece may take hours, or may itself be waiting for the next one.
"""

import asyncio
import heapq
from collections.abc import Collection
from itertools import count
from typing import Final, NamedTuple

from quorate.core.system.clock import NO_TIMER

GATHER_S: Final = 0.5
"""How long a piece waits for the others of the same takeover, so that their rank can decide."""
SPACING_S: Final = 0.02
"""The gap between pieces whose wait is over, so that the order of their starts means something."""


class _Waiter[T](NamedTuple):
    order: tuple[int, int]
    piece: T
    since: float
    wait_max_s: float
    admitted: asyncio.Future[None]


class Isolation[T]:
    """The queue of one host.

    Args:
        loop: The host's event loop.
        started: All running suspects, isolated or not. Call `admit_next` after removing one.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, started: Collection[T]) -> None:
        self._loop = loop
        self._started = started
        self.running: dict[T, float] = {}
        """The admitted pieces, each with the time for which it keeps others waiting."""
        self._waiting: list[_Waiter[T]] = []
        self._numbers = count()
        self._admitted_at = float("-inf")
        self._timer = NO_TIMER

    async def enter(self, piece: T, rank: int, wait_max_s: float) -> None:
        """Wait until no other piece runs, or the wait is over. Always call `leave` afterwards.

        Args:
            piece: The work.
            rank: The highest rank goes first.
            wait_max_s: How long it waits, and how long others wait for it. The longer one applies.
        """
        admitted = self._loop.create_future()
        order = (-rank, next(self._numbers))
        heapq.heappush(
            self._waiting, _Waiter(order, piece, self._loop.time(), wait_max_s, admitted)
        )
        self.admit_next()
        await admitted

    def leave(self, piece: T) -> None:
        """Make room for the next piece."""
        self.running.pop(piece, None)
        self.admit_next()

    def admit_next(self) -> None:
        """Admit the pieces whose wait is over, and set the timer for the next one."""
        self.stop()
        while self._waiting:
            first = self._waiting[0]
            now = self._loop.time()
            if not first.admitted.done():
                at = first.since + GATHER_S
                if self.running or self._started:
                    wait_s = max((first.wait_max_s, *self.running.values()))
                    at = max(first.since + wait_s, self._admitted_at + SPACING_S)
                if now < at:
                    self._timer = self._loop.call_later(max(at - now, 0.001), self.admit_next)
                    return
                self.running[first.piece] = first.wait_max_s
                self._admitted_at = now
                first.admitted.set_result(None)
            heapq.heappop(self._waiting)

    def stop(self) -> None:
        """Cancel the timer."""
        self._timer.cancel()
        self._timer = NO_TIMER
