"""Durable methods under kills, partitions, moves and drains: seeded runs pass, and each injected
bug is found.
"""

import itertools
import os

import pytest

import quorate
from quorate.chaos.selftest.mutants.catalogue import virtual_mutants
from quorate.chaos.selftest.mutants.mutant import Mutant
from quorate.chaos.selftest.subjects.feature_subjects import RunsSubject
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.run import Run
from quorate.core.values import codec
from tests.core.coordination.guards.hosts import cut_off, heal
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.scripted import Scripted, play

pytestmark = pytest.mark.slow

MUTANTS = virtual_mutants("runs")

SEEDS = 300 if os.environ.get("QUORATE_SOAK") else 1
KNOWN = {
    "step-begun-unsure": "again",
    "two-hosts-on-one-run": "again",
    "result-before-its-writes": "recorded the wrong steps",
    "steps-forgotten": "again after reaching step",
    "last-step-forgotten": "again although its result was stored",
}
"""A fragment of the finding."""
FIRST_SEEDS = {"step-begun-unsure": 6, "steps-forgotten": 2, "last-step-forgotten": 2}
"""A seed that is known to find the bug, unless that is 0."""
SEEDS_MAX = 60


def report_of(seed):
    """Run a seed, and again for longer if its faults left no time for the calls."""
    report = Run(draw(seed, ("runs",)), [RunsSubject]).run()
    if len(report.findings) == 1 and "too few for a verdict" in report.findings[0]:
        return Run(draw(seed, ("runs",), seconds=15.0), [RunsSubject]).run()
    return report


def test_every_seed_holds() -> None:
    reports = [report_of(seed) for seed in range(SEEDS)]
    wrong = {report.seed: report.findings[:2] for report in reports if report.verdict != "held"}
    assert wrong == {}
    assert sum(report.counts["steps"] for report in reports) > 100 * len(reports)
    assert sum(report.counts["drained"] for report in reports) >= len(reports)


def results_after_a_partition() -> list[int]:
    """Return the recorded result of a step before and after its former host reconnects."""
    starts, seen = itertools.count(1), []

    async def attempt():
        number = next(starts)
        await pause(1)
        return number

    async def body(_):
        await quorate.step("it", attempt)
        await quorate.receive("never")

    async def scenario(stage):
        await stage.host.agents.start(Scripted, "one", hints={"host": "c"})
        await stage.start(body, wait_s=0.8)
        cut_off(stage.cluster, stage.cluster.hosts["c"])
        for _ in range(2):
            await pause(6)
            seen.append(codec.decode_value(stage.rows()["it"].value))
            heal(stage.cluster)

    play(scenario)
    return seen


def test_a_host_that_lost_the_agent_cannot_record_a_result() -> None:
    """Random seeds rarely produce this order of events, so it has a scenario of its own."""
    assert results_after_a_partition() == [2, 2]
    with next(plant for plant in MUTANTS if plant.name == "result-unfenced").injected():
        assert results_after_a_partition() == [2, 1]


@pytest.mark.parametrize(
    "plant", [plant for plant in MUTANTS if plant.name in KNOWN], ids=lambda plant: plant.name
)
def test_the_mutant_is_found(plant: Mutant) -> None:
    words = KNOWN[plant.name]
    findings: list[str] = []
    first = FIRST_SEEDS.get(plant.name, 0)
    for seed in range(first, first + SEEDS_MAX):
        with plant.injected():
            report = Run(draw(seed, ("runs",), **plant.world), [RunsSubject]).run()
        findings = report.findings if report.verdict == "broken" else []
        if any(words in finding for finding in findings):
            return
    pytest.fail(f"it was not found in {SEEDS_MAX} seeds; the last findings: {findings}")
