"""The subject `partitions`: long partitions are drawn, hold, and expose an early collection."""

import os

import pytest

from quorate.chaos.mutants.stores import MUTANTS
from quorate.chaos.virtual.draw import draw
from quorate.chaos.virtual.run import Run
from tests.chaos.virtual.partitions import LONG_S, PARTITIONS, PartitionsSubject, extended

SHORT_SEED = 0
"""Five hosts, whose partition of 20 s outlasts a `store_dead_after_s` of 2 s."""
LONG_SEED = 8
"""Four hosts with the default retention. The partition and the quiet time are both long."""


def run(seed):
    return Run(extended(draw(seed, (PARTITIONS,))), [PartitionsSubject]).run()


def test_a_long_partition_is_followed_by_a_long_quiet_time():
    assert extended(draw(LONG_SEED, (PARTITIONS,))).seconds > 2 * LONG_S


@pytest.mark.parametrize(
    "seed", range(100) if os.environ.get("QUORATE_SOAK") else [SHORT_SEED, LONG_SEED]
)
def test_the_last_write_wins_after_a_partition(seed):
    report = run(seed)
    assert (report.verdict, report.findings) == ("held", [])


def test_a_collector_that_ignores_absent_members_brings_a_deleted_key_back():
    (mutant,) = (one for one in MUTANTS if one.name == "absent-member-ignored")
    with mutant.injected():
        assert "a deleted key came back" in run(SHORT_SEED).findings[0]
