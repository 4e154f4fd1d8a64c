"""Every CRDT type keeps its invariants under loss, duplication, reordering and wipes."""

import os

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import run_state_machine_as_test

from quorate.consistency.crdt import KINDS
from tests.consistency.crdt.machine import machine_of
from tests.consistency.crdt.scenario import real

pytestmark = pytest.mark.slow

SOAK = bool(os.environ.get("QUORATE_SOAK"))
EXAMPLES = 500 if SOAK else 12
STEPS = 80 if SOAK else 30


@pytest.mark.parametrize("kind", sorted(KINDS))
def test_every_crdt_type_satisfies_the_merge_laws(kind: str) -> None:
    run_state_machine_as_test(
        machine_of(real(kind)),
        settings=settings(
            max_examples=EXAMPLES,
            stateful_step_count=STEPS,
            deadline=None,
            derandomize=not SOAK,
            database=None,
            phases=[Phase.generate, Phase.shrink] if SOAK else [Phase.generate],
            suppress_health_check=list(HealthCheck),
        ),
    )
