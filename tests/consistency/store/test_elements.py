"""A membership test on a set looks up only that element."""

from decimal import Decimal
from typing import Any

import pytest

from quorate.bench.guard.count import WorkCounter
from quorate.consistency.crdt.sets import OrSet
from quorate.consistency.crdt.values import alike
from quorate.consistency.replica.states import CrdtState
from quorate.consistency.store.visible_state import view_of
from quorate.core.values import codec
from tests.consistency.store.conftest import StoreCluster


@pytest.mark.runner(fixture="harness")
async def test_an_added_element_is_found_by_any_equal_value(harness: StoreCluster) -> None:
    store = harness.hosts[0].store(harness.name(), consistency="eventual")
    for kind in ("g_set", "two_phase_set", "or_set"):
        some: Any = getattr(store, kind)(kind)
        assert not await some.contains("tea")
        for element in ("tea", 1, 2.0, Decimal(3), [4, "x"], None, {"b": 1, "a": 2}):
            await some.add(element)
        for present in ("tea", 1, 1.0, True, 2, 3, (4, "x"), [4, "x"], None, {"a": 2, "b": 1}):
            assert await some.contains(present), (kind, present)
        for absent in ("te", 0, False, 4, "", [4], float("nan"), object()):
            assert not await some.contains(absent), (kind, absent)
        if kind != "g_set":
            await some.remove("tea")
            assert not await some.contains("tea") and await some.contains(1)
    tags = store.or_map("m").set("tags")
    await tags.add("new")
    assert await tags.contains("new") and not await tags.contains("old")


def steps_to_ask(elements: int) -> int:
    crdt = OrSet()
    for number in range(elements):
        crdt.operate("add", [number], 1, number + 1, 0)
    state = CrdtState(crdt, 1)
    with WorkCounter() as steps:
        view = view_of(state, among=alike(7))
    assert view.value == codec.encode_value([7])
    return steps.steps


def test_asking_costs_the_same_for_ten_elements_or_a_thousand() -> None:
    steps_to_ask(10)  # the first one imports
    assert steps_to_ask(1000) < 1.5 * steps_to_ask(10)
