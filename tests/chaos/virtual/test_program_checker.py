"""The checker of generated programs accepts only what a program or a fault explains."""

from types import SimpleNamespace

import pytest

from quorate.chaos.selftest.programs.checker import _decisions, _outcomes, _undone_at
from quorate.chaos.selftest.programs.generate import generate
from quorate.chaos.selftest.programs.history import Ending, Execution, History


def violations(*, winner="z1 slept", **ending):
    """Check a receive that is cancelled in one execution, and gets a message in the next."""
    history = History(generate(0), SimpleNamespace(now=5.0), "agent")
    ending = {"outcome": "returned", "ended_at": 5.0, **ending}
    first, second = Execution(1, 0, 0, None, None, 0, **ending), Execution(2, 0, 0, None, None, 6)
    history.executions += [first, second]
    for execution, task, text in (
        (first, "a", winner),
        (first, "b", "r2 raised CancelledError"),
        (second, "b", "r2 = 7"),
    ):
        execution.decisions[task].append((history.note(text), text))
    return list(_decisions(history))


def test_a_message_may_replace_the_sleep_that_ended_the_run():
    assert violations() == []


@pytest.mark.parametrize(
    "change",
    [{"winner": "s1 = 3"}, {"ended_at": 5.5}, {"outcome": ""}, {"saw_cancel": True}],
    ids=["a step won", "the body went on", "the run did not end", "the run was cancelled"],
)
def test_a_message_may_not_replace_any_other_outcome(change):
    assert violations(**change) == [
        "in task b, #1 saw `r2 raised CancelledError` but #2 saw `r2 = 7`"
    ]


def test_an_undo_counts_from_its_first_return_even_if_a_stalled_attempt_began_earlier():
    attempts = [SimpleNamespace(token="s1", undoes=True, returned=tick) for tick in (9, 5, None)]
    assert _undone_at(SimpleNamespace(attempts=attempts)) == {"s1": 5}


@pytest.mark.parametrize(("error", "count"), [("PlannedError: s1", 0), ("OutcomeUnknown: late", 1)])
def test_a_run_may_fail_only_with_the_error_of_its_body(error, count):
    history = History(generate(0), SimpleNamespace(now=5.0), "agent")
    history.executions.append(Execution(1, 0, 0, None, None, 0, error="PlannedError"))
    history.endings.append(Ending(0, 0, "failed", None, error))
    assert len(list(_outcomes(history))) == count
