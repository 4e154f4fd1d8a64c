"""A turn copies only the fields of a map that it changes, with the same result as a whole copy."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.consistency import crdt
from quorate.consistency.replica.states import CrdtState
from quorate.hosts.agents.state.buffer import Dots, Draft

OPERATIONS = [
    ("update", ["count", "pn_counter", "increment", [2]]),
    ("update", ["other", "pn_counter", "decrement", [1]]),
    ("update", ["count", "pn_counter", "reset", []]),
    ("update", ["tags", "or_set", "add", ["x"]]),
    ("update", ["tags", "or_set", "remove", ["x"]]),
    ("update", ["inner", "or_map", "update", ["n", "pn_counter", "increment", [1]]]),
    ("update", ["inner", "or_map", "clear", []]),
    *(("remove", [field]) for field in ("count", "tags", "inner")),
    ("clear", []),
]
operations = st.lists(st.sampled_from(OPERATIONS), min_size=1, max_size=12)


def stored_after(history):
    state = CrdtState(crdt.new("or_map"), 1)
    for number, (op, args) in enumerate(history, 1):
        state.crdt.operate(op, args, 1 + number % 2, 10 * number, 1)
    return state


@given(operations, operations)
def test_field_copies_give_the_same_delta_and_value(history, turn):
    state = stored_after(history)
    before = state.crdt.wire()
    by_field, whole = (Draft("or_map", Dots(1, 1000, lambda: 2)) for _ in range(2))
    whole.copy = crdt.decode(state.crdt.wire())
    for op, args in turn:
        by_field.add(op, args, state)
        whole.add(op, args, state)
    assert by_field.delta.wire() == whole.delta.wire()
    assert by_field.draw(state).value() == whole.copy.value()
    assert state.crdt.wire() == before


@pytest.mark.parametrize("operation", OPERATIONS[:-1])
def test_other_fields_are_not_read(operation):
    state = stored_after(OPERATIONS[:4])
    state.crdt.children["unreadable"] = None
    Draft("or_map", Dots(1, 1000, lambda: 2)).add(*operation, state)


def test_a_draft_of_a_counter_with_many_entries_ignores_changes_in_place():
    state = CrdtState(crdt.new("pn_counter"), 1)
    for seq in range(1, 41):  # a host that has dropped its copy opens a new entry
        state.crdt.merge(crdt.new("pn_counter").operate("increment", [1], 1, seq, 1))
    copy = Draft("pn_counter", Dots(9, 0, lambda: 1)).draw(state)
    state.crdt.operate("increment", [5], 1, 41, 1)
    assert (copy.value(), state.crdt.value()) == (40, 45)
