"""Checks the health of each agent on this host about once a second, and applies remedies.

`rules.py` evaluates the samples. Sampling is done in slices so that it never blocks the event
loop, and an idle agent costs almost nothing. Event loop time is metered only for agents whose turns
are long while other work waits.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import QuorateError
from quorate.core.structures.dicts import totals
from quorate.hosts.agents.activation.cpu_meter import CpuMeter
from quorate.hosts.agents.health.memory import weigh
from quorate.hosts.agents.health.restarts import Restarts
from quorate.hosts.agents.health.rules import (
    CPU_HIGH_RATIO,
    LAG_HIGH_S,
    HealthHistory,
    HealthSample,
    RemedyAction,
    evaluate,
)
from quorate.hosts.agents.health.state_copies import Corrupt, StateCopies
from quorate.hosts.agents.model.hooks import AgentHooks
from quorate.hosts.agents.model.lifecycle import Status
from quorate.hosts.agents.reminders.retries import describe_error

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.model.context import AgentContext

BEAT_S: Final = 0.2
"""How often `on_beat` is called."""
SLICES: Final = 5
SLICE_AGENTS_MAX: Final = 2000
LATE_S: Final = 1.0
"""A tick that is this late means that the host was starved or suspended."""
WEIGH_S: Final = 10.0
WEIGHED_AGENTS_MAX: Final = 4
CHECK_S: Final = 30.0
QUIET_CHECKS: Final = 10
FINDINGS: Final = ("high_memory", "high_cpu", "unresponsive", "corrupted_state")


@dataclass(eq=False, repr=False, slots=True)
class _MonitoredAgent:
    """The monitoring state of an agent that was recently busy, or that requests checks."""

    at: float
    busy_s: float
    checked_at: float
    backed_up_at: float
    checked_turns: int
    history: HealthHistory = field(default_factory=HealthHistory)
    used_s: float = 0.0
    quiet: int = 0
    """The number of consecutive samples in which it was idle."""
    weighed_at: float = float("-inf")
    weight_bytes: int = 0
    backed_up_commits: int = 0
    checking: bool = False
    suspect: bool = False
    """Whether a read found unreadable data, so that the state must be checked."""
    corrupt: str = ""

    @classmethod
    def first_seen(cls, now: float, activation: Activation) -> _MonitoredAgent:
        busy_s = _busy_s(activation, now)
        return cls(now, busy_s, checked_at=now, backed_up_at=now, checked_turns=activation.turns)


@dataclass(eq=False, repr=False)
class HealthMonitor:
    """The health checker of one host. `live` has the agents in its memory."""

    context: AgentContext
    live: Mapping[str, Activation]
    restarts: Restarts
    copies: StateCopies

    def __post_init__(self) -> None:
        self._now = self.context.group.clock.monotonic
        self._seen: dict[Activation, _MonitoredAgent] = {}
        self._to_check: list[Activation] = []
        self._slice_agents = 0
        self._beat_at = 0.0
        self._late_until = 0.0
        self._lag_s = self._lag_before_s = 0.0
        self._weighed = 0
        self._counts = dict.fromkeys(FINDINGS, 0)

    # --- sampling ---------------------------------------------------------------------------------

    @property
    def _recent_lag_s(self) -> float:
        """The longest lag of the event loop in this pass and the one before."""
        return max(self._lag_s, self._lag_before_s)

    def on_beat(self, now: float) -> None:
        """Check one slice of the agents. Called five times a second."""
        lag_s = max(0.0, now - self._beat_at - BEAT_S) if self._beat_at else 0.0
        self._beat_at = now
        self._lag_s = max(self._lag_s, lag_s)
        if lag_s > LATE_S:
            self._late_until = now + 2 * SLICES * BEAT_S
        if not self._to_check:
            self._begin_pass()
        self._weighed = 0
        for _ in range(min(self._slice_agents, len(self._to_check))):
            activation = self._to_check.pop()
            if self.live.get(activation.name) is activation and not activation.anonymous:
                self._check_agent(activation, now)

    def _begin_pass(self) -> None:
        self._to_check = list(self.live.values())
        self._slice_agents = min(SLICE_AGENTS_MAX, 1 + len(self._to_check) // SLICES)
        self._lag_before_s = self._lag_s
        self._lag_s = 0.0
        for activation in [one for one in self._seen if self.live.get(one.name) is not one]:
            del self._seen[activation]

    def _check_agent(self, activation: Activation, now: float) -> None:
        idle = activation.idle
        seen = self._seen.get(activation)
        if seen is None:
            if idle and not _is_always_watched(activation):
                return
            self._seen[activation] = _MonitoredAgent.first_seen(now, activation)
            return
        if now <= seen.at:
            return
        actions = evaluate(seen.history, self._measure(activation, seen, now))
        seen.corrupt = ""
        for action in actions:
            self._do(activation, seen, action)
        self._check_later(activation, seen, now)
        seen.quiet = seen.quiet + 1 if idle and not seen.history.findings else 0
        if seen.quiet > QUIET_CHECKS and not _is_always_watched(activation):
            activation.meter = None
            self._seen.pop(activation, None)

    def _measure(self, activation: Activation, seen: _MonitoredAgent, now: float) -> HealthSample:
        cls = activation.cls.cls
        turn = activation.turn
        running_s = 0.0
        limit_s = None
        if turn is not None:
            running_s = now - turn.started_at
            ends_at = turn.interrupted_at or turn.until
            limit_s = ends_at - turn.started_at if ends_at else None
        allowed = cls.state_bytes_max
        if cls.memory_mb is not None:
            allowed = int(cls.memory_mb * 1024 * 1024)
            self._weigh(activation, seen, now)
        sample = HealthSample(
            at=now,
            late=now < self._late_until,
            lag_s=self._recent_lag_s,
            turns=activation.turns + activation.shared_started,
            queued=len(activation.queue),
            running_s=running_s,
            turn_limit_s=limit_s,
            may_run=activation.holds
            and not activation.paused
            and activation.status is Status.ACTIVE,
            busy_ratio=self._busy_ratio(activation, seen, now),
            used_bytes=_state_bytes(activation) + seen.weight_bytes,
            allowed_bytes=allowed,
            corrupt=seen.corrupt,
        )
        seen.at = now
        return sample

    def _busy_ratio(self, activation: Activation, seen: _MonitoredAgent, now: float) -> float:
        """Return the agent's share of the loop's time since the last sample, if metered."""
        passed_s = now - seen.at
        busy_s = _busy_s(activation, now)
        at_most = (busy_s - seen.busy_s) / passed_s
        if activation.shared_turns:
            at_most = 1.0
        seen.busy_s = busy_s
        meter = activation.meter
        if meter is None:
            if at_most >= CPU_HIGH_RATIO and self._recent_lag_s >= LAG_HIGH_S:
                activation.meter = CpuMeter(self._now)
                seen.used_s = 0.0
            return 0.0
        used_s = meter.used_s - seen.used_s
        seen.used_s = meter.used_s
        return min(1.0, used_s / passed_s)

    def _weigh(self, activation: Activation, seen: _MonitoredAgent, now: float) -> None:
        """Estimate the memory of the agent's attributes and its `state.local`."""
        if now - seen.weighed_at < WEIGH_S or self._weighed >= WEIGHED_AGENTS_MAX:
            return
        self._weighed += 1
        seen.weighed_at = now
        own = [value for key, value in vars(activation.agent).items() if key != "_activation"]
        local = activation.state.local.dump() if hasattr(activation, "state") else {}
        seen.weight_bytes = weigh([*own, local])

    # --- checking the state -----------------------------------------------------------------------

    def on_error(self, activation: Activation, error: BaseException) -> None:
        """Schedule a state check after a corruption error, which may have come from elsewhere."""
        if isinstance(error, Corrupt) and not activation.anonymous:
            new = _MonitoredAgent.first_seen(self._now(), activation)
            self._seen.setdefault(activation, new).suspect = True

    def _check_later(self, activation: Activation, seen: _MonitoredAgent, now: float) -> None:
        """Queue a check of the state, and a copy, if one is due."""
        if seen.checking or activation.status is not Status.ACTIVE or activation.paused:
            return
        backup_s = activation.cls.cls.backup_s
        changed = activation.commits != seen.backed_up_commits
        copies = backup_s is not None and changed and now - seen.backed_up_at >= backup_s
        asks = _has_check(activation) and (
            activation.turns != seen.checked_turns and now - seen.checked_at >= CHECK_S
        )
        if not (seen.suspect or copies or asks):
            return
        work = partial(self._check, activation, seen, copies and not activation.degraded)
        done = partial(self._on_checked, activation, seen)
        try:
            activation.post(work, label="check_state", done=done)
        except QuorateError:
            return
        seen.checking = True
        seen.checked_at = now

    async def _check(
        self, activation: Activation, seen: _MonitoredAgent, copies: bool, _: AgentHooks
    ) -> None:
        if seen.suspect:
            seen.corrupt = await self.copies.check(activation)
        elif _has_check(activation):
            seen.corrupt = await self.copies.ask(activation)
        seen.suspect = False
        if seen.corrupt or not copies:
            return
        seen.backed_up_at = self._now()
        await self.copies.take(activation)
        seen.backed_up_commits = activation.commits + 1  # including this turn

    def _on_checked(
        self, activation: Activation, seen: _MonitoredAgent, error: BaseException | None
    ) -> None:
        seen.checking = False
        seen.checked_turns = activation.turns
        if error is not None and self._seen.get(activation) is seen:
            self.context.on_problem(
                f"agent {activation.name!r}: its state was not checked: {describe_error(error)}"
            )

    # --- remedies ---------------------------------------------------------------------------------

    def _do(self, activation: Activation, seen: _MonitoredAgent, action: RemedyAction) -> None:
        name = activation.name
        if action.remedy == "throttle":
            rises = action.throttle_s > activation.throttle_s
            activation.throttle_s = action.throttle_s
            if not rises:
                return
        self._counts[action.finding] += 1
        self.context.on_problem(f"agent {name!r}: {action.finding}: {action.text}: {action.remedy}")
        if action.remedy == "clean_up":
            seen.weighed_at = float("-inf")
            self._clean_up(activation)
        elif action.remedy in ("restart", "restore"):
            restores = action.remedy == "restore"
            repair = partial(_restored, self.copies, action.text) if restores else None
            self.restarts.restart(activation, f"{action.finding}: {action.text}", repair)

    def _clean_up(self, activation: Activation) -> None:
        if "on_cleanup" in activation.cls.overrides:
            with suppress(QuorateError):  # the agent is leaving
                activation.post(lambda agent: agent.on_cleanup(), label="on_cleanup")

    # --- reporting --------------------------------------------------------------------------------

    def of(self, activation: Activation) -> dict[str, Any]:
        """Return an agent's health as plain values."""
        seen = self._seen.get(activation)
        return {
            "findings": [] if seen is None else list(seen.history.findings),
            "throttle_s": activation.throttle_s,
            "used_bytes": _state_bytes(activation) + (0 if seen is None else seen.weight_bytes),
        }

    def last_failure(self, name: str, life: int) -> dict[str, Any] | None:
        """Return when and why this host last restarted an agent or marked it as failed."""
        failure = self.restarts.reasons.get((name, life))
        return None if failure is None else {"at": failure[0], "reason": failure[1]}

    def on_gone(self, activation: Activation) -> None:
        """Forget an activation that has left this host's memory."""
        self._seen.pop(activation, None)

    def statistics(self) -> dict[str, Any]:
        return {
            "watched": len(self._seen),
            "loop_lag_s": round(self._recent_lag_s, 4),
            **totals(self._counts),
            **self.copies.statistics(),
        }


def _busy_s(activation: Activation, now: float) -> float:
    turn = activation.turn
    return activation.busy_s + (0.0 if turn is None else now - turn.started_at)


def _state_bytes(activation: Activation) -> int:
    return activation.state.used_bytes if hasattr(activation, "state") else 0


def _has_check(activation: Activation) -> bool:
    return activation.cls.cls.check_state is not AgentHooks.check_state


def _is_always_watched(activation: Activation) -> bool:
    """Return whether the agent's class needs checks even while the agent is idle."""
    cls = activation.cls.cls
    return cls.memory_mb is not None or cls.backup_s is not None or _has_check(activation)


async def _restored(copies: StateCopies, why: str, agent: AgentHooks) -> None:
    activation: Activation = agent._activation  # pyright: ignore[reportPrivateUsage]
    await copies.restore(activation, why)
