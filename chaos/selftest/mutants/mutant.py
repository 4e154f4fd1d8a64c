"""An injected bug (a mutant): its patches, and the tests that must detect it.

A mutant breaks one rule of the product by patching its modules before a `Host` is built. The
product has no switch for it.
"""

from collections.abc import Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any

from quorate.chaos.patches import Change, changed

NO_SUBJECT = ""
"""The subject of a bug that only live tests or generated programs look for."""

# The live workloads in `probes.py`.
HOLDING = "quorate.chaos.selftest.mutants.probes:HoldingWorkload"
COUNTING = "quorate.chaos.selftest.mutants.probes:CountingWorkload"
TELLERS = "quorate.chaos.selftest.mutants.probes:TellersWorkload"
REMOVING = "quorate.chaos.selftest.mutants.probes:RemovingWorkload"

# Violations that several bugs cause.
STALE = ("not-linearizable", "stale-read")
LOST_WRITE = (*STALE, "lost-write", "phantom-read")


@dataclass(frozen=True, slots=True)
class LiveTest:
    """The test on real processes that must detect a bug.

    Attributes:
        description: What the bug does, for the table of results.
        workload: The workload's name, or "module:Class".
        nemesis: The faults under which the bug shows.
        finds: The reported violation must contain one of these strings.
        settings: The host settings for the test.
        name: The value for `quorate chaos run --plant`, if it differs from the mutant's name.
    """

    description: str
    workload: str
    nemesis: str
    finds: tuple[str, ...]
    settings: Mapping[str, Any] = field(default_factory=dict[str, Any])
    name: str | None = None


@dataclass(frozen=True, slots=True)
class Mutant:
    """An injected bug.

    Attributes:
        name: The value for `--plant`.
        subject: The simulator's subject that must detect the bug, or `NO_SUBJECT`.
        changes: The patches that inject it.
        world: Arguments for `draw` that make a rare triggering interleaving more likely.
        live: The test on real processes that must detect it, if any.
        promise: The promise that generated programs must report as broken, if any.
    """

    name: str
    subject: str
    changes: tuple[Change, ...]
    world: Mapping[str, Any] = field(default_factory=dict[str, Any])
    live: LiveTest | None = None
    promise: str | None = None

    def injected(self) -> AbstractContextManager[None]:
        """Inject the bug for the duration of a `with` block."""
        return changed(self.changes)


def mutant(
    subject: str,
    name: str,
    *changes: Change,
    world: Mapping[str, Any] | None = None,
    live: LiveTest | None = None,
    promise: str | None = None,
) -> Mutant:
    """Declare a bug that the simulator's `subject` must detect. See `Mutant` for the arguments."""
    return Mutant(name, subject, changes, world or {}, live, promise)


def live_only(
    name: str,
    *changes: Change,
    bug: str,
    workload: str,
    nemesis: str = "none",
    finds: tuple[str, ...],
    settings: Mapping[str, Any] | None = None,
) -> Mutant:
    """Declare a bug that only a test on real processes must detect. `bug` describes it."""
    test = LiveTest(bug, workload, nemesis, finds, settings or {})
    return Mutant(name, NO_SUBJECT, changes, live=test)


def always(*_: object, **_options: object) -> bool:
    """Replace a test that the bug makes true."""
    return True


def do_nothing(*_: object, **_options: object) -> None:
    """Replace an action that the bug skips, or a test that it makes false."""
