"""Injected bugs in the retry policy and in cluster time, which the workload `attempts` detects."""

from typing import Any

from quorate.chaos.patches import Change
from quorate.chaos.selftest.mutants.mutant import Mutant, do_nothing
from quorate.core.calls import retry_policy
from quorate.core.group.cluster_time import ClusterTime
from quorate.hosts.agents.model.crashes import CrashRecord


def _no_wait_s(*_: object) -> float:
    return 0.0


def _wall_ms(time: Any) -> int:
    return int(1000 * time._clock.wall())


def _stored_ms(time: Any) -> int:
    return int(time._record().ms or _wall_ms(time))


def _mutant(name: str, change: Change, **world: object) -> Mutant:
    return Mutant(name, "attempts", (change,), {"hosts": 1, "faults": (), **world})


MUTANTS: tuple[Mutant, ...] = (
    _mutant(
        "permanent-error-retried",
        (retry_policy, "is_permanent", do_nothing),
        behaviours=["permanent"],
    ),
    _mutant(
        "waiting-counts-as-attempt",
        (retry_policy, "retry_after_s", do_nothing),
        behaviours=["waiting"],
    ),
    _mutant("backoff-skipped", (retry_policy, "backoff_s", _no_wait_s), behaviours=["failing"]),
    _mutant(
        "crashes-not-counted",
        (CrashRecord, "is_given_up", do_nothing),
        faults=["poison"],
        kinds=["step", "message"],
    ),
    _mutant(
        "time-follows-wall-clock", (ClusterTime, "now_ms", _wall_ms), hosts=3, faults=["clock_jump"]
    ),
    _mutant("time-stands-still", (ClusterTime, "now_ms", _stored_ms), kinds=["job"]),
)
