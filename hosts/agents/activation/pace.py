"""Makes turns yield to the event loop, so that other work waits for one turn and not a whole
mailbox.

When turns have used the loop for `ROUND_S` within one loop iteration, a gate closes. New turns then
queue until the loop has run its other callbacks. Passing an open gate costs one comparison. When
many turns wait, each round admits as many as should finish in time, based on the previous round.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from heapq import heappop, heappush
from typing import Final

from quorate.core.admission import Admission, LineStatistics, ServiceTime
from quorate.core.errors import Overloaded

ROUND_S: Final = 0.02
"""How long turns may run back to back. A single turn may take longer."""
ASK_S: Final = 0.001
"""The minimum interval between probes for the next loop iteration."""
ROUND_TURNS_MAX: Final = 1024


class Pace:
    """The gate for all turns of one host.

    Before a turn: `if at > pace.ask_at or pace.closed: await pace.enter(at)`.

    After a turn: `if at > pace.until and pace.asked: pace.closed = True`.
    """

    __slots__ = (
        "_admission",
        "_is_first",
        "_loop",
        "_now",
        "_round_at",
        "_round_turns",
        "_service",
        "_started",
        "_tickets",
        "_waiting",
        "ask_at",
        "asked",
        "closed",
        "statistics",
        "until",
    )

    def __init__(self, loop: asyncio.AbstractEventLoop, now: Callable[[], float]) -> None:
        self._loop = loop
        self._now = now
        self._is_first = False
        """Whether no turn has been admitted in this round. Every round admits at least one."""
        self._tickets = 0
        self._waiting: list[tuple[int, asyncio.Future[None]]] = []
        """A heap of waiting turns, in arrival order."""
        self._round_at = float("-inf")
        self._round_turns = 1.0
        self.ask_at = float("-inf")
        self.until = float("-inf")
        self.asked = False
        """Whether a probe is waiting for the next loop iteration."""
        self.closed = False
        self.statistics = LineStatistics()
        self._admission = Admission("the host of the agent", self.statistics)
        self._service = ServiceTime(is_reviewed=False)
        self._started = 0
        """How many turns have left the queue in this round."""

    def admit(self, method: str, deadline: float, now: float) -> Overloaded | None:
        """Return the error for an ask that would wait past its deadline at the gate, or None."""
        turn_s = self._service.unit_s(now)
        return self._admission.check(now, method, len(self._waiting) * turn_s, turn_s, deadline)

    async def enter(self, at: float, *, behind: bool = False) -> None:
        """Wait until the next turn may start. `behind` forces it to queue after earlier turns."""
        if self.asked and at > self.until:
            self.closed = True
        if not self.closed and not behind:
            self._ask(at)
            return
        self._tickets += 1
        ticket = self._tickets
        while True:
            place = self._loop.create_future()
            heappush(self._waiting, (ticket, place))
            self._ask(at)
            await place
            at = self._now()
            if self._is_first or not self.asked or at <= self.until:
                self._is_first = False
                self._started += 1
                return  # otherwise earlier turns took longer than expected

    def _ask(self, at: float) -> None:
        """Schedule a probe that detects the next loop iteration."""
        self.ask_at = at + ASK_S
        if not self.asked:
            self.asked = True
            self.until = at + ROUND_S
            self._loop.call_soon(self._on_round)

    def _on_round(self) -> None:
        """Admit the next round of turns, now that all ready callbacks have run."""
        self.asked = self.closed = False
        started, self._started = self._started, 0
        if not self._waiting:
            return
        now = self._now()
        if started:
            self._service.observe(self._round_at, now, started)
        expected = self._round_turns * ROUND_S / max(now - self._round_at, ROUND_S / 100)
        self._round_turns = min(ROUND_TURNS_MAX, max(1.0, expected))
        self._round_at = now
        self._is_first = True
        left = int(self._round_turns)
        while left and self._waiting:
            _, place = heappop(self._waiting)
            if not place.done():  # the waiter may have been cancelled
                place.set_result(None)
                left -= 1
        self.closed = bool(self._waiting)
        self._ask(now)
