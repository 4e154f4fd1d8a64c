"""200 agents send each other exactly-once messages under kills, partitions and moves. Seeded runs
pass, and each injected bug is found.
"""

import os

import pytest

from quorate.chaos.selftest.mutants.catalogue import virtual_mutants
from quorate.chaos.selftest.mutants.mutant import Mutant
from quorate.chaos.selftest.subjects.feature_subjects import MessagesSubject
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.run import Run

pytestmark = pytest.mark.slow

MUTANTS = virtual_mutants("messages")

SEEDS = 300 if os.environ.get("QUORATE_SOAK") else 1
KNOWN: dict[str, tuple[int, str]] = {
    "request-forgotten-on-moves": (0, "request "),
    "told-before-the-commit": (0, "which received"),
    "told-and-settled-later": (8, "which received"),
    "told-all-at-once": (0, "which received"),
    "last-attempt-decides": (64, "failed-but-applied"),
}
"""The seed that finds the bug, and a fragment of the finding."""
SEEDS_MAX = 60


def test_every_seed_holds() -> None:
    reports = [Run(draw(seed, ("messages",)), [MessagesSubject]).run() for seed in range(SEEDS)]
    wrong = {report.seed: report.findings[:2] for report in reports if report.verdict != "held"}
    assert wrong == {}
    assert sum(report.counts["messages"] for report in reports) > 100 * len(reports)
    assert sum(report.counts["moves"] for report in reports) > 10 * len(reports)


@pytest.mark.parametrize("plant", MUTANTS, ids=lambda plant: plant.name)
def test_the_mutant_is_found(plant: Mutant) -> None:
    first, words = KNOWN[plant.name]
    findings: list[str] = []
    for seed in range(first, first + SEEDS_MAX):
        with plant.injected():
            report = Run(draw(seed, ("messages",), **plant.world), [MessagesSubject]).run()
        findings = report.findings if report.verdict == "broken" else []
        if any(words in finding for finding in findings):
            return
    pytest.fail(f"it was not found in {SEEDS_MAX} seeds; the last findings: {findings}")
