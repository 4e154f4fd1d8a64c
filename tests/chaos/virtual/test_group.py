"""The group keeps its invariants on whole hosts, under every kind of fault."""

from __future__ import annotations

import os

from quorate.chaos.virtual.seeds import BatchOptions

SEEDS = 1000 if os.environ.get("QUORATE_SOAK") else 10
TASK = BatchOptions(("group",))
"""With all faults, including lost disks and membership changes."""


def test_every_seed_holds() -> None:
    reports = [TASK.run(TASK.options(seed)) for seed in range(SEEDS)]
    assert {report.seed: report.findings for report in reports if report.verdict != "held"} == {}
    assert sum(report.counts["writes"] for report in reports) > 30 * SEEDS
    assert sum(report.counts["reads"] for report in reports) > 10 * SEEDS
    assert sum(report.counts["locks"] for report in reports) > SEEDS


def test_a_transfer_that_outlasts_the_faults_is_no_unrest() -> None:
    assert TASK.run(TASK.options(8300022)).findings == []


def test_replacing_a_leader_that_resigned_for_a_slow_sync_is_no_unrest() -> None:
    assert TASK.run(TASK.options(353)).findings == []
