"""Topics under faults: seeded runs pass, and each injected bug is found."""

import os

import pytest

from quorate.chaos.selftest.mutants.catalogue import virtual_mutants
from quorate.chaos.selftest.subjects.feature_subjects import TopicsSubject
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.run import Run

pytestmark = pytest.mark.slow

MUTANTS = virtual_mutants("topics")

SEEDS = 200 if os.environ.get("QUORATE_SOAK") else 1
SEEDS_MAX = 20
WORDS = {
    "topic-cursor-too-short": "twice",
    "topic-watch-skips": "missed what came before",
    "topic-forgotten-at-start": "is lost",
    "topic-done-when-left": "group never processed",
    "topic-before-the-commit": "rolled back",
    "topic-settled-later": "received",
}


def test_every_seed_holds():
    reports = [
        Run(draw(seed, ("topics",), seconds=3), [TopicsSubject]).run() for seed in range(SEEDS)
    ]
    assert {one.seed: one.findings[:2] for one in reports if one.verdict != "held"} == {}
    assert sum(one.counts["published"] for one in reports) > 30 * SEEDS


@pytest.mark.parametrize("plant", MUTANTS, ids=lambda plant: plant.name)
def test_the_mutant_is_found(plant):
    for seed in range(SEEDS_MAX):
        with plant.injected():
            report = Run(draw(seed, ("topics",), **plant.world), [TopicsSubject]).run()
        if report.verdict == "broken" and WORDS[plant.name] in " ".join(report.findings):
            return
    pytest.fail(f"it was not found in {SEEDS_MAX} seeds; the last findings: {report.findings}")
