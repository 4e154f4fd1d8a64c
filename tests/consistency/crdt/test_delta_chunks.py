"""One portion of a large CRDT takes a bounded amount of work. Work is counted, not timed."""

import pytest

from quorate.consistency.crdt import delta_chunks
from quorate.consistency.crdt.base import BY_KIND
from quorate.consistency.crdt.dot_store import DotStore
from quorate.consistency.merkle.initiator import ExchangeConfig

ACTOR, ELEMENTS, VISITS_MAX = 7, 10_000, 5_000
OPERATIONS = {
    "sequence": lambda number: ("append", [number]),
    "or_set": lambda number: ("add", [number]),
    "or_map": lambda number: ("update", [f"k{number % 3}", "sequence", "append", [number]]),
}


def filled(kind, count):
    crdt = BY_KIND[kind]()
    for number in range(1, count + 1):
        crdt.operate(*OPERATIONS[kind](number), ACTOR, 2 * number, number)
    return crdt


def most_visits(monkeypatch, kind, known):
    """Copy a CRDT to a replica that has `known` of its elements, and return the largest number of
    elements that one portion examined."""
    source, target = filled(kind, ELEMENTS), filled(kind, known)
    seen, after, visits = target.context.copy(), delta_chunks.START, []

    def version_of(_leaf, _payload):
        visits[-1] += 1

    monkeypatch.setattr(DotStore, "version_of", version_of)
    while after is not None:
        visits.append(0)
        part, after = delta_chunks.portion(
            source, ExchangeConfig().part_bytes, after=after, seen=seen
        )
        target.merge(part)
    assert target.wire() == source.wire()
    return max(visits)


@pytest.mark.parametrize("kind", OPERATIONS)
def test_a_portion_for_an_empty_replica_has_a_bounded_number_of_elements(monkeypatch, kind):
    assert 0 < most_visits(monkeypatch, kind, known=0) <= VISITS_MAX


@pytest.mark.parametrize("kind", ["sequence", "or_set"])
def test_elements_that_the_receiver_has_are_not_examined(monkeypatch, kind):
    assert 0 < most_visits(monkeypatch, kind, known=ELEMENTS - 10) <= 20


def test_injected_bug_portions_bounded_by_bytes_only(monkeypatch):
    monkeypatch.setattr(delta_chunks, "DOTS_MAX", 10**9)
    assert most_visits(monkeypatch, "sequence", known=0) > VISITS_MAX


def test_injected_bug_known_elements_are_examined(monkeypatch):
    alive = delta_chunks._alive
    monkeypatch.setattr(delta_chunks, "_alive", lambda *args, skip=(): alive(*args))
    assert most_visits(monkeypatch, "sequence", known=ELEMENTS - 10) > VISITS_MAX


def test_a_counter_that_was_removed_and_incremented_stays_visible_during_a_transfer():
    source, target = BY_KIND["or_map"](), BY_KIND["or_map"]()
    target.merge(source.operate("update", ["k", "pn_counter", "increment", [4]], ACTOR, 1, 1))
    source.operate("remove", ["k"], ACTOR + 1, 1, 2)
    source.operate("update", ["k", "pn_counter", "increment", [1]], ACTOR + 1, 2, 3)
    seen, after = target.context.copy(), delta_chunks.START
    while after is not None:
        part, after = delta_chunks.portion(source, 1, after=after, seen=seen)
        target.merge(part)
        assert "k" in target.value()
    assert target.value() == {"k": 1}


def test_a_counter_that_both_replicas_removed_stays_absent_during_a_transfer():
    source, target = BY_KIND["or_map"](), BY_KIND["or_map"]()
    target.merge(source.operate("update", ["k", "pn_counter", "increment", [4]], ACTOR, 1, 1))
    target.operate("remove", ["k"], ACTOR + 1, 1, 2)
    source.operate("update", ["k", "pn_counter", "increment", [100]], ACTOR, 2, 2)
    source.operate("remove", ["k"], ACTOR, 3, 3)
    seen, after = target.context.copy(), delta_chunks.START
    while after is not None:
        part, after = delta_chunks.portion(source, 1, after=after, seen=seen)
        target.merge(part)
        assert target.value() == {}
