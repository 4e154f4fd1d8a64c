"""Every subject of the simulator holds with the options and faults that its seeds draw."""

import pytest

from quorate.chaos.selftest.catalogue import SUBJECTS
from quorate.chaos.selftest.seeds import BatchOptions, known_seeds
from tests.amounts import amount

pytestmark = pytest.mark.slow

FIRST_SEED = 100
"""The tests of single subjects have the seeds below, and run in CI."""


@pytest.mark.heavy_if(lambda subject, seed: seed not in known_seeds(subject))
@pytest.mark.parametrize("subject", SUBJECTS)
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + amount(21, soak=100)))
def test_a_seed_holds(seed, subject):
    batch = BatchOptions((subject,))
    report = batch.run(batch.options(seed))
    assert report.verdict == "held", report.findings
