"""The constants of loaded modules reach random property tests, and no others."""

from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.internal.conjecture import providers
from hypothesis.internal.constants_ast import Constants

from tests import hypothesis_constants

CONSTANT = 7_318_264_905_113


def examples(derandomize):
    numbers = []

    @settings(max_examples=100, derandomize=derandomize, database=None)
    @given(st.lists(st.integers(), min_size=20, max_size=20))
    def collect(batch):
        numbers.extend(batch)

    collect()
    return numbers


def test_a_random_test_does_not_change_the_examples_of_a_derandomized_test(monkeypatch):
    monkeypatch.setattr(providers, "_get_local_constants", lambda: Constants(integers={CONSTANT}))
    hypothesis_constants.install()

    before = examples(derandomize=True)
    assert CONSTANT not in before
    assert CONSTANT in examples(derandomize=False)
    assert examples(derandomize=True) == before
