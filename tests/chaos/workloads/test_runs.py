"""The checker for runs, on histories of a four-step job with one violation each."""

from collections.abc import Sequence
from typing import Any

import pytest

from quorate.chaos.workloads.runs import OPEN, StepStart, check_runs
from quorate.consistency.check.verdict import Verdict
from tests.chaos.workloads.written import Pen

DEEDS = [StepStart(7, int(key[0]), False, key) for key in ("0", "1 left", "1 right", "3")]
UNDOS = [deed._replace(undoes=True, key=f"undo {deed.key}") for deed in DEEDS[::-1]]
FAILS = {"fails": True, "answer": "AgentError"}
NO_TRACE = {"deeds": [], "turns": 0, "answer": None}


def verdict_of(
    *,
    deeds: Sequence[StepStart] = DEEDS,
    turns: int = 1,
    answer: object = 6,
    fails: bool = False,
    acknowledged: bool = True,
    settled: bool = True,
    read: bool = True,
) -> Verdict:
    pen = Pen()
    (pen.ok if acknowledged else pen.lost)("c", "start", "job-7", [7, "ann", 4, fails])
    for deed in deeds:
        pen.ok("ann", "step", "job-7", list(deed))
    answers = {} if answer is None else {"job-7": answer}
    ends = {"answers": answers, "books": {"ann": [[7, 2]] * turns}, "settled": settled}
    if read:
        pen.ok("last", "ends", None, None, ends)
    return check_runs(pen.history())


@pytest.mark.parametrize(
    "scenario",
    [{}, {"deeds": [DEEDS[0], *DEEDS]}, {**FAILS, "deeds": DEEDS + UNDOS}, {"acknowledged": False}],
    ids=["plain", "cut off and tried again", "undone", "started in doubt"],
)
def test_a_valid_history_of_runs_passes(scenario: dict[str, Any]) -> None:
    assert verdict_of(**scenario).verdict == "held"


@pytest.mark.parametrize(
    ("scenario", "words"),
    [
        ({"deeds": [*DEEDS, DEEDS[0]]}, "step 0 again after reaching step 3"),
        ({"deeds": [*DEEDS, DEEDS[3]._replace(kept=True)]}, "although its result was stored"),
        ({"deeds": [*DEEDS, DEEDS[3]._replace(key="other")]}, "had 2 request ids"),
        ({"deeds": DEEDS[1:]}, "ran steps [1, 3]"),
        ({"turns": 0}, "recorded the wrong steps []"),
        ({"turns": 2}, "recorded the wrong steps [2, 2]"),
        ({"answer": 5}, "returned 5"),
        ({"answer": OPEN}, "returned 'no end'"),
        (NO_TRACE, "returned None"),
        ({"answer": None, "acknowledged": False}, "returned None"),
        (FAILS, "compensated the wrong set of steps: []"),
    ],
)
def test_a_broken_promise_is_named(scenario: dict[str, Any], words: str) -> None:
    verdict = verdict_of(**scenario)
    assert verdict.verdict == "broken"
    assert words in verdict.anomalies[0].text


@pytest.mark.parametrize(
    "scenario",
    [{"read": False}, {"answer": OPEN, "settled": False}, {**NO_TRACE, "acknowledged": False}],
    ids=["nobody looked", "still at work", "nothing began"],
)
def test_an_inconclusive_history_is_unknown(scenario: dict[str, Any]) -> None:
    assert verdict_of(**scenario).verdict == "unknown"
