"""Each history with a known verdict gets that verdict, for the expected reason."""

import pytest

from quorate.consistency.check.model_names import MODELS
from quorate.consistency.check.models import CHECKERS, Options, check
from tests.consistency.check import known_graph, known_linear, known_weak
from tests.consistency.check.history_builder import Case, history

pytestmark = pytest.mark.slow

CASES: list[Case] = [*known_linear.CASES, *known_graph.CASES, *known_weak.CASES]


def _name(case: Case) -> str:
    return f"{case.model}: {case.name}"


@pytest.mark.parametrize("case", CASES, ids=_name)
def test_the_verdict_is_known(case: Case) -> None:
    verdict = case.judge()
    assert verdict.verdict == case.verdict, verdict.text()
    assert case.kinds <= verdict.kinds, verdict.text()


@pytest.mark.parametrize("case", [case for case in CASES if case.verdict == "broken"], ids=_name)
def test_the_counterexample_is_refuted_too(case: Case) -> None:
    """A counterexample can be checked on its own, and is no longer than the whole history."""
    verdict = case.judge()
    example = verdict.counterexample
    assert example is not None
    assert 0 < len(example.operations) <= len(history(*case.calls).operations)
    again = check(case.model, example, Options(**case.options))
    assert again.verdict == "broken", verdict.text()


def test_every_model_name_has_a_checker() -> None:
    assert list(MODELS) == list(CHECKERS)


def test_there_are_enough_and_of_every_model() -> None:
    assert len(CASES) >= 50
    assert len({_name(case) for case in CASES}) == len(CASES)
    for verdict in ("held", "broken"):
        models = {case.model for case in CASES if case.verdict == verdict}
        assert len(models) == 9, (verdict, models)
