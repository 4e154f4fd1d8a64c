"""The fast path for joining a common delta equals decoding and merging, or is not taken."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.consistency import crdt
from quorate.core.errors import UsageError
from quorate.core.values import codec

STEPS = st.lists(
    st.tuples(
        st.sampled_from(("a", "b")),
        st.sampled_from(("increment", "increment", "increment", "reset")),
        st.integers(1, 9),
        st.booleans(),
    ),
    max_size=30,
)


@pytest.mark.parametrize("kind", ["g_counter", "pn_counter"])
@given(steps=STEPS)
def test_the_fast_path_equals_the_full_merge(
    kind: str, steps: list[tuple[str, str, int, bool]]
) -> None:
    copies = {"a": crdt.new(kind), "b": crdt.new(kind)}
    quick, slow = crdt.new(kind), crdt.new(kind)
    seq = 0
    for host, op, amount, arrives in steps:
        seq += amount
        args = [] if op == "reset" else [amount]
        delta = copies[host].operate(op, args, 1 + (host == "b"), seq, seq)
        copies["a" if host == "b" else "b"].merge(delta)
        wire = codec.loads(codec.dumps(delta.brief() if amount % 2 else delta.wire()))
        assert codec.dumps(crdt.decode(wire).wire()) == codec.dumps(delta.wire())
        if not arrives:
            continue
        before = codec.dumps(slow.wire())
        slow.merge(crdt.decode(wire))
        done = quick.merge_wire(wire, {})
        if done is None:
            quick.merge(crdt.decode(wire))
        else:
            assert done == (codec.dumps(slow.wire()) != before)
        assert codec.dumps(quick.wire()) == codec.dumps(slow.wire())
        assert quick.value() == slow.value()


@pytest.mark.parametrize(
    "wire",
    [
        None,
        [],
        [2, [7, 3], [[0, 0, 0]]],
        [2, [7, "3"], [[0, 0, 0, 5]]],
        [2, [[7], 3], [[0, 0, 0, 5]]],
        [2, [7, 3], [[1, 0, 0, 5]]],
        [2, [7, 3], [[0, -1, 0, 5]]],
        [2, [7, 3], [[0, 0, -1, 5]]],
        [2, [7, 1 << 70], [[0, 0, 0, 5]]],
        [2, [7, 3], [[0, 0, 0, 1 << 5000]]],
        [1, [7, 3], [[0, 0, 0, 5]]],
        [2, 7, 0, 3, 0, 0],
        [2, 7, 0, 3, -1, 0, 5],
        [2, 7, 0, "3", 0, 0, 5],
        [1, 7, 0, 3, 0, 0, 5],
        [2, 0, 0, 3, 0, 0, 5],
        [2, 1 << 54, 0, 3, 0, 0, 5],
        [2, 8, -1, 3, 0, 0, 5],
        [2, 8, 0, 0, 0, 0, 5],
        [2, 8, 0, 3, 2, 1, 5],
        [2.0, 8, 0, 3, 0, 0, 5],
    ],
)
def test_an_unusual_delta_takes_the_full_merge(wire: Any) -> None:
    counter = crdt.new("pn_counter")
    counter.operate("increment", [1], 7, 1, 1)
    before = codec.dumps(counter.wire())
    assert counter.merge_wire(wire, {}) is None
    assert codec.dumps(counter.wire()) == before


def test_a_possibly_collected_first_entry_takes_the_full_merge() -> None:
    wire = [2, 7, 4, 1, 0, 0, 5]
    assert crdt.new("pn_counter").merge_wire(wire, {7: 5}) is None
    assert crdt.new("pn_counter").merge_wire(wire) is None
    assert crdt.new("pn_counter").merge_wire(wire, {7: 4})


@pytest.mark.parametrize("kind", ["g_counter", "pn_counter"])
@given(
    steps=st.lists(
        st.tuples(
            st.integers(1, 3),
            st.sampled_from(("increment", "increment", "decrement", "reset", "add")),
            st.sampled_from(([], [0], [1], [7], [1 << 40], [-1], [True], [1, 1])),
            st.integers(1, 3),
        ),
        max_size=30,
    )
)
def test_an_operation_without_a_delta_object_is_the_same(kind: str, steps: list[Any]) -> None:
    quick, slow, seq = crdt.new(kind), crdt.new(kind), 0
    for actor, op, args, gap in steps:
        seq += gap
        brief = quick.operate_briefly(op, args, actor, seq)
        try:
            delta = slow.operate(op, args, actor, seq, seq)
        except UsageError:
            assert brief is None
            continue
        assert (brief or quick.operate(op, args, actor, seq, seq).brief()) == delta.brief()
        assert quick.wire() == slow.wire()
