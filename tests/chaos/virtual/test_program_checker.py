"""The checker of generated programs excuses a changed decision only if a timer ended the run."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from quorate.chaos.virtual.programs.checker import _decisions
from quorate.chaos.virtual.programs.generate import generate
from quorate.chaos.virtual.programs.history import Execution, History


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
