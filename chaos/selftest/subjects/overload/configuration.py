"""Draws the work, the bottleneck and the burst of an overload seed."""

import random
from dataclasses import dataclass, replace
from itertools import product
from typing import Any

from quorate.chaos.selftest.subjects.liveness.configuration import default_weather
from quorate.chaos.virtual.options import Options

OVERLOAD = "overload"
WARM_UP_S = 2.0
"""The time before the load, in which the hosts start their agents and take their locks."""
ROUND_TRIP_S = 0.002
SEGMENT_BYTES = 16 * 1024
"""If a full socket's bytes arrived together, a heartbeat would wait twice as long as with TCP."""
LINK_BYTES_PER_S = (300_000, 1_000_000, 2_500_000)
WRITES = ("key", "strong store", "eventual store", "job", "publish")
PAIRS = (
    *product(("agent", "agent with state"), ("constant turns", "variable turns")),
    *product((*WRITES, "agent"), ("links",)),
    ("agent with strong state", "syncs"),
)
"""The kinds of work with their bottlenecks. Small writes share a sync, so slow syncs limit
only an agent, which waits for one commit per turn.
"""


@dataclass(frozen=True, slots=True)
class Scenario:
    """The choices of one seed."""

    work: str
    bottleneck: str
    service_s: float
    """About how long one call occupies the bottleneck. The capacity is measured in the run."""
    bytes_per_s: int
    """The bandwidth of the links, if they are the bottleneck."""
    callers: int
    retry: int | None
    poisson: bool
    load: float
    """The rate of calls in the burst, as a multiple of the capacity."""
    burst_s: float

    @property
    def value_bytes(self) -> int:
        """The size of each call's value or argument."""
        return int(self.bytes_per_s * self.service_s) if self.bottleneck == "links" else 16


def draw_options(seed: int, *, hosts: int | None = None, **choices: Any) -> Options:
    """Expand a seed into a run. Arguments that are given are not drawn.

    Args:
        seed: Determines everything else.
        hosts: The size of the cluster. By default, 1, 3 or 5.
        **choices: Fields of `Scenario`.

    Returns:
        The options to pass to `Run`.
    """
    rng = random.Random(f"overload {seed}")
    drawn_hosts = rng.choice((1, 3, 3, 3, 5))
    hosts = hosts or drawn_hosts
    pairs = [pair for pair in PAIRS if hosts > 1 or "links" not in pair]
    drawn = Scenario(
        *rng.choice(pairs),
        service_s=rng.randint(70, 150) / 1000,
        bytes_per_s=rng.choice(LINK_BYTES_PER_S),
        callers=rng.choice((1, rng.randint(1, hosts))),
        retry=rng.choice((None, None, 3)),
        poisson=rng.random() < 0.5,
        load=rng.choice((2, 3, 5, 10)),
        burst_s=rng.randint(8, 14),
    )
    scenario = replace(drawn, **choices)
    return Options(
        seed,
        (OVERLOAD,),
        faults=(),
        seconds=WARM_UP_S,
        hosts=hosts,
        weather=replace(default_weather(ROUND_TRIP_S), segment_bytes=SEGMENT_BYTES),
        more={"scenario": scenario},
        configuration=f"hosts={hosts}; {scenario}",
    )
