"""A typed update never moves a field that its type lacks to another item of a list."""

import sys
from copy import deepcopy
from dataclasses import dataclass, replace
from itertools import permutations, product
from typing import TypedDict

import pydantic
import pytest

from quorate import UsageError
from quorate.core.coordination.read_modify_write import modified
from quorate.core.values import codec


@dataclass
class Line:
    sku: str
    n: int = 0
    currency: str = "EUR"


class Model(pydantic.BaseModel):
    sku: str
    n: int = 0


@dataclass
class Numbered:
    n: int
    id: int


@dataclass
class Ordered:
    product_id: int
    n: int


@dataclass
class Count:
    n: int


class Row(TypedDict):
    sku: str
    n: int


class Nested(TypedDict):
    id: int
    a: Count


def update(stored, kind, fn):
    return codec.decode_value(modified(fn, None, kind, "k", codec.encode_value(stored)))


def more(item):
    if isinstance(item, Model):
        return item.model_copy(update={"n": item.n + 1})
    return item | {"n": item["n"] + 1} if isinstance(item, dict) else replace(item, n=item.n + 1)


def lines(key="sku", names=("tea", "gold"), counts=(1, 1)):
    return [{key: name, "n": n, "of": name} for name, n in zip(names, counts, strict=True)]


@pytest.mark.parametrize(
    ("kind", "key", "names"),
    [
        (Line, "sku", ("tea", "gold", "ink")),
        (Line, "sku", "abc"),
        (Model, "sku", ("tea", "gold", "ink")),
        (Row, "sku", ("tea", "gold", "ink")),
        (Numbered, "id", (0, 1, 2)),
        (Ordered, "product_id", (1, 2, 3)),
    ],
)
def test_rebuilt_items_keep_their_own_fields_in_any_order(kind, key, names):
    orders = [*permutations(range(3)), *permutations(range(3), 2)]
    for counts, order in product([(1, 1, 1), (1, 2, 3)], orders):
        stored = lines(key, names, counts)
        result = update(stored, list[kind], lambda old, order=order: [more(old[i]) for i in order])
        assert [(item[key], item["of"]) for item in result] == [(names[i],) * 2 for i in order]


def test_an_item_that_becomes_equal_to_another_keeps_its_own_fields():
    stored = [{"sku": "tea", "n": n, "of": n} for n in (1, 2)]
    result = update(stored, list[Line], lambda old: [more(old[0])])
    assert result == [{"sku": "tea", "n": 2, "currency": "EUR", "of": 1}]


def test_nested_lists_and_unchanged_copies_keep_their_fields():
    stored = [[line] for line in lines()]
    result = update(stored, list[list[Model]], lambda old: [[more(a)] for (a,) in old[::-1]])
    assert result == [[line] for line in lines(counts=(2, 2))][::-1]
    stored = [{"n": n, "of": n} for n in (1, 2)]
    assert update(stored, list[Count], lambda old: deepcopy(old)[::-1]) == stored[::-1]


UNCLEAR = {
    "new item": (lines(), Line, lambda old: [Line("z"), old[1]]),
    "equal quantity": (lines(counts=(1, 2)), Line, lambda old: [Line("zinc", 1), old[1]]),
    "equal text": ([{"sku": "tea", "currency": "EUR", "of": 1}], Line, lambda _: [Line("zinc")]),
    "other id": ([{"id": 1, "a": {"n": 1, "of": 1}}], Nested, lambda _: [{"id": 2, "a": Count(1)}]),
    "beside a copy": (lines(), Line, lambda old: [more(old[1]), Line("z")]),
    "two heirs": (lines(), Line, lambda old: [more(old[0]), more(more(old[0]))]),
    "only numbers": ([{"n": 1}, {"n": 2, "of": 2}], Count, lambda old: [*map(more, old)]),
    "one of two equals": ([{"n": 1, "of": 1}, {"n": 1, "of": 2}], Count, lambda _: [Count(1)]),
}


@pytest.mark.parametrize("case", UNCLEAR)
def test_an_item_of_unknown_origin_is_refused(case):
    stored, kind, fn = UNCLEAR[case]
    with pytest.raises(UsageError, match="nothing was stored"):
        update(stored, list[kind], fn)


def test_the_injected_bug_of_equal_values_as_evidence_moves_a_field(monkeypatch):
    monkeypatch.setattr(
        sys.modules["quorate.core.values.typed.unread_fields"], "_is_own", lambda *_: True
    )
    stored, kind, fn = UNCLEAR["equal quantity"]
    assert update(stored, list[kind], fn)[0]["of"] == "tea"


def test_a_new_item_is_accepted_if_no_field_is_at_stake():
    stored, new = [{"sku": "tea", "n": 1}, lines()[1]], {"sku": "z", "n": 0}
    assert update(stored, list[Model], lambda old: [Model(sku="z"), old[1]]) == [new, stored[1]]
    assert update(lines(), list[Model], lambda old: [Model(sku="z"), *map(more, old)])[0] == new


def test_a_long_list_is_paired():
    names = [f"sku{at}" for at in range(3000)]
    stored = lines(names=names, counts=[1] * len(names))
    result = update(stored, list[Line], lambda old: [*map(more, reversed(old))])
    assert [item["of"] for item in result] == names[::-1]
