"""The group keeps its invariants on whole hosts, under every kind of fault."""

import pytest

from quorate.chaos.selftest.seeds import BatchOptions
from tests.amounts import seed_batches

pytestmark = pytest.mark.slow

TASK = BatchOptions(("group",))
"""With all faults, including lost disks and membership changes."""


@seed_batches(2, soak=1000)
def test_every_seed_holds(seeds: range) -> None:
    reports = [TASK.run(TASK.options(seed)) for seed in seeds]
    assert {report.seed: report.findings for report in reports if report.verdict != "held"} == {}
    assert sum(report.counts["writes"] for report in reports) > 30 * len(seeds)
    assert sum(report.counts["reads"] for report in reports) > 10 * len(seeds)
    assert sum(report.counts["locks"] for report in reports) > len(seeds)


def test_a_transfer_that_outlasts_the_faults_is_no_unrest() -> None:
    assert TASK.run(TASK.options(8300022)).findings == []


def test_replacing_a_leader_that_resigned_for_a_slow_sync_is_no_unrest() -> None:
    assert TASK.run(TASK.options(353)).findings == []
