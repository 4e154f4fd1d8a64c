"""Converting values of user-declared types to plain values and back."""

import enum
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any, NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import BaseModel

from quorate.core.errors import UsageError, WrongType
from quorate.core.values import codec, typed


class Colour(enum.Enum):
    RED = "red"
    BLUE = "blue"


class Place(NamedTuple):
    x: int
    y: float


@dataclass
class Order:
    id: int
    colour: Colour = Colour.RED
    places: list[Place] = field(default_factory=list)
    tags: set[str] = field(default_factory=set)
    pair: tuple[int, str] = (0, "")
    price: Decimal = Decimal(0)
    at: datetime | None = None
    parts: dict[str, Order] = field(default_factory=dict)
    more: Any = None


class Card(BaseModel):
    name: str
    number: int = 0


ORDERS = st.builds(
    Order,
    id=st.integers(-(1 << 70), 1 << 70),
    colour=st.sampled_from(Colour),
    places=st.lists(st.builds(Place, st.integers(), st.floats(allow_nan=False)), max_size=3),
    tags=st.sets(st.text(st.characters(codec="utf-8")), max_size=3),
    pair=st.tuples(st.integers(), st.text(st.characters(codec="utf-8"))),
    price=st.decimals(allow_nan=False, allow_infinity=False, places=2),
    at=st.none() | st.datetimes(timezones=st.just(UTC)),
    more=st.none() | st.lists(st.integers()),
)


def sent(value):
    return codec.decode_value(codec.encode_value(value))


@given(ORDERS)
def test_a_dataclass_comes_back(order):
    assert typed.read(sent(order), Order, "it") == order


@pytest.mark.parametrize(
    ("value", "wanted"),
    [
        (Colour.BLUE, Colour),
        ({1, 2}, set[int]),
        (frozenset("ab"), frozenset[str]),
        ((1, "a"), tuple[int, str]),
        (Place(1, 2.5), Place),
        (Card(name="x"), Card),
        ([Card(name="x", number=2)], list[Card]),
        ({"a": Order(1)}, dict[str, Order]),
        (timedelta(hours=1), timedelta),
        (Order(1, parts={"a": Order(2)}), Order),
        (None, Order | None),
    ],
)
def test_a_typed_value_round_trips(value, wanted):
    assert typed.read(sent(value), wanted, "it") == value
    assert typed.reader(wanted)(sent(value)) == value


def test_without_a_type_it_is_what_it_was_made_of():
    assert sent(Order(7, tags={"b", "a"}))["tags"] == ["a", "b"]
    assert sent([Colour.RED, Card(name="x")]) == ["red", {"name": "x", "number": 0}]


def test_a_type_mismatch_names_its_path():
    with pytest.raises(WrongType, match=r"key 'x' is not a valid Order: .*\$\.id"):
        typed.read({"id": "seven"}, Order, "key 'x'")
    with pytest.raises(WrongType, match=r"(?s)not a valid Card: .*number"):
        typed.read({"name": "x", "number": "many"}, Card, "it")


class Odd:
    pass


@pytest.mark.parametrize("wanted", [int, str, list[int], dict[str, Any], Any, None, Decimal | None])
def test_plain_types_have_no_reader(wanted):
    assert typed.reader(wanted) is None


@pytest.mark.parametrize("wanted", [Odd, list[Odd], Odd | None, 3])
def test_unknown_types_pass_plain_values_only(wanted):
    reader = typed.reader(wanted)
    assert reader({"a": [1]}) == {"a": [1]}
    reader.check({"a": [1]})
    with pytest.raises(ValueError, match="would come back as a dict"):
        reader.check([Order(1)])


def test_a_type_without_a_plain_form_is_refused():
    around = []
    around.append({"a": around})
    for value in (Odd(), [{1: Odd()}], around, Order(1, more=Odd())):
        with pytest.raises(UsageError):
            codec.encode_value(value)


@pytest.mark.parametrize("wanted", [list[Card], list[Card] | list[int]])
def test_a_mismatch_names_the_index_before_the_report_of_pydantic(wanted):
    cards = [{"name": "x"}, {"name": [], "number": "many"}]
    with pytest.raises(WrongType) as caught:
        typed.read(cards, wanted, "it")
    assert "`$[1]`" in str(caught.value).splitlines()[0]
