"""The options of a simulated run. Equal options give identical runs."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from quorate.chaos.virtual.nemesis import FaultSpec
from quorate.chaos.virtual.network import LinkProfile

SECONDS = 5.0
"""The default duration of the faults, in virtual seconds."""


@dataclass(frozen=True, slots=True)
class Options:
    """All parameters of one run. `faults` is the fault schedule; `settings` go to every host."""

    seed: int
    subjects: tuple[str, ...]
    faults: tuple[FaultSpec, ...]
    seconds: float = SECONDS
    hosts: int = 3
    weather: LinkProfile = field(default_factory=LinkProfile)
    drift: float = 0.0
    skew_s: float = 0.0
    settings: Mapping[str, Any] = field(default_factory=dict[str, Any])
    more: Mapping[str, Any] = field(default_factory=dict[str, Any])
    """Extra options for subjects."""
    learners: int = 0
    """How many of the hosts do not vote."""
    slowdown: float = 1.0
    """Clients wait this many times as long between their calls."""
    configuration: str = ""
    """The drawn configuration, as it is printed with the run."""
