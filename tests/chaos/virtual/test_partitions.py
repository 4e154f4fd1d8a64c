"""The subject `partitions`: long partitions are drawn, hold, and expose an early collection."""

import os

import pytest

from quorate.chaos.selftest.seeds import BatchOptions
from quorate.chaos.selftest.subjects.mixed.configuration import draw_configuration
from quorate.chaos.selftest.subjects.stores.partitions import LONG_S, PARTITIONS

pytestmark = pytest.mark.slow

SHORT_SEED = 0
"""Five hosts, whose partition of 20 s outlasts a `store_dead_after_s` of 2 s."""
LONG_SEED = 8
"""Four hosts with the default retention. The partition and the quiet time are both long."""


def run(seed, plant=None):
    task = BatchOptions((PARTITIONS,), plant=plant)
    return task.run(task.options(seed))


def test_default_batches_draw_long_partitions_and_long_quiet_times():
    seeds = [seed for seed in range(300) if PARTITIONS in draw_configuration(seed).features]
    assert any(BatchOptions(("mixed",)).options(seed).seconds > LONG_S for seed in seeds)
    assert BatchOptions((PARTITIONS,)).options(LONG_SEED).seconds > 2 * LONG_S


@pytest.mark.heavy_if(lambda seed: seed != SHORT_SEED)
@pytest.mark.parametrize(
    "seed", range(100) if os.environ.get("QUORATE_SOAK") else [SHORT_SEED, LONG_SEED]
)
def test_the_last_write_wins_after_a_partition(seed):
    report = run(seed)
    assert (report.verdict, report.findings) == ("held", [])


def test_a_collector_that_ignores_absent_members_brings_a_deleted_key_back():
    assert "a deleted key came back" in run(SHORT_SEED, "absent-member-ignored").findings[0]
