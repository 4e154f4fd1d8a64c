"""Decides whether a cluster met the overload targets."""

import math
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from quorate.chaos.selftest.subjects.overload.configuration import Scenario
from quorate.core.calls.admission import SUSTAINED_S
from quorate.core.errors import NotCommitted, Overloaded, QuorateError
from quorate.hosts.settings.config import Settings

GOODPUT_SHARE_MIN, REFUSED_SHARE_MIN, SLOW_SHARE_MAX = 0.8, 0.9, 0.2
QUICK_S = 1.0
EVIDENCE_CALLS_MAX = 4
"""A line learns its margin from calls that finish late, however few calls fail in all."""
BACKLOG_S_MAX = 1.5 * Settings().timeout_s
"""A waiting line may hold the calls that arrive in this time, because they arrive unevenly."""
MAY_FAIL = ("burst", "recovery")
"""The phases in which a call may fail."""


@dataclass(slots=True)
class Call:
    """One call. `phase` names a phase of the load, or the bystander that the call goes to."""

    phase: str
    caller: str
    began: float
    ended: float = math.inf
    error: QuorateError | None = None


@dataclass(slots=True)
class Checker:
    """Collects what happens around a burst, and lists the violations."""

    scenario: Scenario
    capacity: float = 0.0
    """The calls per second that a closed loop completed."""
    calls: list[Call] = field(default_factory=list)
    """The calls of the load. A call's number is its index."""
    probes: list[Call] = field(default_factory=list)
    """The calls to the bystanders: another agent and another namespace."""
    applied: list[int] = field(default_factory=list)
    """The numbers of the calls that took effect. For agents and topics, they are in order."""
    activations: list[str] = field(default_factory=list)
    """The name of the agent of each activation."""
    backlog: float = 0.0
    """The most calls that one waiting line held."""
    tells_sent: int = 0
    tells: dict[str, list[int]] = field(default_factory=dict)
    """The numbers of the tells that arrived by each route."""

    @property
    def goodput(self) -> float:
        """Answers per second after the first third of the burst, when the lines have filled."""
        burst = [call for call in self.calls if call.phase == "burst"]
        start, burst_s = burst[0].began if burst else 0.0, self.scenario.burst_s
        since = start + burst_s / 3
        # Answers come in batches, so the interval ends with the burst's last answer.
        until = max([start + burst_s, *(call.ended for call in burst if not call.error)])
        answers = sum(since < call.ended <= until and not call.error for call in self.calls)
        return answers / (until - since)

    def figures(self) -> str:
        """Return the capacity, the goodput, the backlog and the errors by class, as one line."""
        errors = Counter(type(call.error).__name__ for call in self.calls if call.error)
        return (
            f"capacity {self.capacity:.1f}/s, goodput {self.goodput:.1f}/s, "
            f"backlog {self.backlog:.0f}, {len(self.calls)} calls, errors {dict(errors)}"
        )

    def violations(self) -> Iterator[str]:
        """Yield a message for each target that was missed. All calls must have ended."""
        if self.goodput < GOODPUT_SHARE_MIN * self.capacity:
            yield f"the goodput was {self.goodput / self.capacity:.0%} of the capacity"
        if self.backlog > BACKLOG_S_MAX * self.capacity * self.scenario.load:
            yield f"a waiting line held {self.backlog / self.capacity:.0f} s of work"
        failed = [call for call in self.calls + self.probes if call.error]
        for phase in dict.fromkeys(call.phase for call in failed if call.phase not in MAY_FAIL):
            calls = [call for call in failed if call.phase == phase]
            yield f"{len(calls)} calls failed in {phase!r}, first {calls[0]}"
        yield from self._refusal_violations([call for call in self.calls if call.error])
        yield from self._effect_violations()

    def _refusal_violations(self, failed: list[Call]) -> Iterator[str]:
        refused = [call for call in failed if isinstance(call.error, Overloaded)]
        if (
            len(refused) < REFUSED_SHARE_MIN * len(failed)
            and len(failed) - len(refused) > EVIDENCE_CALLS_MAX
        ):
            yield f"only {len(refused)} of {len(failed)} failures were Overloaded"
        if bare := [call for call in refused if not getattr(call.error, "retry_after", None)]:
            yield f"{len(bare)} refusals had no retry_after, first {bare[0]}"
        # A line refuses arrivals only once it has kept refusing calls that waited.
        first_at: dict[str, float] = {}
        sustained_at: dict[str, float] = {}
        for call in sorted(refused, key=lambda call: call.ended):
            if call.ended >= first_at.setdefault(call.caller, call.ended) + SUSTAINED_S:
                sustained_at.setdefault(call.caller, call.ended)
        later = [c for c in self.calls if c.began >= sustained_at.get(c.caller, math.inf)]
        slow = sum(isinstance(c.error, Overloaded) and c.ended - c.began > QUICK_S for c in later)
        # With `retry=`, the caller asks to back off before it sees a refusal.
        if not self.scenario.retry and slow > SLOW_SHARE_MAX * len(later):
            yield f"{slow} of {len(later)} calls were refused only after {QUICK_S:g} s"

    def _effect_violations(self) -> Iterator[str]:
        scenario, effects = self.scenario, Counter(self.applied)
        for number, call in enumerate(self.calls):
            allowed = (0,) if isinstance(call.error, NotCommitted) else (0, 1)
            if effects[number] not in (allowed if call.error else (1,)):
                yield f"a call took effect {effects[number]} times: {call}"
                break
        # A retried call is a new message, which later calls may overtake.
        if scenario.work.startswith(("agent", "publish")) and not scenario.retry:
            by_caller = sorted(self.applied, key=lambda number: self.calls[number].caller)
            if by_caller != sorted(by_caller, key=lambda at: (self.calls[at].caller, at)):
                yield "the calls of one sender took effect out of order"
        for route, numbers in self.tells.items():
            if numbers != list(range(self.tells_sent)):
                yield f"of {self.tells_sent} {route} tells, these arrived: {numbers}"
