"""The machine against a naive model of it: same answers, same state, same counts."""

from __future__ import annotations

from random import Random

from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.core.machine.machine import Machine
from tests.core.machine.model_support import (
    check_model,
)


@given(st.randoms(use_true_random=False))
@settings(max_examples=150, deadline=None)
def test_the_machine_answers_and_ends_as_the_model(rng: Random) -> None:
    check_model(Machine, rng)


def test_long_runs_answer_and_end_as_the_model() -> None:
    for seed in range(60):
        check_model(Machine, Random(seed), entries=60)
