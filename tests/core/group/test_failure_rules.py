"""The table is exhaustive: a new engine outcome without a row fails here."""

from typing import get_args

import pytest
from pysyncobj.config import FAIL_REASON  # tidy-ok: only its names, to see that each has a row

from quorate.core.errors import (
    NotCommitted,
    Outcome,
    QuorateError,
    Refused,
    Unavailable,
    UsageError,
)
from quorate.core.group import failure_rules
from quorate.core.group.failure_rules import ENDINGS, REFUSALS, Failure, Rule
from quorate.core.machine import results
from quorate.core.raft.reject_reasons import FROM_FAIL_REASON, Refusal

ENGINE_OUTCOMES: dict[str, Rule | None] = {
    "SUCCESS": None,
    "QUEUE_FULL": REFUSALS["QUEUE_FULL"],
    "MISSING_LEADER": REFUSALS["NO_LEADER"],
    "DISCARDED": None,
    "NOT_LEADER": REFUSALS["NOT_LEADER"],
    "LEADER_CHANGED": None,
    "REQUEST_DENIED": REFUSALS["DENIED"],
    "UNKNOWN_OUTCOME": None,
}
"""By PySyncObj FAIL_REASON name; None marks those that the driver does not report as refusals."""


def engine_names() -> set[str]:
    return {name for name in vars(FAIL_REASON) if name.isupper()}


def test_every_refusal_of_the_driver_has_a_row() -> None:
    assert set(REFUSALS) == {refusal.name for refusal in Refusal}
    for refusal in Refusal:
        row = failure_rules.row_of(refusal)
        error = failure_rules.refusal_error(refusal, leader="b")
        assert isinstance(error, row.error) and error.outcome == "not_applied"


def test_every_outcome_of_the_base_engine_has_a_row() -> None:
    assert set(ENGINE_OUTCOMES) == engine_names()


def test_pysyncobj_failure_reasons_map_to_equivalent_refusals() -> None:
    names = {value: name for name, value in vars(FAIL_REASON).items() if name.isupper()}
    for reason, refusal in FROM_FAIL_REASON.items():
        assert ENGINE_OUTCOMES[names[reason]] == failure_rules.row_of(refusal)


def test_every_ending_on_this_host_has_an_error_that_says_whether_it_happened() -> None:
    assert set(ENDINGS) == set(Failure)
    for ending in Failure:
        error = failure_rules.ending_error(ending, leader="b", what="put 'k'", detail="why")
        assert isinstance(error, QuorateError) and "put 'k'" in str(error)
        sent = ending.name.endswith("_SENT")
        assert error.outcome == ("unknown" if sent else "not_applied"), ending
        if not sent:
            assert isinstance(error, NotCommitted), ending


def test_every_failure_of_the_machine_has_an_error() -> None:
    answers = [v for v in vars(results).values() if results.is_failed(v)]
    codes = {results.failure_code(answer) for answer in answers} | set(results.FAILURES)
    assert codes == set(results.FAILURES)
    for code, (kind, text) in results.FAILURES.items():
        assert issubclass(kind, Refused | UsageError | Unavailable) and text
        with pytest.raises(kind) as caught:
            results.raise_for(results.failed(code), "put")
        assert caught.value.outcome in get_args(Outcome)


def test_a_refusal_without_a_row_is_our_bug() -> None:
    with pytest.raises(QuorateError, match="no row"):
        failure_rules.row_of("BRAND_NEW")
