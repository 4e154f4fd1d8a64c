"""All injected bugs, by the names that each command accepts for `--plant`.

Live workers import this module, so it imports the simulator only when `virtual_mutants` is called.
"""

from quorate.chaos.patches import Change
from quorate.chaos.selftest.mutants import (
    agents,
    attempts,
    coordination,
    jobs,
    levels,
    machine,
    messages,
    order,
    programs,
    raft,
    runs,
    stores,
    topics,
)
from quorate.chaos.selftest.mutants.mutant import LiveTest, Mutant
from quorate.core.errors import UsageError
lazy from quorate.chaos.selftest.mutants import (
    disasters,
    liveness,
    overload,
    routine,
    simulator_patches,
)

_MODULES = (raft, machine, coordination, stores, agents, messages, topics, jobs, runs, attempts)
_PORTABLE = (*(mutant for module in _MODULES for mutant in module.MUTANTS), *programs.MUTANTS)
"""The bugs that patch only the product."""

LIVE_MUTANTS: dict[str, tuple[Mutant, LiveTest]] = {
    mutant.live.name or mutant.name: (mutant, mutant.live) for mutant in _PORTABLE if mutant.live
}
"""The bugs for `quorate chaos run`, each with its test."""
PROGRAM_MUTANTS = {mutant.name: mutant for mutant in _PORTABLE if mutant.promise}
"""The bugs for `quorate chaos programs`."""


def virtual_mutants(*subjects: str) -> list[Mutant]:
    """Return the bugs for `quorate chaos virtual`.

    Args:
        subjects: Return only the bugs that these subjects must detect. Defaults to all subjects.
    """
    simulated = (simulator_patches, disasters, levels, liveness, order, overload, routine)
    return [
        mutant
        for module in (*_MODULES, programs, *simulated)
        for mutant in module.MUTANTS
        if mutant.subject and (not subjects or mutant.subject in subjects)
    ]


def live_mutant(name: str) -> tuple[Mutant, LiveTest]:
    """Return a bug for real processes, and the test that must detect it.

    Args:
        name: The value of `--plant`.

    Raises:
        UsageError: There is no such bug.
    """
    if name not in LIVE_MUTANTS:
        known = ", ".join(sorted(LIVE_MUTANTS))
        raise UsageError(f"unknown injected bug {name!r}: choose one of {known}")
    return LIVE_MUTANTS[name]


def portable_mutant(name: str) -> Mutant:
    """Return a bug that can be injected into real processes, whether or not a workload finds it.

    Args:
        name: The value of `--plant`.

    Raises:
        UsageError: There is no such bug.
    """
    named = (mutant for mutant in _PORTABLE if mutant.name == name and name not in LIVE_MUTANTS)
    return next(named, None) or live_mutant(name)[0]


def changes(name: str) -> tuple[Change, ...]:
    """Return the patches of a bug for real processes. `patches.changes_of` calls this."""
    return portable_mutant(name).changes


def live_path(name: str) -> str:
    """Return the "module:name" of a bug for real processes.

    Raises:
        UsageError: There is no such bug.
    """
    portable_mutant(name)
    return f"{__name__}:{name}"
