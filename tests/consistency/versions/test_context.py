"""A causal context is a set of dots: everything is compared with a plain set."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.consistency.versions.context import CausalContext, common, without
from quorate.core.values.codec import Malformed, dumps, loads
from tests.amounts import amount

INTERVALS = st.lists(
    st.tuples(st.integers(1, 3), st.integers(0, 12), st.integers(0, 5)), max_size=8
)


def build(intervals: list[tuple[int, int, int]]) -> tuple[CausalContext, set[tuple[int, int]]]:
    context, dots = CausalContext(), set[tuple[int, int]]()
    for actor, low, length in intervals:
        context.add_interval(actor, low, low + length)
        dots |= {(actor, seq) for seq in range(low + 1, low + length + 1)}
    return context, dots


def read(context: CausalContext) -> set[tuple[int, int]]:
    return {(a, s) for a in range(1, 4) for s in range(30) if context.contains(a, s)}


@settings(max_examples=amount(120, soak=300), deadline=None, derandomize=True)
@given(INTERVALS, INTERVALS, st.randoms(use_true_random=False))
def test_a_context_is_a_set_of_dots(
    first: list[tuple[int, int, int]], second: list[tuple[int, int, int]], rng: Any
) -> None:
    one, dots = build(first)
    two, others = build(second)
    assert read(one) == dots
    assert {a: one.high(a) for a in range(1, 4)} == {
        a: max([s for b, s in dots if a == b], default=0) for a in range(1, 4)
    }
    kept = one.copy()
    assert one.join(two) == bool(others - dots)
    assert read(one) == dots | others and read(kept) == dots
    shuffled = first + second
    rng.shuffle(shuffled)
    assert dumps(build(shuffled)[0].wire()) == dumps(one.wire())  # equal sets, equal bytes
    assert CausalContext.from_wire(loads(dumps(one.wire()))) == one


@settings(max_examples=amount(120, soak=300), deadline=None, derandomize=True)
@given(INTERVALS, INTERVALS)
def test_contexts_have_an_intersection_and_a_difference(
    first: list[tuple[int, int, int]], second: list[tuple[int, int, int]]
) -> None:
    (one, dots), (two, others) = build(first), build(second)
    both, alone = CausalContext(), CausalContext()
    for actor, spans in one.spans.items():
        theirs = two.spans.get(actor, ())
        both.spans[actor], alone.spans[actor] = common(spans, theirs), without(spans, theirs)
    assert read(both) == dots & others
    assert read(alone) == dots - others


def test_the_usual_context_is_small() -> None:
    context = CausalContext()
    context.add_interval(1 << 52, 0, 100_000)
    assert len(dumps(context.wire())) == 15
    context.add_interval(1 << 52, 100_000, 200_000)  # touching intervals are one
    assert context.spans == {1 << 52: (0, 200_000)}


@pytest.mark.parametrize(
    "wire",
    [
        None,
        {},
        [1],
        [1, 0],
        [1, -5],
        [1, True],
        [0, 5],
        [-1, 5],
        [2, 5, 1, 5],
        [1, 5, 1, 5],
        [2**53 + 1, 5],
        [1, []],
        [1, [1]],
        [1, [0, 5]],
        [1, [3, 0]],
        [1, [3, 1, 0, 1]],
        [1, [-3, 5]],
        [1, [1, 2**63]],
        [1, 2**63],
        [1, "5"],
        [1, [1.0, 2]],
        ["1", 5],
    ],
)
def test_a_malformed_context_is_refused(wire: Any) -> None:
    with pytest.raises(Malformed):
        CausalContext.from_wire(wire)
