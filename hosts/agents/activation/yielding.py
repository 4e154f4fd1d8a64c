"""Makes turns yield to the event loop, so that a full mailbox does not delay other work.

A round is the turns of one loop iteration. A probe, scheduled with `call_soon`, detects its end.
If the probe has not run within `ROUND_S`, the turns are monopolising the loop, and a gate closes.
New turns queue until the loop has run its other callbacks. Each round then admits as many turns as
should finish in time, based on the previous round.

The queue is a weighted fair queue. Each waiting agent gets one turn per cycle, and an agent with
shorter turns than the others gets more, so it hardly waits. A measured turn also passes
the gate after each `await`, because it may do its computing there.
"""

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from heapq import heappop, heappush
from typing import Any, Final, Protocol

from quorate.core.calls.admission import Admission, LineStatistics
from quorate.hosts.agents.activation.cpu_meter import CpuMeter
from quorate.hosts.agents.model.turn import RUNNING, Turn

ROUND_S: Final = 0.02
"""How long turns may run back to back. A single turn may take longer."""
PROBE_INTERVAL_S: Final = 0.001
"""The minimum interval between probes for the next loop iteration."""
ROUND_TURNS_MAX: Final = 1024
SMOOTHING_RATIO: Final = 0.1
"""The weight of the latest turn in an estimate."""
CPU_MIN_S: Final = 20e-6
"""The minimum charge for a turn, so that virtual time always advances."""


class GatedAgent(Protocol):
    """The scheduling state of an agent."""

    at_gate: int
    """How many of its tasks are waiting at the gate."""
    finish_tag: float
    """The virtual time at which its last queued task finishes."""
    cpu_s: float
    """The estimated event loop time of one turn, or 0 if none was measured."""


@dataclass(eq=False, repr=False, slots=True)
class TurnGate:
    """The gate for all turns of one host.

    Callers inline these checks, so that an open gate costs no function call.

    Before a turn: `if now > gate.probe_at or gate.closed: await gate.enter(agent, now)`.

    After a turn: `if now > gate.round_ends_at and gate.is_probing: gate.closed = True`.
    """

    _loop: asyncio.AbstractEventLoop
    _now: Callable[[], float]
    _is_round_empty: bool = False
    """Whether no turn has been admitted in this round. Every round admits at least one."""
    _arrivals: int = 0
    _waiting: list[tuple[float, int, asyncio.Future[None], GatedAgent]] = field(
        default_factory=list
    )
    """A heap of waiting tasks, by finish tag and then in arrival order."""
    _virtual_time: float = 0.0
    """The virtual time of the fair queue, in cycles."""
    _mean_cpu_s: float = 0.0
    """The mean event loop time of recent turns."""
    _round_started_at: float = float("-inf")
    _round_turns: float = 1.0
    """How many turns a round admits."""
    probe_at: float = float("-inf")
    """When a turn must next call `enter`, which schedules a probe."""
    round_ends_at: float = float("-inf")
    is_probing: bool = False
    """Whether a probe is waiting for the next loop iteration."""
    closed: bool = False
    statistics: LineStatistics = field(default_factory=LineStatistics)
    admission: Admission = field(init=False)
    """Admission control for all mailboxes, which act as one queue on a saturated host."""
    is_saturated: bool = False
    """Whether turns of several agents were waiting when this round began."""

    def __post_init__(self) -> None:
        self.admission = Admission("the host of the agent", self.statistics, is_pipelined=True)

    async def enter(self, agent: GatedAgent, now: float, cpu_s: float = 0.0) -> None:
        """Wait until an agent may run its next step.

        Args:
            agent: The agent.
            now: The monotonic time.
            cpu_s: The event loop time to charge. The default is that of the agent's turns.
        """
        if self.is_probing and now > self.round_ends_at:
            self.closed = True
        if not self.closed and not agent.at_gate:
            self._probe(now)
            return
        cost = self._cost(cpu_s or agent.cpu_s)
        # Tasks that were cancelled while they waited are not charged.
        start = agent.finish_tag if agent.at_gate else min(agent.finish_tag, self._virtual_time + 1)
        tag = agent.finish_tag = max(self._virtual_time, start) + cost
        arrival = self._arrivals = self._arrivals + 1
        agent.at_gate += 1
        try:
            while True:
                waiter = self._loop.create_future()
                heappush(self._waiting, (tag, arrival, waiter, agent))
                self._probe(now)
                await waiter
                now = self._now()
                # If earlier turns used up the round, queue again at the same position.
                if self._is_round_empty or not self.is_probing or now <= self.round_ends_at:
                    break
        finally:
            agent.at_gate -= 1
        self._is_round_empty = False
        # Virtual time always advances, so that new arrivals cannot starve a waiting agent.
        advanced = self._virtual_time + cost / (len(self._waiting) + 1)
        self._virtual_time = min(tag, max(advanced, tag - cost))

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
            if turn.phase is RUNNING:
                # The turn was charged when it started, so only an unusually long turn pays in full
                # for each step. The nominal charge lets shorter turns go first.
                nominal_s = min(agent.cpu_s, self._mean_cpu_s) / 10
                cpu_s = step_s if meter.used_s > 2 * self._mean_cpu_s else nominal_s
                await self.enter(agent, self._now(), max(cpu_s, CPU_MIN_S))

        meter = CpuMeter(self._now)
        try:
            return await meter.drive(work, before_resume)
        finally:
            agent.cpu_s = max(meter.used_s, agent.cpu_s * (1 - SMOOTHING_RATIO), CPU_MIN_S)
            self._mean_cpu_s += (meter.used_s - self._mean_cpu_s) * SMOOTHING_RATIO

    def _cost(self, cpu_s: float) -> float:
        """Convert loop time to virtual time: at most one cycle, and a whole cycle if unknown."""
        return cpu_s / self._mean_cpu_s if 0 < cpu_s < self._mean_cpu_s else 1.0

    def _probe(self, now: float) -> None:
        """Schedule a probe that detects the next loop iteration."""
        self.probe_at = now + PROBE_INTERVAL_S
        if not self.is_probing:
            self.is_probing = True
            self.round_ends_at = now + ROUND_S
            self._loop.call_soon(self._start_round)

    def _start_round(self) -> None:
        """Admit the next round of turns, now that all ready callbacks have run."""
        self.is_probing = self.closed = False
        self.is_saturated = bool(self._waiting) and len(self._waiting) > self._waiting[0][3].at_gate
        if not self._waiting:
            if self.admission.late_flows:
                self.admission.on_empty(self._now())
            return
        now = self._now()
        # A round at most doubles, because turns that are admitted early no longer count as waiting.
        fitting_turns = self._round_turns * ROUND_S / max(now - self._round_started_at, ROUND_S / 2)
        self._round_turns = min(ROUND_TURNS_MAX, max(1.0, fitting_turns))
        self._round_started_at = now
        self._is_round_empty = True
        turns_left = int(self._round_turns)
        while turns_left and self._waiting:
            waiter = heappop(self._waiting)[2]
            if not waiter.done():  # the waiter may have been cancelled
                waiter.set_result(None)
                turns_left -= 1
        self.closed = bool(self._waiting)
        self._probe(now)
