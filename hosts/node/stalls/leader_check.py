"""Moves the leadership away from a host whose links or processor are worse than the others'.

The voters measure their round trips only when a host has a reason to ask, and act only on a
difference. Equally slow links and a dead voter therefore change nothing.

The followers replace a slow leader, because its own resignation would be as late as its other
messages. A leader that cannot reach a voter transfers the leadership itself.
"""

import asyncio
import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from quorate.core.errors import QuorateError
from quorate.core.group.group import Group
from quorate.core.group.rpc import PING, REPLACE, SURVEY, Reply, answer
from quorate.core.raft.driver import RaftDriver
from quorate.core.system.tasks import answers_of
from quorate.core.wire.limits import SOCKET_BYTES
from quorate.hosts.node.stalls.pings import SLOWER_RATIO, majority_round_trip, round_trips
from quorate.hosts.workers.task_owner import TaskOwner

CHECK_INTERVAL_S: Final = 0.2
PING_TIMEOUT_S: Final = 0.5
SURVEY_TIMEOUT_S: Final = 0.8
SLOW_ROUND_TRIP_S: Final = 0.25
SLOW_SURVEYS: Final = 2
"""Consecutive surveys that must find the leader slow, because one stall is not a reason."""
BROKEN_LINK_S: Final = 2.0
"""How long a link must stay broken, which is more than a restarted voter needs to reconnect."""
EXCUSED_S: Final = 3.0
"""How long a blocked loop explains any delay."""
BUSY_BYTES_PER_S: Final = 300_000
"""With this much traffic on a link, full sockets can explain its delay.

They fill until the pacer has followed a sudden slowdown.
"""
SUCCESSION_S: Final = 15.0
"""If a leader is slow this soon after a predecessor that has recovered, load is the cause."""
OVERLOADED_S: Final = 300.0
"""How long no leader is replaced after that."""


class SurveyAnswer(NamedTuple):
    """A voter's answer to a survey."""

    round_trips: dict[str, float]
    """Seconds by voter, without the voters that did not answer within `PING_TIMEOUT_S`."""
    finds_leader_slow: bool
    last_index: int
    is_slow: bool
    """Whether the voter was recently found to be too slow to lead."""


@dataclass(eq=False, repr=False)
class LeaderCheck(TaskOwner):
    """Compares the leader with the other voters, and answers their surveys.

    Args:
        group: This host's view of the Raft group.
        raft: This host's Raft member.
        traffic_bytes: Returns the bytes that were exchanged with a peer so far.
        on_delay: Called when this host has a reason to check its own links as well. The argument
            is whether the leader has been silent.
    """

    group: Group
    raft: RaftDriver
    traffic_bytes: Callable[[str], int]
    on_delay: Callable[[bool], None]

    def __post_init__(self) -> None:
        super().__init__(self.group, "leader check")
        self._node = self.raft.node
        self._requests = self.group.requests
        self._overloaded_at = -math.inf
        self._found_slow_at: dict[str, float] = {}
        self._reached_at: dict[str, float] = {}
        """When this host last answered that it reaches a voter that its leader does not."""
        self._faulty_until: dict[str, float] = {}
        self._requests.handle(PING, lambda peer, args, reply: reply(None))
        self._requests.handle(SURVEY, self._on_survey)
        self._requests.handle(REPLACE, self._on_replace)

    def start(self) -> None:
        """Begin the periodic check."""
        self._tasks.spawn(self._watch())

    async def _watch(self) -> None:
        node = self._node
        while True:
            waiting = self._waiting_for_leader()
            late_renewals = self.group.late_renewals
            await asyncio.sleep(CHECK_INTERVAL_S)
            if node.is_leader:
                await self._transfer_if_link_is_broken()
            else:
                is_silent = self._now() - node.elections.heard_at > SLOW_ROUND_TRIP_S
                is_waiting = bool(waiting & self._waiting_for_leader())
                is_delayed = is_silent or is_waiting or self.group.late_renewals > late_renewals
                if is_delayed or self.group.stalled:  # a stalled host has no renewals to wait for
                    self.on_delay(is_silent and node.leader is not None)
                if is_delayed and node.leader and node.is_voter and not self._is_excused():
                    await self._replace_if_slow(node.leader, node.term)

    def _waiting_for_leader(self) -> set[tuple[str, int | None]]:
        """Return the IDs of this host's oldest unanswered command and read."""
        oldest = {
            "command": next(iter(self.group.submitter.proposer.inflight), None),
            "read": self.raft.forwarding.oldest_read,
        }
        return {(kind, id_) for kind, id_ in oldest.items() if id_ is not None}

    def _is_excused(self) -> bool:
        """Return whether the leader's loop is blocked, or an election would wait for this disk."""
        is_blocked = self._now() - self._node.elections.stall_noticed_at < EXCUSED_S
        return is_blocked or self.raft.lag.sync_s > SLOW_ROUND_TRIP_S

    # --- deciding ---------------------------------------------------------------------------------

    async def _replace_if_slow(self, leader: str, term: int) -> None:
        if await round_trips(self.group, [leader], SLOW_ROUND_TRIP_S):
            return
        began = self._now()
        traffic_bytes = self.traffic_bytes(leader)
        slow: dict[str, SurveyAnswer] = {}
        for _ in range(SLOW_SURVEYS):
            reports = await self._survey(self._voters_except(leader))
            slow = {voter: report for voter, report in reports.items() if report.finds_leader_slow}
            if len(slow) < self._node.configuration.quorum or self._node.term != term:
                return
        bytes_per_s = (self.traffic_bytes(leader) - traffic_bytes) / (self._now() - began)
        if bytes_per_s >= BUSY_BYTES_PER_S:  # overload would fill the links of any leader
            queueing_s = 2 * SOCKET_BYTES / bytes_per_s
            if await round_trips(self.group, [leader], SLOW_ROUND_TRIP_S + queueing_s):
                return
        # Only the longest log is sure to win, and followers that decide at once choose the same.
        successor = max(
            slow, key=lambda voter: (not slow[voter].is_slow, slow[voter].last_index, voter)
        )
        with suppress(QuorateError):
            await self._requests.ask(successor, REPLACE, [term], PING_TIMEOUT_S)

    def _on_replace(self, peer: str, args: list[Any], reply: Reply) -> None:
        (term,) = args
        node = self._node
        if node.term == term and node.leader is not None and not node.is_leader:
            if node.leader in node.configuration.voters:  # a removed one is silent on purpose
                node.on_notice(f"leader {node.leader} answers much later than the other hosts")
            self.raft.on_message(node.leader, {"type": "timeout_now", "term": term})
        reply(None)

    async def _transfer_if_link_is_broken(self) -> None:
        """Transfer the leadership to a voter that reaches more voters than this leader does."""
        node = self._node
        began = self._now()
        silent = node.leadership.silent_voters()
        for voter in silent:  # one that loses touch with each leader in turn is at fault itself
            if began - self._reached_at.get(voter, -math.inf) < SUCCESSION_S:
                self._faulty_until[voter] = began + OVERLOADED_S
        silent -= {voter for voter, until in self._faulty_until.items() if began < until}
        while silent := silent & node.leadership.silent_voters():
            heard = set(self._voters_except(node.host_id)) - node.leadership.silent_voters()
            # A voter that is still writing the new term is silent, but answers a ping.
            silent -= (await round_trips(self.group, sorted(silent), PING_TIMEOUT_S)).keys()
            reports = await self._survey(sorted(heard), sorted(silent))
            successors = {
                voter: {peer for peer in silent if trips.get(peer, math.inf) < SLOW_ROUND_TRIP_S}
                for voter, (trips, _, _, is_slow) in reports.items()
                if not is_slow and heard - {voter} <= trips.keys()
            }
            successor = max(successors, key=lambda voter: len(successors[voter]), default="")
            # Only a voter that others reach in every survey counts, and a flapping one does not.
            silent = successors.get(successor, set[str]())
            if silent and self._now() - began >= BROKEN_LINK_S:
                node.transfer.start(successor, lambda error: None)  # a failure is found again
                self.raft.wake()
                return
            await asyncio.sleep(CHECK_INTERVAL_S if silent else BROKEN_LINK_S)

    # --- measuring --------------------------------------------------------------------------------

    def _voters_except(self, excluded: str) -> list[str]:
        return [voter for voter in self._node.configuration.voters if voter != excluded]

    async def _survey(
        self, voters: list[str], silent: Sequence[str] = ()
    ) -> dict[str, SurveyAnswer]:
        async def ask(voter: str) -> SurveyAnswer:
            fields = await self._requests.ask(voter, SURVEY, [*silent], SURVEY_TIMEOUT_S)
            return SurveyAnswer(*fields[:4])  # a later release may add fields

        return await answers_of(voters, ask)

    def _on_survey(self, peer: str, args: list[Any], reply: Reply) -> None:
        self._tasks.spawn(answer(self._report(args), reply))

    async def _report(self, silent: Sequence[str]) -> list[object]:
        """Measure the voters. `silent` are those that the leader who asks does not reach."""
        node = self._node
        quorum = self._node.configuration.quorum
        leader = node.leader or self._node.host_id
        trips = await round_trips(self.group, node.configuration.voters, PING_TIMEOUT_S)
        self._reached_at.update((voter, self._now()) for voter in silent if voter in trips)
        limit_s = max(SLOW_ROUND_TRIP_S, SLOWER_RATIO * majority_round_trip(trips, quorum, leader))
        has_recovered = any(
            voter != leader and trips.get(voter, math.inf) < SLOW_ROUND_TRIP_S
            for voter, at in self._found_slow_at.items()
            if self._now() - at < SUCCESSION_S
        )
        is_slow = trips.get(leader, PING_TIMEOUT_S) > limit_s
        if is_slow and has_recovered:
            self._overloaded_at = self._now()
        if self._is_excused() or self._now() - self._overloaded_at < OVERLOADED_S:
            is_slow = False
        if is_slow:
            self._found_slow_at[leader] = self._now()
        return [trips, is_slow, node.journal.last_index, node.elections.defers]
