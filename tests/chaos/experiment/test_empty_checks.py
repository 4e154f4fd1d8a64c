"""A check that saw nothing is unknown, whatever the hosts' own invariants say."""

from pathlib import Path

import pytest

from quorate.chaos.experiment.run import ExperimentRun
from quorate.chaos.live.runner import verdicts
from quorate.consistency.check.history import History
from quorate.consistency.check.verdict import Verdict
from tests.chaos.experiment.test_user_code import folder as folder
from tests.chaos.experiment.test_user_code import run

INTERNALS = Verdict("held", "internals", 50)


@pytest.mark.parametrize("returned", [[], None, Verdict("held", "mine", 0)])
def test_a_workload_that_checked_nothing_does_not_pass(returned: object) -> None:
    evaluated = verdicts.ask(lambda history: returned, History())
    assert verdicts.summary([*evaluated, INTERNALS], per_s=None).word == "unknown"


def test_calls_without_an_expectation_do_not_pass_on_the_invariants_of_real_hosts(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    summary = ExperimentRun._summary

    def with_internals(self, history, evaluated, per_s):
        return summary(self, history, [*evaluated, INTERNALS], per_s)

    monkeypatch.setattr(ExperimentRun, "_summary", with_internals)
    result = run(folder, hosts=1, duration="1 s")
    assert (result.verdict, result.notes) == (
        "unknown",
        ["nothing was checked: add an expectation"],
    )
