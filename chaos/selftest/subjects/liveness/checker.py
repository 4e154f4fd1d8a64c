"""Decides whether the healthy hosts were served while a fault lasted."""

import math
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

from quorate.chaos.selftest.subjects.liveness.configuration import (
    AGENT_RECOVERY_S,
    LARGE_VALUE_BYTES,
    LARGE_WRITERS,
    LARGE_WRITES_S,
    RECOVERY_S,
    Conditions,
)
from quorate.chaos.selftest.subjects.liveness.faults import DISK_FAULTS
from quorate.hosts.settings.config import Settings

OPERATIONS = ("key", "store", "strong store", "lock", "agent", "step", "job")
DISK_FAULT_CALL_S = 1.0
"""The time that a call may take in addition to its round trips, when a faulty disk is bypassed.
Under other faults a call may take `RECOVERY_S`, because a leader with a slow link may stay leader.
"""
ROUND_TRIPS = 12
"""Enough for the longest operations, a run and a job, which commit several times in sequence."""
SLOW_SYNCS = 6
"""The syncs that a key's write may wait for when all disks are slow."""


@dataclass(slots=True)
class Call:
    """One call of a client. `target` is the host whose agent or queue it uses."""

    operation: str
    caller: str
    target: str
    began: float
    ended: float = math.inf
    error: str = ""
    was_interrupted: bool = False
    """Whether the agent's faulty host gave the agent up during the call, which acts as a crash."""


@dataclass(slots=True)
class Checker:
    """Collects what happens during a fault, and lists the violations."""

    conditions: Conditions
    fault: str = ""
    fault_at: float = math.inf
    faulty: tuple[str, ...] = ()
    all_syncs_s: float = 0.0
    """The sync time if all disks are slow. No host then counts as faulty."""
    calls: list[Call] = field(default_factory=list)
    leaders: list[str] = field(default_factory=list)
    """The leader when the fault began, and each later one."""
    activations: defaultdict[str, list[str]] = field(default_factory=lambda: defaultdict(list))
    """The hosts on which each agent was activated. An agent is named after its first host."""

    def limit_s(self, call: Call) -> float:
        """Return the time within which `call` must succeed, or infinity if it may fail."""
        since_fault_s = call.began - self.fault_at
        limit_s = DISK_FAULT_CALL_S if self.fault in DISK_FAULTS else RECOVERY_S
        limit_s += self._round_trips_s(since_fault_s)
        if call.caller in self.faulty or call.was_interrupted or since_fault_s < RECOVERY_S:
            return math.inf
        if self.all_syncs_s:  # other operations contain calls whose default timeout may expire
            return limit_s + SLOW_SYNCS * self.all_syncs_s if call.operation == "key" else math.inf
        if call.target in self.faulty:  # the agent may stay on a slow host, if it answers
            return limit_s + Settings().timeout_s if since_fault_s >= AGENT_RECOVERY_S else math.inf
        return limit_s

    def _round_trips_s(self, since_fault_s: float) -> float:
        conditions = self.conditions
        round_trip_s = conditions.round_trip_s + 2 * conditions.sync_s
        if conditions.large_writes and since_fault_s < LARGE_WRITES_S + RECOVERY_S:
            round_trip_s += LARGE_WRITERS * LARGE_VALUE_BYTES / conditions.bytes_per_s
        return ROUND_TRIPS * round_trip_s

    def violations(self, now: float) -> Iterator[str]:
        """Yield a message for each requirement that has been violated by `now`."""
        yield from self._late_calls(now)
        yield from self._late_recoveries(now)
        if self._oscillates(self.leaders):
            yield f"the leadership moved too often: {' > '.join(self.leaders)}"
        for agent, hosts in self.activations.items():
            if agent not in self.faulty and len(hosts) > 1:
                yield f"healthy host {agent} lost its agent, which restarted on {hosts[-1]}"
            elif self._oscillates(hosts):
                yield f"the agent of {agent} moved too often: {' > '.join(hosts)}"

    def _late_calls(self, now: float) -> Iterator[str]:
        for call in self.calls:
            limit_s = self.limit_s(call)
            if limit_s < math.inf and (call.error or min(call.ended, now) > call.began + limit_s):
                yield (
                    f"the {call.operation} call from {call.caller} (target {call.target}) that "
                    f"began {call.began - self.fault_at:.1f} s after the fault "
                    + (f"failed with {call.error}" if call.error else f"took over {limit_s:.1f} s")
                )

    def _late_recoveries(self, now: float) -> Iterator[str]:
        if self.all_syncs_s:
            return
        first_answers: dict[tuple[str, float], float] = {}
        for call in self.calls:
            if call.caller in self.faulty:
                continue
            if call.target in self.faulty:
                requirement = f"the agent of {call.target}", AGENT_RECOVERY_S
            else:
                requirement = f"{call.operation} calls", RECOVERY_S + self._round_trips_s(0)
            answered_at = math.inf if call.error else call.ended
            first_answers[requirement] = min(first_answers.get(requirement, math.inf), answered_at)
        for (what, within_s), answered_at in first_answers.items():
            if min(answered_at, now) > self.fault_at + within_s:
                yield f"{what} did not answer within {within_s:.3g} s of the fault"

    def _oscillates(self, hosts: list[str]) -> bool:
        """Return whether a role went back to a host, or moved more often than faults explain."""
        visited = [host for at, host in enumerate(hosts) if at == 0 or host != hosts[at - 1]]
        moves_max = len(self.faulty) + 1 if self.faulty else 0
        return len(set(visited)) < len(visited) or len(visited) - 1 > moves_max
