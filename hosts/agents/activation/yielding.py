"""Makes turns yield to the event loop, so that other work waits for one turn and not a whole
mailbox.

When turns have used the loop for `ROUND_S` within one loop iteration, a gate closes. New turns then
queue until the loop has run its other callbacks. Passing an open gate costs one comparison. When
many turns wait, each round admits as many as should finish in time, based on the previous round.

The queue is a weighted fair queue. Each waiting agent gets one turn per cycle, and an agent with
shorter turns than the others gets more, so it hardly waits. A measured turn also passes
the gate after each `await`, because it may do its computing there.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from heapq import heappop, heappush
from typing import Any, Final, Protocol

from quorate.core.admission import Admission, LineStatistics
from quorate.hosts.agents.activation.cpu_meter import CpuMeter
from quorate.hosts.model.turn import Turn

ROUND_S: Final = 0.02
"""How long turns may run back to back. A single turn may take longer."""
ASK_S: Final = 0.001
"""The minimum interval between probes for the next loop iteration."""
ROUND_TURNS_MAX: Final = 1024
SMOOTHING_RATIO: Final = 0.1
"""The weight of the latest turn in an estimate."""
CPU_MIN_S: Final = 20e-6
"""What the shortest turn is charged, so that every cycle ends."""


class GatedAgent(Protocol):
    """An agent, as the gate sees it. `Activation` describes the attributes."""

    at_gate: int
    finish_tag: float
    cpu_s: float


@dataclass(eq=False, repr=False, slots=True)
class TurnGate:
    """The gate for all turns of one host.

    Before a turn: `if at > pace.ask_at or pace.closed: await pace.enter(agent, at)`.

    After a turn: `if at > pace.until and pace.asked: pace.closed = True`.
    """

    _loop: asyncio.AbstractEventLoop
    _now: Callable[[], float]
    _is_first: bool = False
    """Whether no turn has been admitted in this round. Every round admits at least one."""
    _tickets: int = 0
    _waiting: list[tuple[float, int, asyncio.Future[None], GatedAgent]] = field(
        default_factory=list[tuple[float, int, asyncio.Future[None], GatedAgent]]
    )
    """A heap of waiting tasks, by finish tag and then in arrival order."""
    _cycle: float = 0.0
    """The virtual time of the fair queue."""
    _cpu_s: float = 0.0
    """The mean event loop time of recent turns."""
    _round_at: float = float("-inf")
    _round_turns: float = 1.0
    ask_at: float = float("-inf")
    until: float = float("-inf")
    asked: bool = False
    """Whether a probe is waiting for the next loop iteration."""
    closed: bool = False
    statistics: LineStatistics = field(default_factory=LineStatistics)
    admission: Admission = field(init=False)
    """Decides for all mailboxes while the host is saturated, because they then form one line."""
    is_saturated: bool = False
    """Whether turns of several agents were waiting when this round began."""

    def __post_init__(self) -> None:
        self.admission = Admission("the host of the agent", self.statistics, is_pipelined=True)

    async def enter(self, agent: GatedAgent, at: float, cpu_s: float = 0.0) -> None:
        """Wait until an agent may run its next step.

        Args:
            agent: The agent.
            at: The monotonic time.
            cpu_s: The event loop time to charge. The default is that of the agent's turns.
        """
        if self.asked and at > self.until:
            self.closed = True
        if not self.closed and not agent.at_gate:
            self._ask(at)
            return
        cost = self._cost(cpu_s or agent.cpu_s)
        # Tasks that were cancelled while they waited are not charged.
        start = agent.finish_tag if agent.at_gate else min(agent.finish_tag, self._cycle + 1)
        tag = agent.finish_tag = max(self._cycle, start) + cost
        ticket = self._tickets = self._tickets + 1
        agent.at_gate += 1
        try:
            while True:
                place = self._loop.create_future()
                heappush(self._waiting, (tag, ticket, place, agent))
                self._ask(at)
                await place
                at = self._now()
                if self._is_first or not self.asked or at <= self.until:
                    break  # otherwise earlier turns took longer than expected
        finally:
            agent.at_gate -= 1
        self._is_first = False
        # The clock always advances, so that a stream of newcomers cannot starve a waiting agent.
        self._cycle = min(tag, max(self._cycle + cost / (len(self._waiting) + 1), tag - cost))

    async def drive(self, agent: GatedAgent, turn: Turn, work: Coroutine[Any, Any, Any]) -> Any:
        """Measure a turn, and make its method pass the gate whenever it resumes.

        Args:
            agent: The agent whose turn it is.
            turn: The turn. Its commit never waits at the gate.
            work: The code of the turn.

        Returns:
            The result of `work`.
        """

        async def before_resume(step_s: float) -> None:
            if turn.in_user_code:
                # Its start paid for a usual turn. A small charge lets shorter turns go first.
                small_s = min(agent.cpu_s, self._cpu_s) / 10
                cpu_s = step_s if meter.used_s > 2 * self._cpu_s else small_s
                await self.enter(agent, self._now(), max(cpu_s, CPU_MIN_S))

        meter = CpuMeter(self._now)
        try:
            return await meter.drive(work, before_resume)
        finally:
            agent.cpu_s = max(meter.used_s, agent.cpu_s * (1 - SMOOTHING_RATIO), CPU_MIN_S)
            self._cpu_s += (meter.used_s - self._cpu_s) * SMOOTHING_RATIO

    def _cost(self, cpu_s: float) -> float:
        """Return the share of a cycle that this much time is charged. Unknown times cost one."""
        return cpu_s / self._cpu_s if 0 < cpu_s < self._cpu_s else 1.0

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
        self.is_saturated = bool(self._waiting) and len(self._waiting) > self._waiting[0][3].at_gate
        if not self._waiting:
            if self.admission.late_flows:
                self.admission.on_empty(self._now())
            return
        now = self._now()
        # Growth is limited, because turns that are let in too early leave the queue uncounted.
        expected = self._round_turns * ROUND_S / max(now - self._round_at, ROUND_S / 2)
        self._round_turns = min(ROUND_TURNS_MAX, max(1.0, expected))
        self._round_at = now
        self._is_first = True
        left = int(self._round_turns)
        while left and self._waiting:
            place = heappop(self._waiting)[2]
            if not place.done():  # the waiter may have been cancelled
                place.set_result(None)
                left -= 1
        self.closed = bool(self._waiting)
        self._ask(now)
