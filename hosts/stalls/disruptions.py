"""Counts this host's pauses and disconnections, which stall it if they are frequent.

A disruption counts only if the leader has had none itself. A fault that hits every host would
otherwise stall them all, and leave no host for their agents.
"""

from __future__ import annotations

import asyncio
import math
import time
from contextlib import suppress
from typing import Any, Final

from quorate.core.clock import SystemClock
from quorate.core.errors import QuorateError
from quorate.core.group.group import Group
from quorate.core.group.requests import Reply
from quorate.core.raft.lag import LagMonitor
from quorate.hosts.agents.health.watchdog import Watchdog

IS_STEADY: Final = "leader.is_steady"
STEADY_S: Final = 10.0
"""How long the leader must have been free of disruptions."""
RECONNECT_S: Final = 0.2
ANSWER_TIMEOUT_S: Final = 5.0
PAUSE_PENALTY_S: Final = 0.3
DISCONNECTION_PENALTY_S: Final = 1.0
BLOCKED_REPORTS_MIN: Final = 3
"""The watchdog reports a blocked loop repeatedly. It cannot while the whole process is paused."""
BUSY_CPU_RATIO: Final = 0.3
"""A process that uses this share of a processor is not paused, but holds the GIL."""


class DisruptionMonitor:
    """Reports this host's disruptions to its lag monitor."""

    def __init__(self, group: Group, lag: LagMonitor) -> None:
        self._group, self._lag = group, lag
        self._now = group.clock.monotonic
        self._disrupted_at = -math.inf
        self._is_cut_off = False
        self._tasks: set[asyncio.Task[None]] = set()
        self._blocked_reports = 0
        self._woke_at, self._cpu_s = self._now(), 0.0
        self._watchdog: Watchdog | None = None
        if isinstance(group.clock, SystemClock):
            self._watchdog = Watchdog.of(asyncio.get_running_loop(), self._now)
            self._watchdog.while_standing[self._on_blocked] = None
        group.requests.handle(IS_STEADY, self._on_asked)

    def stop(self) -> None:
        """Stop counting. Safe to call twice."""
        if self._watchdog is not None:
            self._watchdog.while_standing.pop(self._on_blocked, None)
        for task in self._tasks:
            task.cancel()

    def on_woke(self) -> None:
        """Count a pause of the process. A blocking method would only move with its agent."""
        cpu_s = 0.0 if self._watchdog is None else time.process_time()
        was_busy = cpu_s - self._cpu_s > BUSY_CPU_RATIO * (self._now() - self._woke_at)
        if not was_busy and self._blocked_reports < BLOCKED_REPORTS_MIN:
            self._on_disrupted("its process is paused again and again", PAUSE_PENALTY_S)
        self._woke_at, self._cpu_s, self._blocked_reports = self._now(), cpu_s, 0

    def on_quorum(self, *, reachable: bool) -> None:
        """Count a loss of the majority when it ends."""
        if not reachable:
            self._is_cut_off = self._is_cut_off or self._group.leader is not None
        elif self._is_cut_off:
            self._is_cut_off = False
            self._on_disrupted("its links fail again and again", DISCONNECTION_PENALTY_S)

    def _on_blocked(self, blocked_s: float) -> None:
        self._blocked_reports += 1

    def _on_asked(self, peer: str, args: list[Any], reply: Reply) -> None:
        reply(not self._is_cut_off and self._now() - self._disrupted_at > STEADY_S)

    def _on_disrupted(self, why: str, penalty_s: float) -> None:
        self._disrupted_at = self._now()
        if not self._group.stopped:
            task = self._group.own_loop.create_task(self._count(why, penalty_s), "disruption")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _count(self, why: str, penalty_s: float) -> None:
        await asyncio.sleep(RECONNECT_S)
        leader, requests = self._group.leader, self._group.requests
        with suppress(QuorateError):  # without an answer, nothing shows that the others are better
            if leader and await requests.ask(leader, IS_STEADY, [], ANSWER_TIMEOUT_S):
                self._lag.on_disrupted(why, penalty_s)
