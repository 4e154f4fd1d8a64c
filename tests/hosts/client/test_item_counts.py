"""Untrusted bytes are refused by their number of items before those are built."""

import json
import tracemalloc
from datetime import UTC, datetime
from decimal import Decimal
from uuid import UUID

import pytest

from quorate.core.errors import LimitExceeded
from quorate.core.values import codec, item_counts
from quorate.core.values.conversion import Conversion
from quorate.core.values.item_counts import ITEMS_MAX, count_items
from quorate.core.values.value_checks import VALUE_ITEMS_MAX
from quorate.hosts.client import frames, values
from quorate.hosts.operations.json_values import check_lengths

pytestmark = pytest.mark.slow

MANY = ITEMS_MAX + 1
SIZES = (0, 1, 15, 16, 23, 24, 31, 32, 255, 256, 70_000)
SCALARS = [
    *(None, True, 1.5, *(sign << bits for sign in (1, -1) for bits in (0, 7, 15, 31, 62))),
    *(part * size for part in (b"\x90", "\n") for size in SIZES),
]


def items_of(value):
    parts = [*value, *value.values()] if type(value) is dict else value
    return 1 + (sum(map(items_of, parts)) if type(parts) is list else 0)


@pytest.mark.parametrize("size", [0, 15, 24, 256, 4094, 4095, 4096, 9000])
def test_the_count_is_exact(size):
    value = [[0] * size, SCALARS, {str(at): [] for at in range(size)}, *SCALARS]
    assert count_items(codec.dumps(value), "cbor", MANY) == items_of(value)
    assert count_items(values._encode(value), "msgpack", MANY) == items_of(value)


def test_no_item_of_a_valid_value_counts_more_than_twice():
    items = [Decimal("1e-300"), Decimal(1 << 99), 1 << 99, UUID(int=1), datetime.now(UTC), ()]
    data = codec.encode_value({str(at): item for at, item in enumerate(items)})
    assert count_items(data, "cbor", MANY) == 1 + 2 * len(items)
    assert 2 * VALUE_ITEMS_MAX < ITEMS_MAX


def cbor_lists(count):
    return b"\x9a" + count.to_bytes(4) + b"\x80" * count


def tagged(parts):
    return b"\xdc\0\1" + values._encode(parts)


MSGPACK_LISTS = b"\xdd" + MANY.to_bytes(4) + b"\x90" * MANY
BODIES = {
    "untagged": b"\xdd\0\0\0\1" + MSGPACK_LISTS,
    "tagged": b"\xdc\0\1" + MSGPACK_LISTS,
    "cbor": cbor_lists(MANY),
    "value": tagged(["value", cbor_lists(MANY)]),
    "values": tagged(["list", ["value", cbor_lists(1000)], ["value", cbor_lists(MANY - 900)]]),
}


def is_refused_cheaply(decode, *arguments):
    tracemalloc.start()
    try:
        decode(*arguments)
    except codec.Malformed:
        return tracemalloc.get_traced_memory()[1] < 20 << 20
    finally:
        tracemalloc.stop()
    return False


@pytest.mark.parametrize("form", BODIES)
def test_a_request_with_too_many_items_is_refused(form):
    assert is_refused_cheaply(values.unpack, BODIES[form], "group.read")


def test_a_value_with_too_many_items_is_refused():
    assert is_refused_cheaply(codec.decode_value, cbor_lists(MANY))


def test_a_value_with_too_many_items_is_not_walked_to_its_end(monkeypatch):
    visits, visit = [], Conversion._exact_form
    monkeypatch.setattr(Conversion, "_exact_form", lambda *a: visits.append(0) or visit(*a))
    with pytest.raises(LimitExceeded):
        codec.encode_value([[{}] * 1000] * 1001)
    assert len(visits) < 50_000


def test_a_count_that_stops_early_is_found(monkeypatch):
    monkeypatch.setattr(item_counts, "count_items", lambda *_: 0)
    zeros = BODIES["untagged"].replace(b"\x90", b"\0")
    assert not is_refused_cheaply(values.unpack, zeros, "group.read")


def test_a_large_request_within_the_limits_is_read():
    arguments = [{"rows": [1000] * (VALUE_ITEMS_MAX - 1)}, b"\x90" * MANY]
    assert values.unpack(values.pack(arguments, "a call"), "agents.ask") == arguments


def test_only_the_last_frame_of_a_message_can_be_large():
    small = frames.Request(frames.CALL, 1)
    large = frames.Request(frames.CALL, 2, body=bytes(frames.BATCH_BYTES + 1))
    assert frames.read_requests(frames.write([small, large])) == [small, large]
    with pytest.raises(codec.Malformed):
        frames.read_requests(frames.write([large, small]))


def test_a_long_list_in_json_is_refused_before_it_is_parsed():
    def body(steps):
        return json.dumps({"if": [], "then": [{"then": [0] * 9}] * steps}).encode()

    check_lengths(body(3), {"if": 3, "then": 3, "else": 3})
    with pytest.raises(LimitExceeded, match="'then'"):
        check_lengths(body(4), {"if": 3, "then": 3, "else": 3})
