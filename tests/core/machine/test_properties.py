"""The promises hold for the machine, over many seeds."""

import os
from collections.abc import Callable

import pytest

from quorate.core.machine.machine import Machine
from tests.core.machine.properties import PROPERTIES, never_a_gap_without_compacted

SEEDS = 500 if os.environ.get("QUORATE_SOAK") else 30
LONG = {never_a_gap_without_compacted}
"""Thousands of commands for each seed: a third of the seeds."""


@pytest.mark.parametrize("holds", PROPERTIES, ids=lambda promise: promise.__name__)
def test_the_machine_keeps_its_promise(holds: Callable[[type[Machine], int], None]) -> None:
    for seed in range(SEEDS // 3 if holds in LONG else SEEDS):
        holds(Machine, seed)
