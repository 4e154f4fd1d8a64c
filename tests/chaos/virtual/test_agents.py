"""Seeded runs of agents on whole hosts in virtual time pass."""

import pytest

from quorate.chaos.selftest.seeds import BatchOptions
from quorate.chaos.selftest.subjects.agents.subject import AgentsSubject
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.run import Report, Run
from tests.amounts import seed_batches

pytestmark = pytest.mark.slow

BATCH = BatchOptions(("agents",))


def run(seed: int) -> Report:
    return Run(draw(seed, ("agents",)), [AgentsSubject]).run()


def test_a_host_that_stops_during_a_move_does_not_cancel_the_caller() -> None:
    assert run(125).findings == []


@seed_batches(2, soak=1000)
def test_every_seed_holds(seeds: range) -> None:
    reports = [BATCH.run(BATCH.options(seed)) for seed in seeds]
    wrong = {report.seed: report.findings[:2] for report in reports if report.verdict != "held"}
    # Calls need a majority, which the faults of a rare seed take away for the whole run.
    assert len(wrong) <= len(seeds) // 500, wrong
    assert all("too few for a verdict" in text for texts in wrong.values() for text in texts), wrong
    assert sum(report.counts["answered"] for report in reports) > 40 * len(reports)
    assert sum(report.counts["turns"] for report in reports) > 70 * len(reports)
    assert sum(report.counts["moves"] for report in reports) > 3 * len(reports)
    assert sum(report.counts["lives"] for report in reports) > 3 * len(reports)
