"""Limits, barriers and shared locks under faults: seeded runs pass, and each injected bug is
found.
"""

import os

import pytest

from quorate.chaos.selftest.catalogue import SUBJECTS
from quorate.chaos.selftest.mutants.catalogue import virtual_mutants
from quorate.chaos.selftest.mutants.mutant import Mutant
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.faults import USUAL
from quorate.chaos.virtual.run import Run
from quorate.core.errors import LockLost
from quorate.hosts.queues.queue import Queue

pytestmark = pytest.mark.slow

MUTANTS = virtual_mutants("limits", "barriers", "sharing", "fences", "shards")

SOAK = bool(os.environ.get("QUORATE_SOAK"))
KINDS = [(kind,) for kind in USUAL] if SOAK else [("halves", "kill", "pause")]
KNOWN = {
    "limits": "was exceeded",
    "barriers": "passed early",
    "sharing": "too many concurrent",
    "fences": "of a lost lock",
    "shards": "two owners",
}
"""A fragment of the finding."""
OTHER_FINDINGS = {
    "shard-not-fenced": "former owner",
    "shards-not-rebalanced": "spread unevenly",
    "release-not-recorded": "despite a clean release",
}
FIRST_SEEDS = {
    "limit-spent-in-a-cut": 8,
    "slice-not-confirmed": 3,
    "slice-forgotten-early": 4,
    "party-in-two-rounds": 1,
}
"""A seed that is known to find the bug, unless that is 0."""
SEEDS_MAX = 40


@pytest.mark.parametrize("subject", KNOWN)
def test_the_checks_pass_under_faults(subject: str) -> None:
    answered = 0
    for seed, kinds in enumerate(KINDS):
        options = draw(seed, (subject,), kinds=kinds, all_kinds=True, per_s=1.0)
        report = Run(options, [SUBJECTS[subject]]).run()
        assert report.verdict == "held", (seed, kinds, report.findings)
        answered += report.counts["answered"]
    assert answered > 10 * len(KINDS)


@pytest.mark.heavy_if(lambda seed: seed > 0)
@pytest.mark.parametrize("seed", range(200 if SOAK else 3))
def test_no_write_of_a_lost_lock_is_applied_when_disks_are_lost_too(seed: int) -> None:
    kinds = ("isolate", "halves", "kill", "pause", "wipe")
    options = draw(
        seed, ("fences",), kinds=kinds, all_kinds=True, per_s=1.0, hosts=(3, 5)[seed % 2]
    )
    report = Run(options, [SUBJECTS["fences"]]).run()
    assert report.verdict == "held", report.findings
    assert report.counts["writes"] > (0 if SOAK else 10)  # a few seeds are mostly outages


@pytest.mark.heavy_if(lambda seed: seed > 0)
@pytest.mark.parametrize("seed", range(200 if SOAK else 3))
def test_shards_have_one_owner_under_every_fault(seed: int) -> None:
    options = draw(seed, ("shards",), all_kinds=True, per_s=1.0, hosts=(3, 5)[seed % 2])
    report = Run(options, [SUBJECTS["shards"]]).run()
    assert report.verdict == "held", report.findings


def test_a_write_that_is_applied_and_reported_as_refused_is_found(monkeypatch) -> None:
    put = Queue.put

    async def put_and_deny(*args, **options):
        await put(*args, **options)
        raise LockLost("nothing was written")

    monkeypatch.setattr(Queue, "put", put_and_deny)
    report = Run(draw(0, ("fences",), per_s=0.1), [SUBJECTS["fences"]]).run()
    assert "raised LockLost, but was applied" in report.findings[0]


@pytest.mark.parametrize("plant", MUTANTS, ids=lambda plant: plant.name)
def test_the_mutant_is_found(plant: Mutant) -> None:
    first = FIRST_SEEDS.get(plant.name, 0)
    for seed in range(first, first + SEEDS_MAX):
        options = draw(seed, (plant.subject,), seconds=3.0, hosts=3, **plant.world)
        with plant.injected():
            report = Run(options, [SUBJECTS[plant.subject]]).run()
        fragment = OTHER_FINDINGS.get(plant.name, KNOWN[plant.subject])
        if any(fragment in finding for finding in report.findings):
            return
    pytest.fail(f"it was not found in {SEEDS_MAX} seeds")
