"""Evaluates health samples of an agent and chooses remedies. It does no I/O.

CPU and progress findings need repeated samples, and a finding clears only after a clear
improvement. A sample that was itself late blames no agent for a lack of progress, because the host
was starved (as in Lifeguard, a starved member suspects itself first). Measured resource use still
counts, since it may be why the sample was late.

    finding           condition                                          remedy
    high_memory       uses 90% of its limit, until below 80%             clean_up, then restart
    high_cpu          uses half of the loop's time while others wait     throttle
    unresponsive      an interrupted turn does not end, or the mailbox   restart
                      makes no progress
    corrupted_state   the state is unreadable, or `check_state` fails    restore
"""

from dataclasses import dataclass
from typing import Final, Literal, NamedTuple

from quorate.core.structures.dicts import without_empty

Finding = Literal["high_memory", "high_cpu", "unresponsive", "corrupted_state"]
Remedy = Literal["clean_up", "throttle", "restart", "restore"]

MEMORY_HIGH_RATIO: Final = 0.9
MEMORY_FINE_RATIO: Final = 0.8
CLEAN_AGAIN_S: Final = 30.0
CLEANUPS_MAX: Final = 3
"""An agent that is still over its limit after this many cleanups is restarted."""

CPU_HIGH_RATIO: Final = 0.5
CPU_FINE_RATIO: Final = 0.25
LAG_HIGH_S: Final = 0.05
"""The loop lag from which CPU use is a problem. On an idle host it harms nobody."""
CPU_CHECKS: Final = 3
THROTTLE_FIRST_S: Final = 0.02
THROTTLE_LONGEST_S: Final = 1.0

TURN_GRACE_S: Final = 5.0
"""How long an interrupted turn may take to end."""
STUCK_CHECKS: Final = 10


class HealthSample(NamedTuple):
    """One health sample of an agent."""

    at: float
    """The monotonic time of the sample."""
    late: bool
    """Whether the sample was taken much later than planned."""
    lag_s: float
    """The worst event loop lag since the last sample."""
    turns: int
    """The number of exclusive turns that have finished, and of shared turns that have started."""
    queued: int
    """The number of waiting messages."""
    running_s: float
    """How long the current turn has run, or 0 if there is none."""
    turn_limit_s: float | None
    """The time limit of the current turn, or None."""
    may_run: bool
    """Whether turns are allowed to start."""
    busy_ratio: float
    """The measured fraction of the event loop's time that the agent uses."""
    used_bytes: int
    allowed_bytes: int | None
    corrupt: str
    """Why its state is known to be corrupted; empty if it is not."""


class RemedyAction(NamedTuple):
    """A remedy to apply."""

    finding: Finding
    remedy: Remedy
    text: str
    throttle_s: float = 0.0
    """The new minimum pause between turns."""


@dataclass(eq=False, repr=False, slots=True)
class HealthHistory:
    """The history of one agent's samples."""

    memory_high: bool = False
    cleaned_at: float = 0.0
    cleanups: int = 0
    cpu_high: int = 0
    """The number of consecutive samples with high CPU use."""
    cpu_fine: int = 0
    throttle_s: float = 0.0
    turns: int = -1
    stuck: int = 0
    overdue: int = 0

    @property
    def findings(self) -> list[Finding]:
        """The current findings."""
        signs: dict[Finding, object] = {
            "high_memory": self.memory_high,
            "high_cpu": self.throttle_s,
            "unresponsive": self.overdue,
        }
        return list(without_empty(signs))


def evaluate(history: HealthHistory, sample: HealthSample) -> list[RemedyAction]:
    """Update `history` with a sample, and return the remedies to apply."""
    if sample.corrupt:
        return [RemedyAction("corrupted_state", "restore", sample.corrupt)]
    actions: list[RemedyAction | None] = [_memory(history, sample)]
    if not sample.late:
        actions += [_cpu(history, sample), _responding(history, sample)]
    else:
        history.stuck = history.overdue = 0
        history.turns = sample.turns
        if sample.busy_ratio >= CPU_HIGH_RATIO:
            actions.append(_cpu(history, sample))
        else:
            history.cpu_high = 0
    return [action for action in actions if action is not None]


def _memory(history: HealthHistory, sample: HealthSample) -> RemedyAction | None:
    allowed = sample.allowed_bytes
    if not allowed or sample.used_bytes < MEMORY_FINE_RATIO * allowed:
        history.memory_high = False
        history.cleanups = 0
        return None
    if sample.used_bytes < MEMORY_HIGH_RATIO * allowed:
        return None
    text = f"it uses {sample.used_bytes} of {allowed} bytes"
    if history.memory_high and sample.at - history.cleaned_at < CLEAN_AGAIN_S:
        return None
    history.memory_high = True
    history.cleaned_at = sample.at
    if history.cleanups >= CLEANUPS_MAX and sample.used_bytes > allowed:
        history.cleanups = 0
        return RemedyAction(
            "high_memory", "restart", f"{text}, even after {CLEANUPS_MAX} calls of on_cleanup"
        )
    history.cleanups += 1
    return RemedyAction("high_memory", "clean_up", text)


def _cpu(history: HealthHistory, sample: HealthSample) -> RemedyAction | None:
    if sample.busy_ratio >= CPU_HIGH_RATIO and sample.lag_s >= LAG_HIGH_S:
        history.cpu_high += 1
        history.cpu_fine = 0
    elif sample.busy_ratio < CPU_FINE_RATIO:
        history.cpu_fine += 1
        history.cpu_high = 0
    else:
        history.cpu_high = history.cpu_fine = 0
    before = history.throttle_s
    if history.cpu_high >= CPU_CHECKS and before < THROTTLE_LONGEST_S:
        history.cpu_high = 0
        history.throttle_s = min(THROTTLE_LONGEST_S, max(THROTTLE_FIRST_S, 2 * before))
    elif before and history.cpu_fine >= CPU_CHECKS:
        history.cpu_fine = 0
        history.throttle_s = before / 2 if before / 2 >= THROTTLE_FIRST_S else 0.0
    else:
        return None
    text = f"it uses {sample.busy_ratio:.0%} of the loop, others wait up to {sample.lag_s:.3f} s"
    return RemedyAction("high_cpu", "throttle", text, history.throttle_s)


def _responding(history: HealthHistory, sample: HealthSample) -> RemedyAction | None:
    limit_s = sample.turn_limit_s
    if limit_s is not None and sample.running_s > limit_s + TURN_GRACE_S:
        history.overdue += 1
    else:
        history.overdue = 0
    moved = (
        sample.turns != history.turns or sample.running_s or not sample.queued or not sample.may_run
    )
    history.stuck = 0 if moved else history.stuck + 1
    history.turns = sample.turns
    if history.overdue > 1:
        history.overdue = 0
        return RemedyAction(
            "unresponsive",
            "restart",
            f"a turn has run for {sample.running_s:.1f} s and does not end, although it was "
            "interrupted",
        )
    if history.stuck >= STUCK_CHECKS:
        history.stuck = 0
        return RemedyAction(
            "unresponsive", "restart", f"{sample.queued} messages are waiting, but no turn starts"
        )
    return None
