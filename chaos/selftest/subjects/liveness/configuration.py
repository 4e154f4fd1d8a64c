"""Draws the healthy hosts' conditions and the permanent fault of a liveness seed."""

import math
import random
from collections.abc import Sequence
from dataclasses import dataclass, replace

from quorate.chaos.selftest.subjects.liveness.faults import FAULTS
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.nemesis import FaultSpec
from quorate.chaos.virtual.network import LinkProfile
from quorate.chaos.virtual.options import Options
from quorate.core.errors import UsageError
from quorate.core.wire.dialler import NOT_SENT_BYTES
from quorate.core.wire.limits import WireLimits

LIVENESS = "liveness"
WARM_UP_S = 4.0
"""The time before the fault, in which the hosts start their agents and take their locks."""
RECOVERY_S = 3.0
"""Calls that begin this long after the fault must succeed."""
AGENT_RECOVERY_S = 15.0
"""The agents of a faulty host must answer this long after the fault."""
NETWORK_BYTES = 128 * 1024
"""The bytes that the network holds for a link, beside those in the sender's buffers."""
LARGE_WRITERS, LARGE_VALUE_BYTES, LARGE_WRITES_S = 10, 250_000, 6.0
FULL_LINK_BYTES_PER_S = 2e6
"""The bandwidth in seeds with large writes. A low one is filled with little processor time."""


@dataclass(frozen=True, slots=True)
class Conditions:
    """The disks and links of the healthy hosts, and the choices that concern the fault."""

    sync_s: float
    round_trip_s: float
    bytes_per_s: float
    large_writes: bool
    leader_is_faulty: bool

    def __str__(self) -> str:
        return (
            f"syncs {self.sync_s * 1000:.1f} ms, round trips {self.round_trip_s * 1000:.1f} ms, "
            f"{self.bytes_per_s * 8 / 1e6:.0f} Mbit/s{', large writes' * self.large_writes}"
        )


def draw_options(
    seed: int,
    *,
    seconds: float,
    hosts: int | None = None,
    faults: Sequence[str] = tuple(FAULTS),
    **conditions: float,
) -> Options:
    """Expand a seed into a run. Arguments that are given are not drawn.

    Args:
        seed: Determines everything else.
        seconds: How long the fault lasts after `AGENT_RECOVERY_S`.
        hosts: The size of the cluster. By default, 3 or 5.
        faults: The keys of `FAULTS` to choose from.
        **conditions: Fields of `Conditions`.

    Returns:
        The options to pass to `Run`.

    Raises:
        UsageError: The cluster is too small to have a faulty minority.
    """
    rng = random.Random(f"liveness {seed}")
    drawn_hosts, large_writes = rng.choice((3, 3, 5)), rng.random() < 0.12
    hosts = hosts or drawn_hosts
    if hosts < 3:
        raise UsageError(f"the subject {LIVENESS} needs at least 3 hosts, not {hosts}")
    drawn = Conditions(
        sync_s=_log_uniform(rng, 0.0001, 0.01),
        round_trip_s=_log_uniform(rng, 0.0002, 0.15),
        bytes_per_s=FULL_LINK_BYTES_PER_S if large_writes else _log_uniform(rng, 2e6, 125e6),
        large_writes=large_writes,
        leader_is_faulty=rng.random() < 0.65,
    )
    chosen = replace(drawn, **conditions)
    fault = FaultSpec(WARM_UP_S, rng.choice(faults), rng.getrandbits(32))
    return replace(
        draw(seed, (LIVENESS,), seconds=WARM_UP_S + AGENT_RECOVERY_S + seconds, hosts=hosts),
        faults=(fault,),
        weather=default_weather(chosen.round_trip_s),
        more={"conditions": chosen},
        configuration=f"hosts={hosts}; fault {fault.kind}; {chosen}",
    )


def default_weather(round_trip_s: float) -> LinkProfile:
    """Describe links that have the product's own queue and buffer sizes.

    Args:
        round_trip_s: The average round-trip time.

    Returns:
        The value for `Options.weather`.
    """
    limits = WireLimits()
    return LinkProfile(
        delay_min_s=round_trip_s * 0.45,
        delay_max_s=round_trip_s * 0.55,
        bytes_per_s=math.inf,  # each link has its own bandwidth
        socket_bytes_max=limits.transport_buffer_bytes_max + NOT_SENT_BYTES + NETWORK_BYTES,
        limits=limits,
    )


def _log_uniform(rng: random.Random, low: float, high: float) -> float:
    return low * (high / low) ** rng.random()
