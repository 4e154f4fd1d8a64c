"""A queue under kills and partitions: seeded runs pass, and each injected bug is found."""

import os

import pytest

from quorate.chaos.selftest.mutants.catalogue import virtual_mutants
from quorate.chaos.selftest.subjects.feature_subjects import JobsSubject
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.run import Run
from quorate.hosts.queues.fetcher import JobFetcher
from quorate.hosts.queues.workers import Workers

pytestmark = pytest.mark.slow

MUTANTS = virtual_mutants("jobs")

WORDS = {
    "job-unfenced": "was issued",
    "job-id-forgotten": "was accepted, but the final",
    "job-acknowledged-unsure": "is lost",
    "take-never-runs-out": "never finished",
    "job-key-limit-exceeded": "over the limit",
    "job-overtakes-retry": "overtook",
    "job-deadline-dropped": "after it had expired",
    "jobs-acknowledged-unsure": "some of its jobs are missing",
    "job-leaves-before-commit": "a turn that did not commit",
}

FIRST_SEEDS = {
    "job-acknowledged-unsure": 2,
    "take-never-runs-out": 4,
    "jobs-acknowledged-unsure": 7,
    "job-unfenced": 5,
    "job-id-forgotten": 2,
    "job-key-limit-exceeded": 2,
    "job-overtakes-retry": 2,
    "job-deadline-dropped": 2,
    "job-leaves-before-commit": 2,
}
"""Where the search for a bug starts, to save time."""


def report_of(seed):
    return Run(draw(seed, ("jobs",)), [JobsSubject]).run()


@pytest.mark.heavy_if(lambda seed: seed > 0)
@pytest.mark.parametrize("seed", range(300 if os.environ.get("QUORATE_SOAK") else 2))
def test_a_seed_holds(seed):
    report = report_of(seed)
    assert report.verdict == "held" and report.counts["takes"] > 10, report.findings


@pytest.fixture
def offers(monkeypatch):
    """Let `take()`, which the workload uses, accept offers as `work()` does. Return the offers."""
    terms, accept, accepted = Workers.terms, JobFetcher._accept, []
    monkeypatch.setattr(Workers, "terms", lambda *args: terms(*args).with_offers(0))
    monkeypatch.setattr(JobFetcher, "_accept", lambda *args: accepted.append(accept(*args)))
    return accepted


@pytest.mark.parametrize("first", range(0, 300 if os.environ.get("QUORATE_SOAK") else 2, 2))
def test_two_seeds_hold_with_offers(first, offers):
    """Only an idle worker gets offers, so about one seed in a hundred has none."""
    for report in map(report_of, (first, first + 1)):
        assert report.verdict == "held", (report.seed, report.findings)
    assert offers


@pytest.mark.parametrize("plant", MUTANTS, ids=lambda plant: plant.name)
def test_the_mutant_is_found(plant, monkeypatch):
    monkeypatch.setattr("quorate.chaos.workloads.jobs.QUIET_S", 4.0)
    first = FIRST_SEEDS.get(plant.name, 0)
    seeds = (*range(first, 30), *range(first))
    with plant.injected():
        assert any(WORDS[plant.name] in str(report_of(seed).findings) for seed in seeds)
