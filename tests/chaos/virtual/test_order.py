"""The subject `order`: the reorderings that it finds, and what its checker excuses."""

from dataclasses import replace

import pytest

from quorate.chaos.patches import changed
from quorate.chaos.selftest.mutants.catalogue import virtual_mutants
from quorate.chaos.selftest.seeds import BatchOptions
from quorate.chaos.selftest.subjects.order.checker import (
    QUEUED,
    STORED,
    UNSTORED,
    OrderChecker,
    Sent,
)
from quorate.chaos.virtual.world import World
from quorate.hosts.agents.messaging import guaranteed_tells
from quorate.hosts.agents.reminders.durable_messages import DurableMessages
from tests.hosts.agents.test_order import BUGS

pytestmark = pytest.mark.slow

SEEDS_MAX = 30
PASSED = {
    "queued-tells-passed": ("(at_least_once)", "(exactly_once)"),
    "stored-tells-passed": ("(stored tell)",),
}
OTHER_BUGS = {
    "a lagging host does not wait": (14, "was passed by message"),
    "a stored tell passes the link": (3, "was passed by message"),
    "a task passes the outbox": (0, "was passed by message"),
    "on_down passes stored tells": (14, "was passed by on_down"),
    "a replaced instance sends": (0, "a replaced instance had sent it"),
}
"""Name -> a seed that has found the bug, and a part of the finding."""
CHANGES = {
    **{name: [change] for name, (change, _) in BUGS.items()},
    "on_down passes stored tells": [(DurableMessages, "_last_key_of", lambda *_: "")],
    "a replaced instance sends": [
        (guaranteed_tells, "refuse_if_replaced", lambda: None),
        (guaranteed_tells, "_must_wait", lambda *_: False),
    ],
}


def findings(batch, first):
    for seed in range(first, first + SEEDS_MAX):
        yield from batch.run(batch.options(seed)).findings


@pytest.mark.parametrize("subject", ["agents", "routine"])
@pytest.mark.parametrize("plant", [mutant.name for mutant in virtual_mutants("order")])
def test_the_mutant_is_found(subject, plant):
    batch = BatchOptions((subject,), plant=plant, hosts=1 if subject == "routine" else None)
    passed = (text.partition(" was passed by ") for text in findings(batch, 1))
    assert any(later and kind in earlier for earlier, _, later in passed for kind in PASSED[plant])


@pytest.mark.parametrize("bug", OTHER_BUGS)
def test_an_injected_bug_is_found(bug):
    first, words = OTHER_BUGS[bug]
    with changed(CHANGES[bug]):
        assert any(words in text for text in findings(BatchOptions(("order",)), first))


def test_a_lost_message_is_found_in_routine(monkeypatch):
    monkeypatch.setattr(guaranteed_tells.GuaranteedSender, "_put", lambda *_: None)
    batch = BatchOptions(("routine",), hosts=1)
    report = batch.run(replace(batch.options(0), faults=(), seconds=15.0))
    assert "to order-log was not handled" in report.findings[0]


def test_a_seed_holds():
    batch = BatchOptions(("order",))
    report = batch.run(batch.options(0))
    assert report.verdict == "held", report.findings


@pytest.mark.parametrize("is_strict", [False, True])
@pytest.mark.parametrize(
    ("first", "second", "delayed", "is_excused"),
    [
        ("at_least_once", "ask", QUEUED, True),
        ("at_least_once", "exactly_once", QUEUED, False),
        ("ask", "at_least_once", QUEUED, False),
        (STORED, "ask", (STORED,), True),
        (STORED, STORED, (STORED,), False),
        ("ask", STORED, UNSTORED, True),
        ("ask", "at_most_once", UNSTORED, False),
    ],
)
def test_a_fault_excuses_only_what_it_delays(first, second, delayed, is_excused, is_strict):
    world = World(0, 0)
    checker = OrderChecker(world, is_strict, sent=[], pending=[])
    for number, kind in enumerate((first, second)):
        checker.on_sent(Sent(number, kind, "program", "log", None, is_stale=False))
    checker.excuse("log", delayed)
    checker.on_handled(1)
    checker.on_handled(0)
    assert (not world.findings) == (is_excused and not is_strict)


@pytest.mark.parametrize("is_strict", [False, True])
@pytest.mark.parametrize("repeats", [1, 2])
def test_a_lost_host_excuses_one_repeat_of_an_ask(repeats, is_strict):
    world = World(0, 0)
    checker = OrderChecker(world, is_strict, sent=[], pending=[])
    checker.on_sent(ask := Sent(0, "ask", "job", "log", None, is_stale=False))
    ask.repeats_allowed = 1
    for _ in range(1 + repeats):
        checker.on_handled(0)
    assert (not world.findings) == (repeats == 1 and not is_strict)
