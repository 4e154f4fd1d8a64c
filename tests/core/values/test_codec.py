"""The codec round-trips valid values, and refuses invalid input with a reason."""

import datetime as dt
from decimal import Decimal
from enum import IntEnum
from typing import Any
from uuid import UUID

import cbor2
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.core.errors import UsageError
from quorate.core.values import codec
from tests.amounts import amount

pytestmark = pytest.mark.slow

SCALARS = (
    st.none()
    | st.booleans()
    | st.integers(-(2**200), 2**200)
    | st.floats(allow_nan=False)
    | st.text(max_size=20)
    | st.binary(max_size=20)
    | st.decimals(allow_nan=False, allow_infinity=False)
    | st.uuids()
    | st.dates()
    | st.datetimes(timezones=st.just(dt.UTC))
)
VALUES = st.recursive(
    SCALARS,
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=5), inner),
    max_leaves=12,
)


class Colour(IntEnum):
    RED = 1


@given(VALUES)
@settings(max_examples=amount(120, soak=300), deadline=None)
def test_a_value_comes_back_as_it_went(value: object) -> None:
    data = codec.encode_value(value)
    assert codec.decode_value(data) == value
    assert codec.encode_value(value) == data


def test_a_large_item_is_read_without_the_wrap_and_as_strictly() -> None:
    message = {"body": b"x" * (codec.WRAP_BYTES_MAX + 1), "n": [1, 2]}
    data = codec.dumps(message)
    assert codec.loads(data) == codec.loads(memoryview(data)) == message
    for bad in (data + b"\0", data[:-1]):
        with pytest.raises(codec.Malformed):
            codec.loads(bad)


@pytest.mark.parametrize(
    ("data", "why"),
    [
        (b"", "premature end"),
        (b"\x81", "not valid|left over"),
        (b"\x00\x00", "left over"),
        (b"\x19\x01", "left over|premature|not valid"),
        (b"\xa2\x01\x01\x01\x02", "[Dd]uplicate"),
        (b"\xa2\x61a\x01\x61a\x02", "[Dd]uplicate"),
        (b"\x81" * 33 + b"\x00", "depth"),
        (b"\xc6" * 5000 + b"\x00", "depth"),
        (b"\xc2\x59\x02\x01" + b"\xff" * 513, "4096 bits"),
        (b"\xc3\x59\x02\x01" + b"\xff" * 513, "4096 bits"),
        (b"\x9b" + b"\xff" * 8, "premature end"),
        (b"\x5b\x7f" + b"\xff" * 7, "premature end"),
        (b"\xbb\x00\x00\x00\x00\x7f\xff\xff\xff", "premature end|left over"),
        (b"\x9f\xff", "indefinite"),
        (b"\x5f\x41a\xff", "indefinite"),
        (b"\xff", "break"),
        (b"\x1c", "subtype"),
        (b"\x61\xff", "text"),
        (b"\xd8\x23\x61(", "tag"),
        (b"\xd8\x1c\x80", "tag"),
        (b"\xd9\x01\x02\x81\x01", "tag"),
        (b"\xc5\x82\x1a\x7f\xff\xff\xff\x01", "tag"),
    ],
)
def test_bytes_that_must_not_come_in(data: bytes, why: str) -> None:
    with pytest.raises(codec.Malformed, match=why):
        codec.loads(data)


def test_every_tag_gives_a_plain_value_or_is_refused() -> None:
    plain = (type(None), bool, int, float, str, bytes, list, dict, dt.date, Decimal, UUID)
    inners = (b"\x00", b"\x40", b"\x60", b"\x80", b"\xa0", b"\x50" + b"a" * 16)
    accepted: set[int] = set()
    for tag in [*range(1100), 43000, 55799, 65535, 2**32, 2**63]:
        head = cbor2.dumps(cbor2.CBORTag(tag, 0))[:-1]
        for inner in inners:
            try:
                assert isinstance(codec.loads(head + inner), plain)
                accepted.add(tag)
            except codec.Malformed:
                pass
    assert accepted <= {0, 1, 2, 3, 4, 37, 100, 1004}


def _deep(levels: int) -> list[Any]:
    value: list[Any] = []
    for _ in range(levels):
        value = [value]
    return value


def _cyclic() -> list[Any]:
    value: list[Any] = []
    value.append(value)
    return value


def _wide(levels: int) -> list[Any]:
    value: list[Any] = []
    for _ in range(levels):
        value = [value, value, value, value]
    return value


@pytest.mark.parametrize(
    ("value", "why"),
    [
        ({1, object()}, "object"),
        (object(), "object"),
        ({"a": [1, {"b": memoryview(b"")}]}, r"value\['a'\]\[1\]\['b'\] is a .*memoryview"),
        (2**4097, "4096 bits"),
        ("\ud800", "Unicode"),
        (Decimal("nan"), "finite"),
        (_cyclic(), "contains itself"),
        (_deep(40), "nested deeper"),
        (_wide(20), "items"),
    ],
)
def test_a_value_that_cannot_be_kept_is_refused_with_its_place(value: object, why: str) -> None:
    with pytest.raises(UsageError, match=why):
        codec.encode_value(value)


def test_a_value_deep_enough_to_end_the_process_is_only_an_error() -> None:
    """Encoding recurses in C, so without the prior check this is a segmentation fault."""
    value = _deep(50_000)
    with pytest.raises(UsageError, match="nested deeper"):
        codec.encode_value(value)
    while value:  # and taking it down by hand spares the garbage collector the recursion
        value = value.pop()


@given(st.binary(max_size=64))
@settings(max_examples=1000, deadline=None)
def test_no_bytes_do_more_than_be_refused(data: bytes) -> None:
    try:
        codec.loads(data)
    except codec.Malformed as error:
        assert str(error)


@pytest.mark.parametrize("kind", [bytes, bytearray, memoryview])
def test_a_short_value_is_read_or_refused_as_any_other(kind):
    def outcome(read, data):
        try:
            return repr(read(kind(data)))
        except codec.Malformed:
            return "refused"

    for head in range(0xC0):
        for size in (*range(27), 32, 64, 128, 256):
            for filler in (1, 24, 255):
                data = bytes([head, *[filler] * size])
                assert outcome(codec.decode_value, data) == outcome(codec.loads, data), data


ENCODED = st.sampled_from([None, 1, "text", b"\x48" * 9, [1, [2]], {"a": Decimal("-0")}]).map(
    codec.encode_value
)
PIECES = st.sampled_from(
    [b"", b"\x82", b"\x83\x01", b"\x49", b"\x01\x02", b"\x01\x02\x03", b"\xc2"]
)


@given(st.lists(ENCODED | PIECES | st.binary(max_size=3), max_size=6))
def test_values_that_are_read_together_do_not_affect_each_other(encoded):
    names = [str(at) for at in range(len(encoded))]
    alone = [codec.show_value(data, "key", name) for data, name in zip(encoded, names, strict=True)]
    assert repr(codec.show_values(encoded, "key", names)) == repr(alone)


@pytest.mark.parametrize("levels", [48, 49])
def test_values_that_are_read_together_keep_the_limit_on_depth(levels):
    data = b"\x81" * levels + b"\x01"
    assert repr(codec.show_values([data], "key", ["k"])) == repr(
        [codec.show_value(data, "key", "k")]
    )
