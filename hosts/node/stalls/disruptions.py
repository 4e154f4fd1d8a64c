"""Counts this host's pauses, disconnections and slow round trips, which stall it if they recur.

A disruption counts only if the leader has had none itself, and quickly reaches a majority without
this host. A fault that hits every host would otherwise stall them all, and leave no host for their
agents.
"""

import asyncio
import math
import time
from contextlib import suppress
from typing import Any, Final

from quorate.core.errors import QuorateError
from quorate.core.group.group import Group
from quorate.core.group.rpc import COMPARE, Reply, answer
from quorate.core.raft.driver import RaftDriver
from quorate.core.system.clock import SystemClock
from quorate.hosts.agents.health.watchdog import Watchdog
from quorate.hosts.node.stalls.heartbeat_thread import GAP_MAX_S
from quorate.hosts.node.stalls.pings import SLOWER_RATIO, majority_round_trip, ping, round_trips
from quorate.hosts.workers.task_owner import TaskOwner

STEADY_S: Final = 10.0
"""How long the leader must have been free of disruptions."""
RECONNECT_S: Final = 0.2
ANSWER_TIMEOUT_S: Final = 10.0
PAUSE_PENALTY_S: Final = 0.3
LINK_PENALTY_S: Final = 1.0
SLOW_LINK_MIN_S: Final = 0.75
"""Links are slow if no majority answers within this time, or half of a longer agents' lease."""
POLL_S: Final = 0.05
LINK_CHECK_GAP_S: Final = 1.0
"""The time between two checks of fast links, unless the leader has fallen silent."""
BLOCKED_REPORTS_MIN: Final = 3
"""The watchdog reports a blocked loop repeatedly. It cannot while the whole process is paused."""
BUSY_CPU_RATIO: Final = 0.3
"""A process that uses this share of a processor is not paused, but holds the GIL."""


class DisruptionMonitor(TaskOwner):
    """Reports this host's disruptions to its lag monitor."""

    def __init__(self, group: Group, raft: RaftDriver, lease_s: float) -> None:
        super().__init__(group, "disruption")
        self._raft = raft
        self._slow_link_s = max(SLOW_LINK_MIN_S, lease_s / 2)
        self._disrupted_at = self._links_checked_at = -math.inf
        self._is_cut_off = self._is_checking_links = self._found_links_slow = False
        self._leader: str | None = None
        """The last known leader. A host with slow links often knows of none."""
        self._blocked_reports = self._comparisons = 0
        self._woke_at = self._now()
        self._cpu_s = 0.0
        self._watchdog: Watchdog | None = None
        if isinstance(group.clock, SystemClock):
            self._watchdog = Watchdog.of(asyncio.get_running_loop(), self._now)
            self._watchdog.while_standing[self._on_blocked] = None
        group.requests.handle(COMPARE, self._on_asked)

    def stop(self) -> None:
        """Stop counting. Safe to call twice."""
        if self._watchdog is not None:
            self._watchdog.while_standing.pop(self._on_blocked, None)
        self._tasks.cancel()

    # --- pauses -----------------------------------------------------------------------------------

    def on_woke(self) -> None:
        """Count a pause of the process. A blocking method would only move with its agent."""
        cpu_s = 0.0 if self._watchdog is None else time.process_time()
        was_busy = cpu_s - self._cpu_s > BUSY_CPU_RATIO * (self._now() - self._woke_at)
        if not was_busy and self._blocked_reports < BLOCKED_REPORTS_MIN:
            self._on_disrupted("its process is paused again and again", PAUSE_PENALTY_S)
        self._woke_at, self._cpu_s, self._blocked_reports = self._now(), cpu_s, 0

    def _on_blocked(self, blocked_s: float) -> None:
        self._blocked_reports += 1

    # --- links ------------------------------------------------------------------------------------

    def on_quorum(self, *, reachable: bool) -> None:
        """Count a loss of the majority when it ends."""
        if not reachable:
            self._is_cut_off = self._is_cut_off or self._group.leader is not None
        elif self._is_cut_off:
            self._is_cut_off = False
            if not (self._comparisons and self._found_links_slow):  # that was the same outage
                self._on_disrupted("its links fail again and again", LINK_PENALTY_S)
            self._found_links_slow = False

    def check_links(self, is_leader_silent: bool) -> None:
        """Count a disruption if a majority of the voters answers this host late."""
        self._leader = self._group.leader or self._leader
        is_due = is_leader_silent or self._now() - self._links_checked_at > LINK_CHECK_GAP_S
        if is_due and not self._is_checking_links:
            self._is_checking_links, self._links_checked_at = True, self._now()
            # The leader's silence has already taken about half of the limit.
            self._tasks.spawn(self._check_links(self._slow_link_s / (2 if is_leader_silent else 1)))

    async def _check_links(self, limit_s: float) -> None:
        group = self._group
        configuration = self._raft.node.configuration
        voters = configuration.voters
        pings = {self._tasks.spawn(ping(group, voter, ANSWER_TIMEOUT_S)) for voter in voters}
        # Polls are counted instead of seconds, so that a blocked loop does not look like a link.
        # Nor do they count while the leader's loop is blocked.
        polls_left = math.ceil(limit_s / POLL_S)
        answers_missing = configuration.quorum
        while 0 < answers_missing <= len(pings):
            done, pings = await asyncio.wait(
                pings, timeout=POLL_S, return_when=asyncio.FIRST_COMPLETED
            )
            answers_missing -= sum(task.result() is not None for task in done)
            if not done and self._now() - self._raft.node.elections.stall_noticed_at > GAP_MAX_S:
                polls_left -= 1
                if polls_left == 0:
                    self._found_links_slow = True
                    self._on_disrupted("its links are much slower than the others'", LINK_PENALTY_S)
        for task in pings:
            task.cancel()
        self._is_checking_links = False

    # --- comparison with the other hosts ----------------------------------------------------------

    def _on_disrupted(self, why: str, penalty_s: float) -> None:
        self._disrupted_at = self._now()
        if not self._group.stopped:
            self._tasks.spawn(self._count(why, penalty_s))

    async def _count(self, why: str, penalty_s: float) -> None:
        """Compare this host with the others, and report the disruption if they are better."""
        deadline = self._now() + ANSWER_TIMEOUT_S
        self._comparisons += 1
        try:
            while self._now() < deadline:
                await asyncio.sleep(RECONNECT_S)
                if leader := self._group.leader or self._leader:
                    with suppress(QuorateError):
                        return await self._count_if_worse(leader, why, penalty_s)
        finally:
            self._comparisons -= 1

    async def _count_if_worse(self, leader: str, why: str, penalty_s: float) -> None:
        began = self._now()
        delay_s = self._slow_link_s
        reply = await self._group.requests.ask(leader, COMPARE, [], ANSWER_TIMEOUT_S)
        majority_s, is_still_slow = reply[:2]
        if is_still_slow:
            delay_s = max(delay_s, self._now() - began - self._slow_link_s)
        # Unlike an outage that has ended meanwhile, a slow link weighs as much as it delays.
        if (
            delay_s > penalty_s
            and is_still_slow
            and await ping(self._group, leader, self._slow_link_s) is None
        ):
            penalty_s = delay_s
        if delay_s > SLOWER_RATIO * majority_s:
            self._raft.lag.on_disrupted(why, penalty_s)

    def _on_asked(self, peer: str, args: list[Any], reply: Reply) -> None:
        self._tasks.spawn(answer(self._compare_with(peer), reply))

    async def _compare_with(self, peer: str) -> list[object]:
        """Return the round trip to a majority without `peer`, and whether `peer` answers late.

        The round trip is infinite if this host has had disruptions itself.
        """
        hosts = sorted({*self._raft.node.configuration.voters, peer})
        trips = await round_trips(self._group, hosts, self._slow_link_s)
        disrupted_at = max(self._disrupted_at, self._raft.node.leadership.majority_returned_at)
        is_steady = not self._is_cut_off and self._now() - disrupted_at > STEADY_S
        majority_s = majority_round_trip(trips, self._raft.node.configuration.quorum, peer)
        return [majority_s if is_steady else math.inf, peer not in trips]
