"""Stores on whole hosts in virtual time: seeded runs pass, and injected bugs are found."""

from typing import Any

import pytest

from quorate.chaos.selftest.mutants.catalogue import virtual_mutants
from quorate.chaos.selftest.mutants.mutant import Mutant
from quorate.chaos.selftest.subjects.stores.subject import StoresSubject
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.run import Report, Run
from quorate.consistency.store import stores as host_stores
from tests.amounts import seed_batches
from tests.consistency.store.sides import weak_defaults

pytestmark = pytest.mark.slow

MUTANTS = virtual_mutants("stores")

KNOWN: dict[str, tuple[int, tuple[str, ...]]] = {
    "store-deleted-only-on-leader": (0, ("keys of a deleted store",)),
    "write-to-deleted-store": (5, ("lost a strong write",)),
    "no-read-your-writes": (17, ("sessions:",)),
    "token-ignored-on-forward": (13, ("sessions:",)),
    "fresh-by-heartbeat": (10, ("bounded: too-old",)),
    "hint-dropped": (0, ("from its log before owner",)),
    "ack-before-sync": (0, ("its disk ends at",)),
    "push-before-sync": (0, ("pushes",)),
    "applied-over-a-gap": (0, ("from its log before owner", "has not seen", "lost-update")),
    "long-update-uncut": (0, ("has updates that",)),
    "parts-forgotten": (3, ("after a restart", "lost-update")),
    "long-state-cut-short": (4, ("has not seen", "lost-update", "differ")),
    "collected-early": (2, ("missing-conflict", "resurrected", "differ", "has not seen")),
    "context-dropped": (1, ("differ", "superseded", "has not seen")),
    "range-skipped": (8, ("differ",)),
    "resolver-not-deterministic": (5, ("phantom", "diverged")),
    "copy-keeps-its-name": (22, ("share one dot", "too-old", "phantom")),
    "dot-reused": (0, ("phantom", "share one dot", "differ")),
}
"""A seed that finds the injected bug, and a fragment of the finding."""
SEEDS_MAX = 20
"""Traffic changes with the code, so a bug must be found within this many seeds of the known one."""


def run(seed: int, **world: Any) -> Report:
    how: dict[str, Any] = {"kinds": StoresSubject.kinds, **world}
    return Run(draw(seed, ("stores",), **how), [StoresSubject]).run()


@seed_batches(2, soak=1000)
def test_every_seed_holds(seeds: range) -> None:
    reports = [run(seed) for seed in seeds]
    assert {report.seed: report.findings for report in reports if report.verdict != "held"} == {}
    assert sum(report.counts["acked_updates"] for report in reports) > 30 * len(seeds)
    assert sum(report.counts["reads"] for report in reports) > 20 * len(seeds)


def test_a_weak_default_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """The simulator's strong calls name no level."""
    monkeypatch.setattr(host_stores, "Defaults", weak_defaults)
    assert any("strong:" in one for seed in range(SEEDS_MAX) for one in run(seed).findings)


def test_there_is_a_known_seed_for_every_mutant() -> None:
    assert {plant.name for plant in MUTANTS} == KNOWN.keys()


@pytest.mark.parametrize("plant", MUTANTS, ids=lambda plant: plant.name)
def test_the_mutant_is_found(plant: Mutant) -> None:
    first, words = KNOWN[plant.name]
    findings: list[str] = []
    for seed in range(first, first + SEEDS_MAX):
        with plant.injected():
            findings = run(seed, **plant.world).findings
        if any(word in finding for finding in findings for word in words):
            return
    pytest.fail(f"{plant.name} was not found in {SEEDS_MAX} seeds; the last findings: {findings}")
