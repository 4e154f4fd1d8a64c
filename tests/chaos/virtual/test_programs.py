"""Generated durable programs keep every promise under faults, and each injected bug is found."""

import os
import re
from collections import Counter

import pytest

from quorate.chaos.cli.main import main
from quorate.chaos.selftest.mutants.catalogue import PROGRAM_MUTANTS
from quorate.chaos.selftest.programs import simulation
from quorate.chaos.selftest.programs.checker import PROMISES
from quorate.chaos.selftest.programs.generate import (
    ADDED_FEATURES,
    BODY_CALLS,
    STEP_CALLS,
    generate,
)
from quorate.chaos.selftest.programs.printer import listing
from quorate.chaos.selftest.programs.simulation import Options, draw_setup, run_batch
from quorate.hosts.runs import step_runner

pytestmark = pytest.mark.slow

SOAK = bool(os.environ.get("QUORATE_SOAK"))
FIRST_BATCHES = range(0, 100, 4 if SOAK else 20)
SMALL_BATCH = 10
SEEDS_PER_MUTANT_MAX = 1000
LATER_FEATURES = frozenset({"calls", "retention", *ADDED_FEATURES})
FIRST_SEEDS = {
    "last-step-forgotten": 10,
    "results-as-asked": 10,
    "cancelled-receive-takes-message": 90,
    "undo-only-seen-results": 210,
    "undo-oldest-first": 10,
    "same-key-after-undo": 10,
    "child-outlives-parent": 40,
    "detached-child-cancelled": 10,
    "failed-child-not-retried": 40,
    "no-steps-in-finally": 320,
    "recorded-deadline-is-over": 30,
    "concurrency-is-a-change": 10,
    "expired-timeout-not-recorded": 320,
    "unloaded-while-waiting-for-event": 30,
    "late-message-lost": 10,
    "continuation-never-starts": 60,
    "named-step-ignored": 330,
    "other-arguments-ignored": 440,
    "new-ask-id-at-each-replay": 150,
    "unanswered-put-not-repeated": 350,
    "patch-ignores-started-step": 30,
}
"""The first seed of a small batch that is known to find the bug, unless that is 0."""
LATER_MUTANTS = {
    "child-expires-before-parent": 1,
    "new-ask-id-at-each-replay": 1,
    "unanswered-put-not-repeated": 3,
}
"""The bugs that need calls or retention, with their number of hosts."""
CALM_MUTANTS = ("interrupted-step-not-reported", "lock-not-refused")
"""The bugs that need `ADDED_FEATURES`. They must be found without faults."""


def test_the_quick_batches_cover_one_three_and_five_hosts():
    for first in range(0, 100, 20):
        hosts = {draw_setup(batch, Options()).hosts for batch in range(first, first + 4)}
        assert hosts == {1, 3, 5}


@pytest.mark.heavy_if(lambda first: first > 0)
@pytest.mark.parametrize("first", FIRST_BATCHES)
def test_every_program_holds(first, monkeypatch):
    """Four batches are checked together, since a single small one may have no undo by chance."""
    if not SOAK:
        monkeypatch.setattr(simulation, "BATCH", SMALL_BATCH)
    verdicts = [one for batch in range(first, first + 4) for one in run_batch(batch, Options())]
    reports = sorted((one.report for one in verdicts if one.violations), key=len)
    assert not reports, f"{len(reports)} programs failed; the shortest report:\n{reports[0]}"
    counts = sum((one.counts for one in verdicts), Counter())
    for name in (
        "replays",
        "undos",
        "messages",
        "calls",
        "fault stall",
        "retries",
        "ended done",
        "ended cancelled",
    ):
        assert counts[name], f"the batches have no {name}"


@pytest.mark.parametrize("seed", [2737, 81072, 83542, 84181, 85387, 151069])
def test_a_program_that_once_failed_holds(seed):
    """These seeds failed before the omitted features existed, which change a batch's timing."""
    verdicts = run_batch(seed // simulation.BATCH, Options(LATER_FEATURES))
    assert [verdict.report for verdict in verdicts if verdict.violations] == []


def test_recorded_tracebacks_do_not_depend_on_the_checkout(monkeypatch):
    """The size of a row affects its delay, and thus everything that happens after it."""
    traces = []
    monkeypatch.setattr(simulation, "BATCH", SMALL_BATCH)
    monkeypatch.setattr(step_runner, "shortened_trace", lambda text: traces.append(text) or text)
    run_batch(0, Options())
    files = re.findall(r'File "(.*)"', "".join(traces))
    assert files
    assert [name for name in files if os.sep in name] == []


def test_every_promise_has_an_injected_bug():
    assert {mutant.promise for mutant in PROGRAM_MUTANTS.values()} == set(PROMISES)


@pytest.mark.parametrize("bug", PROGRAM_MUTANTS)
def test_the_injected_bug_is_found(bug, monkeypatch):
    monkeypatch.setattr(simulation, "BATCH", SMALL_BATCH)  # the search stops sooner
    without = frozenset(ADDED_FEATURES) if bug in LATER_MUTANTS else LATER_FEATURES
    if bug in CALM_MUTANTS:
        without = frozenset({"faults"})
    elif bug == "other-arguments-ignored":  # it needs a replay, and so a fault
        without = LATER_FEATURES.difference(ADDED_FEATURES)
    options = Options(without, bug, hosts=LATER_MUTANTS.get(bug, 1))
    promise = PROGRAM_MUTANTS[bug].promise
    first, batches = FIRST_SEEDS.get(bug, 0) // SMALL_BATCH, SEEDS_PER_MUTANT_MAX // SMALL_BATCH
    assert any(
        violation.promise == promise
        for batch in (*range(first, batches), *range(first))
        for verdict in run_batch(batch, options)
        for violation in verdict.violations
    )


def test_a_seed_gives_the_same_report_each_time(capsys, monkeypatch):
    monkeypatch.setattr(simulation, "BATCH", SMALL_BATCH)
    reports = []
    for _ in range(2):
        assert main(["programs", "--seed", "7", "--without", "long-waits,failed-undo,delay"]) == 0
        reports.append(capsys.readouterr().out.rpartition("programs held")[0])
    assert reports[0] == reports[1]
    assert all(f"--- {title}" in reports[0] for title in ("program", "timeline", "journal"))


def test_the_generator_uses_every_construct():
    text = "\n".join(line for seed in range(200) for line in listing(generate(seed)))
    constructs = (
        *("return_exceptions", "TaskGroup", "FIRST_COMPLETED", "as_completed([", "Semaphore"),
        *("as_completed(tasks", "Lock", "workers", "wait_for", "with timeout", "asyncio.sleep"),
        *("quorate.sleep", "receive(", "finally", "except Exception", "except CancelledError"),
        *("self.write", "undo=closure", "undo_fails", "Retry(", "real_io(", "delay="),
        *("patched(", "continue_as_new", "cancels the run", "retry()", "another argument"),
        *("sleep(due_in(", "timeout=due_in(", "due_in(-", "host.lock", "on_cancel=", "wait 's"),
        *(f"then {kind}" for kind in BODY_CALLS),
        *(f"calls {kind}," for kind in STEP_CALLS),
    )
    assert [one for one in constructs if one not in text] == []


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (["--count", "0"], "--count must be at least 1, not 0"),
        (["--hosts", "9"], "--hosts must be 1 to 7, not 9"),
        (["--without", "luck"], "unknown feature 'luck'"),
        (["--plant", "weed"], "unknown injected bug 'weed'"),
    ],
)
def test_bad_options_are_refused(words, error, capsys):
    assert main(["programs", *words]) == 2
    assert error in capsys.readouterr().err
