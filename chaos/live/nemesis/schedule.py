"""Parses the value of `--nemesis` into a plan, and draws the faults and their durations.

isolate-leader        this fault, repeatedly
a,b,c                 each in turn, repeatedly
a+b                   both at once, in any order; of three or more, a random pair each time
a+b,c                 first a pair, then c
none                  no faults
"""

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

from quorate.chaos.live.faults.catalogue import fault_of
from quorate.core.errors import UsageError

FAULTS_AT_ONCE_MAX = 2


@dataclass(frozen=True, slots=True)
class FaultTiming:
    """The ranges, in seconds, of a fault's duration and of the pause after it."""

    hold_s: tuple[float, float] = (3.0, 6.0)
    calm_s: tuple[float, float] = (1.0, 2.5)

    def hold(self, rng: Random, left_s: float) -> float:
        """Draw a fault's duration, up to `left_s`."""
        return min(left_s, rng.uniform(*self.hold_s))

    def calm(self, rng: Random, left_s: float) -> float:
        return min(left_s, rng.uniform(*self.calm_s))


@dataclass(frozen=True, slots=True)
class Plan:
    """A fault plan. The `steps` run in sequence, and the faults within a step run together."""

    name: str
    steps: tuple[tuple[str, ...], ...]

    @property
    def names(self) -> tuple[str, ...]:
        """The distinct names of all faults in the plan."""
        return tuple(dict.fromkeys(name for step in self.steps for name in step))

    @property
    def does_nothing(self) -> bool:
        return self.names == ("none",)

    @property
    def needs(self) -> frozenset[str]:
        """The features that a workload must have for this plan."""
        return frozenset(fault_of(name).needs for name in self.names) - {""}

    def drawn(self, number: int, rng: Random) -> tuple[str, ...]:
        """Draw the faults of round `number`, in the order in which they begin."""
        step = list(self.steps[number % len(self.steps)])
        return tuple(rng.sample(step, min(FAULTS_AT_ONCE_MAX, len(step))))


def plan_of(name: str) -> Plan:
    """Parse a plan. Raises `UsageError` if it is empty or names an unknown fault."""
    steps = tuple(
        tuple(part.strip() for part in step.split("+")) for step in name.split(",") if step.strip()
    )
    if not steps:
        raise UsageError("the nemesis is empty: name a fault, or use `none` for no faults")
    for step in steps:
        for part in step:
            fault_of(part)
    return Plan(name, steps)


def check_plan(plan: Plan, hosts: Sequence[str]) -> None:
    """Raise `UsageError` if the cluster is too small for one of the plan's faults."""
    for name in plan.names:
        least = fault_of(name).hosts_min
        if len(hosts) < least:
            raise UsageError(f"the fault {name!r} needs at least {least} hosts, not {len(hosts)}")
