"""Immutable views of hosts for placement, and the weight that each host gets.

An unknown load counts as fairly busy, never as idle, so a silent host gets few agents.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Final, NamedTuple

CPU_SHARE: Final = 0.4
MEMORY_SHARE: Final = 0.4
NETWORK_SHARE: Final = 0.2
RTT_FULL_S: Final = 0.1
"""The round-trip time at which the network's share of the pressure is at its maximum."""
STALE_S: Final = 5.0
"""A load report of this age counts as unknown."""
UNKNOWN_PRESSURE: Final = 0.625
WEIGHT_STEPS: Final = 16
"""Weights are rounded to sixteenths, so hosts with nearly equal reports make the same choice."""
WEIGHT_MIN_STEPS: Final = 2
OVERLOADED_CPU: Final = 0.9
OVERLOADED_MEMORY: Final = 0.95
OVERLOADED_LAG_S: Final = 0.25


class Load(NamedTuple):
    """The smoothed load that a host has measured."""

    cpu: float = 0.0
    """0 to 1: of the machine, or of the one core that its loop has, whichever is busier."""
    memory: float = 0.0
    """0 to 1: of the machine."""
    lag_s: float = 0.0
    """The event loop lag."""
    age_s: float = 0.0
    """The age of the report."""

    @property
    def known(self) -> bool:
        return self.age_s < STALE_S


@dataclass(frozen=True, slots=True)
class HostView:
    """One host that runs agents. `counts.Counts` tracks what is placed on it."""

    id: str
    lease: int
    """Its current lease."""
    labels: Mapping[str, str] = field(default_factory=dict[str, str])
    capacity: Mapping[str, float] = field(default_factory=dict[str, float])
    """Its resources. If omitted, `memory_mb`, `cpu` and `slots` are unlimited, and others
    absent.
    """
    classes: Mapping[str, int] = field(default_factory=dict[str, int])
    """Kind -> version of what it can run."""
    load: Load | None = None
    draining: bool = False
    reachable: bool = True
    """Whether the choosing host can reach it."""
    rtt_s: float | None = None

    @property
    def is_known(self) -> bool:
        return self.load is not None and self.load.known

    @property
    def pressure(self) -> float:
        """0 (idle) to 1: how busy it is, from measured CPU, memory and round trip."""
        load = self.load
        if load is None or not load.known:
            return UNKNOWN_PRESSURE
        network = 0.0 if self.rtt_s is None else min(1.0, self.rtt_s / RTT_FULL_S)
        return CPU_SHARE * load.cpu + MEMORY_SHARE * load.memory + NETWORK_SHARE * network

    @property
    def overloaded(self) -> bool:
        """Whether the host is known to be at its CPU, memory or lag limit."""
        load = self.load
        if load is None or not load.known:
            return False
        return (
            load.cpu >= OVERLOADED_CPU
            or load.memory >= OVERLOADED_MEMORY
            or load.lag_s >= OVERLOADED_LAG_S
        )

    @property
    def weight(self) -> float:
        """Its relative share of new agents, from 2/16 to 1."""
        if self.overloaded:
            return WEIGHT_MIN_STEPS / WEIGHT_STEPS
        steps = round((1.0 - self.pressure) * WEIGHT_STEPS)
        return min(WEIGHT_STEPS, max(WEIGHT_MIN_STEPS, steps)) / WEIGHT_STEPS


def point(text: str) -> int:
    """Return a 64-bit hash of a name that is the same in every process and release."""
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), "big")
