"""Without faults, a generated program does the same whether or not its waiting run is unloaded.

A replay takes a few milliseconds, which may decide a close race. So the programs get durations that
are far apart, and a difference is excused only after two of a program's timers were due together.

`QUORATE_PROGRAMS=10000:12000` compares the programs with those seeds.
"""

import math
import os
import random
import re
from collections import Counter
from dataclasses import fields, is_dataclass, replace
from itertools import pairwise, zip_longest

import pytest

from quorate.chaos.patches import changed
from quorate.chaos.selftest.programs import simulation
from quorate.chaos.selftest.programs.history import History
from quorate.chaos.selftest.programs.simulation import Options, draw_setup, run_batch
from quorate.chaos.selftest.programs.syntax import Sender
from quorate.hosts.runs import steps, waits
from quorate.hosts.runs.doubtful_steps import DoubtfulSteps
from quorate.hosts.runs.journal import Journal
from quorate.hosts.runs.local_runs import LocalRuns
from quorate.hosts.runs.step_runner import RunningStep

pytestmark = pytest.mark.slow

DEFAULT_SEEDS = "0:500" if os.environ.get("QUORATE_SOAK") else "0:20"
FIRST_SEED, END_SEED = map(int, os.environ.get("QUORATE_PROGRAMS", DEFAULT_SEEDS).split(":"))
BATCH = min(simulation.BATCH, END_SEED - FIRST_SEED)
DEPENDS_ON_REPLAYS = {"io", "patches", "passed-deadlines", "random-arguments"}
"""Features that, by design, take more time or another path in a later execution."""
OPTIONS = Options(frozenset({"faults", *DEPENDS_ON_REPLAYS}), hosts=1)
AT_EVERY_WAIT_S = 0.1
NEVER_S = simulation.BATCH_MAX_S
DURATIONS_S = (0.5, 8.0)
VARYING_NAMES = re.compile(r"\.[\da-f]{15}")
"""The IDs of children."""
TURNS_S = (0.2, 0.8)
TIE_S = 0.15
EXCUSED_SHARE = 0.05


def spaced(node, rng):
    """Return a syntax tree with new durations. Backoffs are dropped, since they have jitter."""
    if isinstance(node, tuple):
        return tuple(spaced(child, rng) for child in node)
    if not is_dataclass(node):
        return node
    changes = {field.name: spaced(getattr(node, field.name), rng) for field in fields(node)}

    def duration_s():
        # The methods of an agent wait for each other, which the checker allows only briefly.
        return round(rng.uniform(*TURNS_S if changes.get("own") else DURATIONS_S), 3)

    for name in ("seconds", "timeout_s"):
        if changes.get(name) is not None and changes[name] >= 0:
            changes[name] = duration_s()
    if "pause_s" in changes:
        changes["pause_s"] = 0.0
    if isinstance(node, Sender):
        changes["delays_s"] = tuple(duration_s() for _ in range(20))
    if changes.get("cancel"):
        changes["cancel"] = (node.cancel[0], duration_s())
    return replace(node, **changes)


def run_programs(batch, batch_size, in_memory_s):
    """Return the history and the verdict of each program."""
    histories = []
    setup = draw_setup(batch, OPTIONS)._replace(in_memory_s=in_memory_s)

    def history_of(program, world, _):
        # Each program has its own agent, or it would wait for the turns of another.
        program = spaced(program, random.Random(program.seed))
        histories.append(History(program, world, f"runner:{program.seed}"))
        return histories[-1]

    seeds = range(batch * batch_size, (batch + 1) * batch_size)
    options = replace(OPTIONS, reported=frozenset(seeds))
    with changed(
        [
            (simulation, "BATCH", batch_size),
            (simulation, "History", history_of),
            (simulation, "draw_setup", lambda *_: setup),
            # A replayed wait lasts this much longer, in case its host's cluster time lags. That of
            # a single host does not, and the delays would add up to more than `TIE_S`.
            (waits, "REPORT_DELAY_MS", 0),
        ]
    ):
        verdicts = run_batch(batch, options)
    return list(zip(histories, verdicts, strict=True))


def outline(history):
    """Return what a user can see of a run, as lists of (time, event)."""
    events = {"calls": [], "endings": []}
    for attempt in history.attempts:
        end = "returned" if attempt.returned else "raised" if attempt.raised_at else "interrupted"
        key = VARYING_NAMES.sub("", attempt.key)
        name = f"{'undo' if attempt.undoes else 'do'} {attempt.step.label}"
        due = attempt.at + attempt.step.seconds
        events.setdefault(name, []).extend([(attempt.at, (attempt.token, key)), (due, end)])
    for execution in history.executions:
        for task, decisions in execution.decisions.items():
            seen = events.setdefault(f"{task} in {execution.era, execution.round}", [])
            seen += [(history.log[tick - 1][0], text) for tick, text in decisions[len(seen) :]]
    for ending in history.endings:
        texts = (VARYING_NAMES.sub("", text) for text in (ending.error, ending.warning))
        result = ending.status, ending.answer, *texts, ending.not_undone
        events["endings"].append((history.log[ending.tick - 1][0], (*result, ending.written)))
    events["calls"].append(
        (history.log[-1][0], sorted(VARYING_NAMES.sub("", call) for call in history.calls))
    )
    return events


def first_difference(history, other):
    """Return the time at which two histories part, and a description, or None."""
    mine, theirs = outline(history), outline(other)
    differences = [
        (min(at, other_at), f"{name}: {event} in memory, but {other_event} if unloaded")
        for name in mine | theirs
        for (at, event), (other_at, other_event) in zip_longest(
            mine.get(name, ()), theirs.get(name, ()), fillvalue=(math.inf, None)
        )
        if event != other_event
    ]
    return min(differences, default=None)


def has_tie(history, until):
    """Return whether two timers of a program or its client were due together, up to `until`."""
    dues = [at for at, text in history.log if is_request(text)]
    for (_, _, label), wait in history.waits.items():
        if label not in history.steps and label != "start" and wait.begun_at:
            dues.append(wait.begun_at[0] + max(wait.seconds, 0))
    for attempt in history.attempts:
        if not attempt.undoes:
            step = attempt.step
            dues += [attempt.at + step.seconds, attempt.at + (step.timeout_s or math.inf)]
    dues = sorted(due for due in dues if due <= until + 2 * TIE_S)
    return any(later - due < TIE_S for due, later in pairwise(dues))


def is_request(text):
    return text == "client: cancel()" or text.startswith(("client: send(a", "client: send(b"))


def interrupted_finishing_steps(history):
    """Without faults, only its timeout interrupts a step with `on_cancel="finish"`."""
    return [
        f"{attempt.token} was not allowed to finish"
        for attempt in history.attempts
        if attempt.step.on_cancel == "finish" and not (attempt.undoes or attempt.step.timeout_s)
        if not (attempt.returned or attempt.raised_at)
    ]


def compare(batch, batch_size):
    """Return the reports of the programs that fail or differ, and some counts."""
    reports, counts = [], Counter()
    in_memory = run_programs(batch, batch_size, NEVER_S)
    unloaded = run_programs(batch, batch_size, AT_EVERY_WAIT_S)
    for (history, verdict), (other, other_verdict) in zip(in_memory, unloaded, strict=True):
        counts["replays in memory"] += verdict.counts["replays"]
        counts["replays if unloaded"] += other_verdict.counts["replays"]
        reports += [one.report for one in (verdict, other_verdict) if one.violations]
        for text in interrupted_finishing_steps(history) + interrupted_finishing_steps(other):
            reports.append(f"{text}\n{verdict.report}\n{other_verdict.report}")
        if (difference := first_difference(history, other)) is None:
            counts["same"] += 1
        elif has_tie(history, difference[0]) or has_tie(other, difference[0]):
            counts["excused"] += 1
        else:
            counts["different"] += 1
            reports.append(f"{difference}\n{verdict.report}\n{other_verdict.report}")
    return reports, counts


def test_a_program_does_the_same_if_it_is_unloaded_at_every_wait():
    reports, counts = [], Counter()
    for batch in range(FIRST_SEED // BATCH, END_SEED // BATCH):
        batch_reports, batch_counts = compare(batch, BATCH)
        reports += batch_reports
        counts += batch_counts
    print(dict(counts))
    assert not reports, f"{len(reports)} reports; the shortest:\n{min(reports, key=len)}"
    assert counts["replays if unloaded"] > 5 * counts["replays in memory"] + counts["same"] / 2
    assert counts["excused"] <= EXCUSED_SHARE * counts["same"]


def wakes_late(look_up, runs, name, id_):
    """Wake an unloaded run late, but not so late that the checker of timers objects."""
    due_ms = look_up(runs, name, id_)
    return due_ms and due_ms + 2000


def refuses_passed_time(_, what, seconds):
    return steps.check_seconds(what, seconds)


def ignores_on_cancel(interrupt, job, **options):
    job.may_finish = False
    interrupt(job, **options)


def reports_unbegun_step(_, doubts, *cancelled):
    return doubts._report("unbegun", "was interrupted")


def keeps_warning_after_result(outdated_by, journal, name, row):
    return [old for old in outdated_by(journal, name, row) if not old.startswith("~warning")]


BUGS = [
    (LocalRuns, "_due", wakes_late, "in memory, but", 4),
    (steps, "_check_wait", refuses_passed_time, "raised UsageError", 0),
    (RunningStep, "interrupt", ignores_on_cancel, "not allowed to finish", 0),
    (DoubtfulSteps, "report_unfinished", reports_unbegun_step, "which never began", 0),
    (Journal, "outdated_by", keeps_warning_after_result, "which has a result", 16),
]
"""What is replaced, the bug, its symptom, and a small batch that is known to show it."""
SMALL_BATCH = 5
BATCHES_PER_BUG_MAX = 100


@pytest.mark.parametrize(
    ("place", "name", "bug", "symptom", "first"), BUGS, ids=[row[2].__name__ for row in BUGS]
)
def test_the_injected_bug_is_found(place, name, bug, symptom, first, monkeypatch):
    original = getattr(place, name)
    monkeypatch.setattr(place, name, lambda *args, **options: bug(original, *args, **options))
    batches = range(first, first + BATCHES_PER_BUG_MAX)
    assert any(symptom in report for batch in batches for report in compare(batch, SMALL_BATCH)[0])
