"""The subject `overload`: its checker's rules, seeded runs and injected bug."""

import dataclasses
import os
from dataclasses import replace

import pytest

from quorate.chaos.selftest.mutants.catalogue import virtual_mutants
from quorate.chaos.selftest.mutants.mutant import Mutant
from quorate.chaos.selftest.seeds import BatchOptions
from quorate.chaos.selftest.subjects.overload.checker import Call, Checker
from quorate.chaos.selftest.subjects.overload.configuration import PAIRS, Scenario, draw_options
from quorate.core.errors import OutcomeUnknown, Overloaded, Timeout

pytestmark = pytest.mark.slow

TASK = BatchOptions(("overload",))
SCENARIO = Scenario("agent", "constant turns", 0.1, 0, 1, None, poisson=False, load=2, burst_s=9)
SEEDS = range(6 if os.environ.get("QUORATE_SOAK") else 1)


def refusal(retry_after: float | None = 0.5) -> Overloaded:
    error = Overloaded("the mailbox is too long")
    error.retry_after = retry_after
    return error


@pytest.fixture
def checker() -> Checker:
    """A history of 20 calls a second, in which the even calls succeed and the odd are refused."""
    calls = [
        Call("burst", "a", at / 20, at / 20 + 0.1, refusal() if at % 2 else None)
        for at in range(180)
    ]
    return Checker(SCENARIO, capacity=10, calls=calls, applied=list(range(0, 180, 2)))


def refused(checker: Checker) -> list[Call]:
    return checker.calls[1::2]


def only_violation(checker: Checker) -> str:
    (violation,) = checker.violations()
    return violation


def test_a_history_that_meets_the_targets_holds(checker: Checker) -> None:
    assert not list(checker.violations())
    assert checker.figures() == (
        "capacity 10.0/s, goodput 10.0/s, backlog 0, 180 calls, errors {'Overloaded': 90}"
    )


def test_the_goodput_must_be_80_percent_of_the_capacity(checker: Checker) -> None:
    checker.capacity = 12.4
    assert not list(checker.violations())
    checker.capacity = 12.6
    assert only_violation(checker) == "the goodput was 79% of the capacity"


def test_answers_at_the_start_of_a_burst_do_not_hide_a_collapse(checker: Checker) -> None:
    for call in checker.calls[60:]:
        call.error = refusal()
    del checker.applied[30:]
    assert only_violation(checker) == "the goodput was 0% of the capacity"


@pytest.mark.parametrize(("timeouts", "is_violation"), [(9, False), (10, True)])
def test_90_percent_of_the_failures_must_be_refusals(
    checker: Checker, timeouts: int, is_violation: bool
) -> None:
    for call in refused(checker)[:timeouts]:
        call.error = OutcomeUnknown("no answer")
    assert bool(list(checker.violations())) == is_violation


def test_every_refusal_must_say_when_to_retry(checker: Checker) -> None:
    checker.calls[1].error = refusal(retry_after=None)
    assert only_violation(checker).startswith("1 refusals had no retry_after")


def test_refusals_must_be_quick_unless_the_caller_retries(checker: Checker) -> None:
    for call in refused(checker)[-32:]:
        call.ended += 4
    assert only_violation(checker) == "32 of 156 calls were refused only after 1 s"
    checker.scenario = replace(SCENARIO, retry=3)
    assert not list(checker.violations())


@pytest.mark.parametrize(
    ("error", "effects", "is_violation"),
    [
        (refusal(), 1, True),
        (Timeout("not sent"), 1, True),
        (OutcomeUnknown("no answer"), 1, False),
        (OutcomeUnknown("no answer"), 2, True),
        (None, 0, True),
        (None, 2, True),
    ],
)
def test_the_effects_of_a_call_must_match_its_outcome(
    checker: Checker, error: Overloaded | None, effects: int, is_violation: bool
) -> None:
    checker.calls[179].error = error
    checker.applied += [179] * effects
    assert bool(list(checker.violations())) == is_violation


def test_only_the_calls_of_one_sender_must_keep_their_order(checker: Checker) -> None:
    checker.applied[:2] = [2, 0]
    assert only_violation(checker) == "the calls of one sender took effect out of order"
    checker.calls[0].caller = "b"
    assert not list(checker.violations())


@pytest.mark.parametrize(
    ("phase", "is_violation"),
    [("closed loop", True), ("fitting burst", True), ("recovery", False), ("normal load", True)],
)
def test_calls_may_fail_only_in_and_just_after_the_burst(
    checker: Checker, phase: str, is_violation: bool
) -> None:
    checker.calls.append(Call(phase, "a", 20, 20, refusal()))
    assert bool(list(checker.violations())) == is_violation


def test_a_bystander_must_keep_working(checker: Checker) -> None:
    checker.probes.append(Call("another namespace", "b", 4, 4, refusal()))
    assert only_violation(checker).startswith("1 calls failed in 'another namespace'")


def test_a_waiting_line_must_be_bounded(checker: Checker) -> None:
    checker.backlog = 160
    assert only_violation(checker) == "a waiting line held 16 s of work"


@pytest.mark.parametrize("arrived", [[0, 1], [0, 2, 1], [0, 1, 1, 2]])
def test_tells_must_arrive_once_and_in_order(checker: Checker, arrived: list[int]) -> None:
    checker.tells_sent, checker.tells = 3, {"exactly_once": arrived, "at_most_once": [0, 1, 2]}
    assert only_violation(checker) == f"of 3 exactly_once tells, these arrived: {arrived}"


def test_the_seeds_draw_every_kind_of_work_and_cluster() -> None:
    drawn = [TASK.options(seed) for seed in range(200)]
    scenarios = [options.more["scenario"] for options in drawn]
    assert {(scenario.work, scenario.bottleneck) for scenario in scenarios} == set(PAIRS)
    assert {options.hosts for options in drawn} == {1, 3, 5}


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(
    ("work", "bottleneck"), [("agent with state", "variable turns"), ("key", "links")]
)
def test_a_burst_meets_the_targets(work: str, bottleneck: str, seed: int) -> None:
    choices = {"work": work, "bottleneck": bottleneck, "bytes_per_s": 2_000_000, "callers": 1}
    report = TASK.run(draw_options(seed, hosts=3, load=5, **choices))
    assert report.verdict == "held", report.findings
    assert report.counts["failed"] > 50


@pytest.mark.parametrize(
    "seed", [215, 7400052], ids=["a burst behind a large batch", "delayed acknowledgements"]
)
def test_a_narrow_link_is_not_flooded(seed: int) -> None:
    report = TASK.run(TASK.options(seed))
    assert report.verdict == "held", report.findings


@pytest.mark.parametrize(
    ("scenario", "seed"),
    [(7500184, 7500184), (7600016, 2), (7600016, 9)],
    ids=["one caller", "mixed sizes", "recovered"],
)
def test_a_line_of_writes_recovers_with_time_to_spare(scenario: int, seed: int) -> None:
    report = TASK.run(dataclasses.replace(TASK.options(scenario), seed=seed))
    assert report.verdict == "held", report.findings


@pytest.mark.parametrize("mutant", virtual_mutants("overload"), ids=lambda mutant: mutant.name)
def test_the_mutant_is_found(mutant: Mutant) -> None:
    task = BatchOptions(("overload",), plant=mutant.name, hosts=1)
    findings = (text for seed in range(3) for text in task.run(task.options(seed)).findings)
    assert any("the goodput was" in text for text in findings)


def test_calls_that_waited_before_the_first_refusal_may_be_refused_late(checker: Checker) -> None:
    for call in refused(checker)[:19]:
        call.ended += 4
    assert not list(checker.violations())
