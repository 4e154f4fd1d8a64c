"""The invariant tests must catch each injected bug."""

import inspect

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import run_state_machine_as_test

from quorate.consistency.crdt.base import Crdt
from quorate.core.errors import QuorateError
from tests.consistency.crdt import mutants
from tests.consistency.crdt.machine import machine_of
from tests.consistency.crdt.scenario import LawBroken

pytestmark = pytest.mark.slow

MUTANTS = [
    found
    for _, found in inspect.getmembers(mutants, inspect.isclass)
    if issubclass(found, Crdt) and found.__module__ == mutants.__name__
]


@pytest.mark.parametrize("wrong", MUTANTS, ids=lambda wrong: wrong.__name__)
def test_the_crdt_suite_detects_each_injected_bug(wrong: type[Crdt]) -> None:
    """The same machine, the same number of examples for all, no shrinking."""
    with pytest.raises((LawBroken, QuorateError)) as caught:
        run_state_machine_as_test(
            machine_of(wrong),
            settings=settings(
                max_examples=150,
                stateful_step_count=30,
                deadline=None,
                derandomize=True,
                database=None,
                report_multiple_bugs=False,
                phases=[Phase.generate],
                suppress_health_check=list(HealthCheck),
            ),
        )
    assert wrong.__doc__ and str(caught.value)


def test_every_kind_has_a_injected_mistake() -> None:
    assert {wrong.kind for wrong in MUTANTS} == {
        *("g_counter", "pn_counter", "g_set", "two_phase_set", "or_set", "lww_register"),
        *("mv_register", "ew_flag", "or_map", "sequence"),
    }
