"""Marks keep tuples and reveal enum members, and change nothing for a reader that ignores them."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import date
from decimal import Decimal
from enum import Enum, Flag, IntEnum, StrEnum, auto
from typing import Any, NamedTuple

import cbor2  # tidy-ok: a decoder that knows no marks
import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate import UsageError, WrongType
from quorate.core.values import codec, marks, typed
from quorate.core.values.stored_values import read_as
from tests.core.values.any_value import INNER, comparable


class Status(Enum):
    PAID = "paid"
    LONG = "x" * 300
    COUNT = 70_000
    HUGE = 1 << 70
    DAY = date(2026, 1, 2)
    PRICE = Decimal("1.50")
    PAIR = (1.5, 2)


class Switch(Enum):
    ON = True
    HALF = 0.1
    UNKNOWN = None


class Access(Flag):
    READ = auto()
    WRITE = auto()


class Level(IntEnum):
    LOW = 1


class Colour(StrEnum):
    RED = "red"


class Seat(NamedTuple):
    row: int
    number: int


@dataclass(frozen=True)
class Booking:
    seats: Sequence[Any]
    place: tuple[int, int]
    status: Status = Status.PAID


def read(value, kind=None):
    data = codec.encode_value(value, marks_enums=True)
    return read_as(codec.decode_with_bytes(data), kind, "the value")


def with_lists(value):
    if isinstance(value, dict):
        return {key: with_lists(part) for key, part in value.items()}
    return list(map(with_lists, value)) if isinstance(value, list | tuple) else value


LOOKALIKES = [marks.TUPLE + b"\0\0\1\1", 1728.0, [0x9B, 0, 0, 0, 0, 0, 0, 0, 0], "x" * 0x9B]


@given(INNER, st.sampled_from([None, *LOOKALIKES]))
def test_a_tuple_comes_back_and_is_a_list_without_its_mark(value, lookalike):
    value = [lookalike, 0, 0, value]
    data, unmarked = codec.encode_value(value), codec.encode_value(with_lists(value))
    assert comparable(codec.decode_value(data)) == comparable(value)
    assert comparable(codec.show_values([data, data], "", "ab")) == comparable([value, value])
    assert codec.without_details(data) == codec.without_details(unmarked)
    assert codec.canonical(data) == codec.canonical(unmarked)
    assert not marks.has_enum(data)


@pytest.mark.parametrize("length", [0, 23, 24, 256, 65_536])
def test_any_decoder_reads_a_tuple_as_a_list(length):
    value = tuple(range(length))
    data = codec.encode_value({"rows": [value] * 2})
    assert cbor2.loads(data) == {"rows": [list(value)] * 2}
    assert codec.decode_value(data) == {"rows": [value] * 2}


def test_trusting_every_match_is_caught(monkeypatch):
    """The injected bug: the count of the tags is not compared."""
    value = [(), b"\0" + marks.TUPLE + bytes(3) + bytes(9)]
    data = codec.encode_value(value)
    assert codec.decode_value(data) == value
    monkeypatch.setattr(marks, "tag_marks", lambda data, wanted: marks.tag_matches(data, wanted)[0])
    with pytest.raises(codec.Malformed):
        codec.decode_value(data)


@pytest.mark.parametrize(
    ("value", "kind"),
    [
        (Seat(3, 7), None),
        ([Seat(3, 7)] * 40, None),
        (frozendict(seats=((3, 7),)), None),
        (frozendict(a=Booking([], (1, 2))), frozendict[str, Booking]),
        (Booking(((3, 7), [1]), (1, 2)), Booking),
        ((Booking([(3, 7)], (1, 2)), (1,)), tuple[Booking, Any]),
        ((1, 2), tuple[int, ...] | list[int]),
        ([1, 2], tuple[int, ...] | list[int]),
        ({(3, 7)}, set[tuple[int, int]]),
        ([Level.LOW, Colour.RED], None),
    ],
)
def test_a_value_comes_back_equal(value, kind):
    assert read(value, kind) == value


@pytest.mark.parametrize(
    ("value", "kind"),
    [
        *((member, Status) for member in Status),
        (Access.READ | Access.WRITE, Access),
        ([Switch.ON, Switch.HALF], list[Switch]),
        ((0.5, None, Status.PAID), tuple[float, None, Status]),
        ({Status.PAID: 1}, dict[Status, int]),
        ({Status.PAID, Status.COUNT}, set[Status]),
        ([Status.PAID] * 70_000, list[Status]),
        ([Booking([], (1, 2)), Status.PAID], tuple[Booking, Status]),
    ],
)
def test_an_enum_member_comes_back_equal_or_the_read_raises(value, kind):
    back = read(value, kind)
    assert back == value or list(back) == value
    for vague in (None, list | dict | str | int | float):
        with pytest.raises(WrongType, match="type=Status"):
            read(value, vague)
    marked, unmarked = codec.encode_value(value, marks_enums=True), codec.encode_value(value)
    assert read(value, object) == codec.decode_value(unmarked)
    assert cbor2.loads(marked) == cbor2.loads(unmarked)
    assert codec.canonical(marked) == codec.canonical(unmarked)
    assert codec.without_details(marked) == codec.without_details(unmarked)


@pytest.mark.parametrize("value", [*Switch, (Switch.ON, 0.5)])
def test_a_member_without_a_place_for_the_mark_is_refused(value):
    with pytest.raises(UsageError, match="in a list or a dict"):
        read(value)


def test_an_object_without_its_type_is_a_plain_dict():
    assert read(Booking([], (1, 2))) == {"seats": [], "place": (1, 2), "status": "paid"}


class Patch(pydantic.BaseModel):
    name: str | None = None
    email: str | None = None


class Request(pydantic.BaseModel):
    patch: pydantic.Json[Patch]
    note: str = "none"


def test_a_model_in_a_json_field_keeps_its_unset_fields():
    request = Request(patch='{"name": "Anna"}')
    back = read(request, Request)
    assert back == request
    assert (back.model_fields_set, back.patch.model_fields_set) == ({"patch"}, {"name"})
    assert read(request)["note"] == "none"


def test_an_update_keeps_the_marks_beside_the_fields_that_it_restores():
    stored = codec.encode_value({"seats": [(3, 7)], "place": (1, 2), "gift": (4, 5)})
    booking, unread = typed.read_for_update(codec.decode_with_bytes(stored), Booking, "it")
    booking = replace(booking, place=(2, 2))
    data = codec.amended(codec.encode_value(booking), lambda plain: unread.restore(booking, plain))
    expected = {"seats": [(3, 7)], "place": (2, 2), "status": "paid", "gift": (4, 5)}
    assert codec.decode_value(data) == expected
