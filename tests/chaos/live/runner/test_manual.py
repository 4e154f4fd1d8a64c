"""Faults that a test injects by hand become the events that the report reads."""

import contextvars
from itertools import count, permutations

import pytest

from quorate.chaos.live.cluster.links import OPEN, Condition
from quorate.chaos.live.runner.manual import BY_NEMESIS, FaultLog
from quorate.chaos.report.fault_spans import spans

HOLE = Condition("black_hole")


def log_of(hosts="abc"):
    """Return a log whose clock advances with each event, and the list of its events."""
    events, clock = [], count()
    return FaultLog(tuple(hosts), events.append, lambda: float(next(clock))), events


def across(*groups):
    return {(a, b): HOLE for one, other in permutations(groups, 2) for a in one for b in other}


@pytest.mark.parametrize(
    ("hosts", "changes", "label", "harm"),
    [
        ("abc", across("b", "ac"), "isolate b", "cut"),
        ("abcde", across("ab", "cde"), "partition a,b / c,d,e", "cut"),
        ("abc", across("a", "b", "c"), "partition a / b / c", "cut"),
        ("abc", across("a", "b"), "cut between a and b", "cut"),
        ("abc", {("a", "b"): Condition("stalled")}, "cut from a to b", "cut"),
        ("abc", {("client", "b"): HOLE}, "cut from client to b", "cut"),
        ("abc", {("a", "b"): Condition("slow", 80)}, "add 80 ms from a to b", "impaired"),
    ],
)
def test_a_link_fault_is_described(hosts, changes, label, harm):
    log, events = log_of(hosts)
    log.links_changed(changes)
    log.links_changed(dict.fromkeys(changes, OPEN))
    [fault] = spans(events)
    assert (fault.label, fault.harm, fault.begin, fault.end) == (label, harm, 0.0, 1.0)
    assert set(fault.pairs) == set(changes)


def test_a_partly_healed_fault_continues_on_its_other_links():
    log, events = log_of()
    log.links_changed(across("b", "ac"))
    log.links_changed(dict.fromkeys(across("b", "a"), OPEN))
    assert [(one.label, one.end) for one in spans(events)] == [
        ("isolate b", 1.0),
        ("cut between b and c", None),
    ]


def test_overlapping_host_faults_end_with_their_own_host():
    log, events = log_of()
    for step in ("kill a", "kill b", "resume a", "start b", "pause c", "pause c", "kill c"):
        log.host_changed(*reversed(step.split()))
    assert [(one.label, one.end) for one in spans(events)] == [
        ("kill a", None),
        ("kill b", 2.0),
        ("pause c", 4.0),
        ("kill c", None),
    ]


def test_the_nemesis_ends_the_faults_of_the_test_but_records_its_own():
    log, events = log_of()
    log.host_changed("a", "kill")

    def nemesis():
        BY_NEMESIS.set(True)
        log.links_changed(across("b", "ac"))
        log.host_changed("b", "kill")
        log.host_changed("a", "start")

    contextvars.copy_context().run(nemesis)
    assert [(one.label, one.end) for one in spans(events)] == [("kill a", 1.0)]
