"""The codec accepts only values that round-trip, and refuses the others with a reason."""

import datetime as dt
from collections import Counter, OrderedDict, defaultdict
from decimal import Decimal
from enum import IntEnum, IntFlag, StrEnum
from functools import cached_property
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import cbor2
import pydantic
import pytest
from hypothesis import given, settings

from quorate.core.errors import Unreadable, UsageError
from quorate.core.values import codec, marks
from quorate.core.values.typed.serialize import with_lists
from quorate.core.values.value_checks import VALUE_DEPTH_MAX, check_size
from tests.amounts import amount
from tests.core.values.any_value import VALUES, comparable, nested

pytestmark = pytest.mark.slow

NOON = dt.datetime(2026, 1, 1, 12, tzinfo=dt.UTC)
HALF_A_MINUTE = dt.timezone(dt.timedelta(seconds=30))


class Text(str):
    """A subclass of `str`."""

    __slots__ = ()


class Blind(str):
    """Never equal to another one, until it was kept."""

    __slots__ = ()
    __hash__ = str.__hash__

    def __eq__(self, other: object) -> bool:
        return self is other


class Stamp(dt.datetime):
    """As other packages have."""


class Colour(IntEnum):
    RED = 1


class Mode(IntFlag):
    ON = 1


class Name(StrEnum):
    ANN = "ann"


@given(VALUES)
@settings(max_examples=amount(250, soak=600), deadline=None, derandomize=True)
def test_an_accepted_value_round_trips(value: object) -> None:
    try:
        data = codec.encode_value(value)
    except UsageError as refused:
        assert "levels" in str(refused)
        return
    found = codec.decode_value(data)
    assert comparable(found) == comparable(value)
    assert comparable(codec.decode_value(codec.encode_value(found))) == comparable(value)


@given(VALUES)
@settings(max_examples=300, deadline=None, derandomize=True)
def test_a_host_of_the_released_version_reads_what_is_taken(value: object) -> None:
    """It knows fewer levels and nothing of tuples or of minus zero, which it reads as zero."""
    try:
        data = codec.encode_value(value)
    except UsageError:
        return
    found = codec.loads(data, depth_max=VALUE_DEPTH_MAX)
    assert comparable(found) == comparable(with_lists(value)) or "Decimal('-0" in repr(value)


@pytest.mark.parametrize(
    ("leaf", "levels"),
    [
        ("text", 0),
        (2**64 - 1, 0),
        (-(2**64), 0),
        (2**64, 1),
        (NOON, 1),
        (dt.date(2026, 1, 1), 1),
        (UUID(int=1), 1),
        (Decimal("1.5"), 2),
        (Decimal(2**64), 3),
        ({NOON: 1}, 2),
    ],
    ids=repr,
)
def test_the_levels_of_what_is_written_as_a_tag_count(leaf: Any, levels: int) -> None:
    deepest = nested(leaf, VALUE_DEPTH_MAX - levels)
    assert codec.decode_value(codec.encode_value(deepest)) == deepest
    with pytest.raises(UsageError, match=r"levels"):
        codec.encode_value([deepest])


@pytest.mark.parametrize(
    ("value", "why"),
    [
        (Decimal("1" * 1234), r"value is a Decimal of 1234 digits"),
        ({"at": [object()]}, r"value\['at'\]\[0\] is a builtins.object"),
        (NOON.replace(tzinfo=dt.timezone(dt.timedelta(microseconds=5))), "whole seconds"),
        ({"name": "\ud800"}, r"value\['name'\] is a string that is not valid Unicode"),
        ({"\ud800": 1}, "Unicode"),
        (Stamp(2026, 1, 1, tzinfo=dt.UTC), "Stamp, which is not supported"),
        ({Blind("a"): 1, Blind("a"): 2}, "not be decoded again"),
        (Unreadable("an old one"), "Unreadable, which is not supported"),
    ],
    ids=lambda value: repr(value).partition(" at 0x")[0][:40],
)
def test_a_value_that_cannot_round_trip_is_refused_with_its_path(value: object, why: str) -> None:
    with pytest.raises(UsageError, match=why):
        codec.encode_value(value)


@pytest.mark.parametrize(
    ("value", "plain"),
    [
        ((1, (2,)),) * 2,
        (bytearray(b"x"), b"x"),
        (Mode.ON, 1),
        ([Name.ANN], ["ann"]),
        ({Colour.RED: 1}, {1: 1}),
        (frozenset((1,)), [1]),
        (Text("x"), "x"),
        ({Text("x"): Text("y")}, {"x": "y"}),
        (OrderedDict(a=1), {"a": 1}),
        (defaultdict(int, a=1), {"a": 1}),
        (Counter("aab"), {"a": 2, "b": 1}),
        ({1: "a", 1.5: "b", "1": "c", b"1": "d", None: "e"},) * 2,
        ({(1, (2,)): 1},) * 2,
    ],
    ids=repr,
)
def test_a_converted_value_comes_back_as_its_base_type(value: Any, plain: Any) -> None:
    assert comparable(codec.decode_value(codec.encode_value(value))) == comparable(plain)


def test_the_same_moment_comes_back_with_its_offset_in_place_of_the_zone() -> None:
    here = dt.datetime(2026, 7, 1, 12, tzinfo=ZoneInfo("Europe/Berlin"))
    found = codec.decode_value(codec.encode_value(here))
    assert found == here
    assert found.utcoffset() == dt.timedelta(hours=2)


@pytest.mark.parametrize(
    "value",
    [
        nested(NOON, 32),
        nested(Decimal(2**70), 32),
        Decimal("1" * 1300),
        [NOON.replace(tzinfo=HALF_A_MINUTE)],
    ],
    ids=lambda value: repr(value).partition(" at 0x")[0][:40],
)
def test_values_that_the_first_release_wrote_but_could_not_read_are_read(value: object) -> None:
    data = cbor2.dumps(value)  # as it did, after a look that let it through
    with pytest.raises(codec.Malformed):
        codec.loads(data)
    assert comparable(codec.decode_value(data)) == comparable(value)


def test_an_unreadable_value_is_described_and_hides_no_others() -> None:
    bad = codec.show_value(b"\xff", "key 'a'")
    with pytest.raises(Unreadable, match="key 'a' cannot be read"):
        codec.read_value(b"\xff", "key 'a'")
    there = codec.decode_value(codec.recode([1, bad, 2]))
    assert there[::2] == [1, 2]
    assert (str(there[1]), there[1].data) == (str(bad), b"\xff")


LATER = b"\xd9\xea\x60\x01"
"""A tag that nobody knows yet."""


@pytest.mark.parametrize(
    "bad", [LATER, b"\x82\x01" + LATER, b"\xa1\x61a" + LATER, b"\xa2\x01\x01\x01\x02"]
)
@pytest.mark.parametrize("mark", [bytes, marks.with_enum_mark])
def test_of_a_record_only_the_part_is_lost_that_cannot_be_read(bad: bytes, mark) -> None:
    parts = [7, "text", -300, b"x" * 300, 1.5, [1, {"a": 2}], {"k": [None]}, NOON, 1 << 70]
    for place in range(len(parts) + 1):
        data = [codec.encode_value(part) for part in parts]
        data.insert(place, bad)
        found = codec.show_parts(mark(codec.list_of(data)), "a part")
        lost = found.pop(place)
        assert found == parts
        assert isinstance(lost, Unreadable)
        assert lost.data == bad
    assert isinstance(codec.show_parts(bad[:1], "all of it"), Unreadable)
    assert isinstance(codec.show_parts(b"", "all of it"), Unreadable)


def test_a_cached_property_of_a_model_does_not_count_towards_its_size():
    class Node(pydantic.BaseModel):
        name: str

        @cached_property
        def root(self):
            return self

    check_size(Node(name="a").root)


@settings(max_examples=amount(100, soak=2000))
@pytest.mark.parametrize("is_canonical", [False, True])
@given(value=VALUES)
def test_recode_gives_the_bytes_of_the_custom_encoders_alone(value, is_canonical):
    custom = {
        kind: write for kind, write in codec._WITH_CARE.items() if kind.__module__ != "builtins"
    }
    expected = cbor2.dumps(value, encoders=custom, canonical=is_canonical)
    assert codec.recode(value, is_canonical=is_canonical) == expected
