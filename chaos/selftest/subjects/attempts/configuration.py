"""Draws the cluster, the retry policy and the faults of a seed of the workload `attempts`."""

import random
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from quorate.chaos.selftest.subjects.attempts.history import BEHAVIOURS, WORK_KINDS
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.nemesis import FaultSpec, plan
from quorate.chaos.virtual.options import Options
from quorate.core.calls.retry import Retry

ATTEMPTS = "attempts"
STRETCH = 4
"""Faults last this many times `--seconds`, so that durations of several seconds fit in."""
FAULTS_PER_S = {
    "transfer_leader": 1.0,
    "crash_leader": 0.2,
    "partition_leader": 0.15,
    "restart_one": 0.15,
    "restart_all": 0.1,
    "crash_all": 0.1,
    "clock_jump": 0.3,
}
POISON_ITEMS_MAX = 2


@dataclass(frozen=True, slots=True)
class Configuration:
    """What the programs of one seed do."""

    retry: Retry
    crashes_max: int
    kinds: Sequence[str]
    behaviours: Sequence[str]
    limit_amount: int
    limit_per_s: float
    schedule_every_s: float


def draw_options(
    seed: int,
    *,
    seconds: float,
    hosts: int | None = None,
    faults: Sequence[str] | None = None,
    kinds: Sequence[str] = WORK_KINDS,
    behaviours: Sequence[str] = BEHAVIOURS,
) -> Options:
    """Expand a seed into a run. Arguments that are given are not drawn.

    Args:
        seed: Determines everything else.
        seconds: A quarter of the time for which faults are injected.
        hosts: The size of the cluster.
        faults: Keys of `FAULTS_PER_S`, and "poison".
        kinds: The kinds of work.
        behaviours: What work other than poison work does.
    """
    rng = random.Random(f"attempts {seed}")
    drawn_hosts = rng.choice((1, 3, 3, 3, 5))
    hosts, seconds = hosts or drawn_hosts, seconds * STRETCH
    drawn = [*rng.sample(list(FAULTS_PER_S), rng.randint(1, 4)), *["poison"][: rng.randrange(2)]]
    faults = _possible(drawn if faults is None else faults, hosts)
    schedule = [
        spec
        for fault in faults
        if fault != "poison"
        for spec in plan(f"{seed} {fault}", (fault,), FAULTS_PER_S[fault], seconds)
    ]
    for _ in range(rng.randint(1, POISON_ITEMS_MAX) if "poison" in faults else 0):
        schedule.append(FaultSpec(rng.uniform(0, seconds / 2), "poison", rng.getrandbits(32)))
    configuration = Configuration(
        retry=Retry(rng.randint(2, 4), delay=rng.choice((0.05, 0.3, 1.0)), delay_max=1.5),
        crashes_max=rng.choice((3, 4)),
        kinds=kinds,
        behaviours=behaviours,
        limit_amount=rng.randint(1, 3),
        limit_per_s=rng.choice((4.0, 8.0)),
        schedule_every_s=rng.choice((2.0, 3.0)),
    )
    heartbeat_s = rng.choice((0.1, 0.15))
    settings: dict[str, Any] = {
        "heartbeat_s": heartbeat_s,
        "election_min_s": 4 * heartbeat_s,
        "election_max_s": 8 * heartbeat_s,
        "agent_lease_s": rng.choice((1.0, 1.5)),
        "session_lease_s": rng.choice((2.0, 3.0)),
        "timeout_s": rng.choice((2.0, 5.0)),
    }
    options = draw(seed, (ATTEMPTS,), seconds=seconds, hosts=hosts, settings=settings)
    named = " ".join(f"{name}={value:g}" for name, value in settings.items())
    return replace(
        options,
        faults=tuple(schedule),
        more={"configuration": configuration},
        configuration=f"hosts={hosts}; faults {' '.join(faults)}; {configuration.retry}; {named}",
    )


def _possible(faults: Sequence[str], hosts: int) -> Sequence[str]:
    if hosts < 3 and "clock_jump" in faults:
        # After a restart, a cluster without a correct majority cannot tell a jump from downtime.
        return ["clock_jump"]
    return [
        one for one in faults if hosts > 1 or one not in ("transfer_leader", "partition_leader")
    ]
