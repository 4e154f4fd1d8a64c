"""Agents in the machine against a naive model: same results, same state, same notifications."""

from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.core.machine.machine import Machine
from tests.amounts import amount, seed_batches
from tests.core.machine.support import (
    check_agents,
)

pytestmark = pytest.mark.slow


@given(st.randoms(use_true_random=False))
@settings(max_examples=amount(40, soak=150), deadline=None)
def test_agents_answer_and_end_as_the_model(rng: Random) -> None:
    check_agents(Machine, rng)


@seed_batches(12, soak=60)
def test_long_runs_answer_and_end_as_the_model(seeds: range) -> None:
    for seed in seeds:
        check_agents(Machine, Random(seed), entries=60)
