"""The calls of one turn of the event loop share a message, and each keeps its own outcome."""

import asyncio
from datetime import UTC, datetime
from functools import reduce

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import quorate
from quorate.core.machine import commands
from quorate.core.machine.records import KvRecord
from quorate.core.values import codec
from quorate.core.values.value_checks import VALUE_DEPTH_MAX
from quorate.hosts.client import frames
from quorate.hosts.client.values import pack, unpack
from quorate.hosts.server.rpc.connection import CallHandler
from tests.hosts.client.cluster_support import connected, scenario

pytestmark = pytest.mark.sockets

SCALARS = st.none() | st.booleans() | st.integers() | st.text() | st.binary()
LEAVES = SCALARS | st.floats(allow_nan=False) | st.just({"at": datetime(2027, 1, 1, tzinfo=UTC)})
ROWS = st.lists(st.builds(KvRecord, st.text(), st.binary(), *[st.integers(0, 2**64 - 1)] * 4))
FORCES_CBOR = 1 << 64
"""MessagePack cannot represent it."""


@settings(max_examples=60)
@given(st.recursive(LEAVES | ROWS, lambda parts: st.lists(parts) | st.tuples(parts), max_leaves=6))
def test_both_encodings_of_a_body_give_the_same_value(value):
    for body in (value, (value, FORCES_CBOR)):
        assert repr(unpack(pack(body, ""))) == repr(body)


@pytest.mark.parametrize("beside", [0, FORCES_CBOR])
def test_a_long_list_of_values_is_encoded_in_one_piece(beside):
    rows = [{"number": number} for number in range(100)]
    body = pack((rows, beside), "")
    assert codec.encode_value(rows) in body
    assert unpack(body) == (rows, beside)
    deepest = reduce(lambda inner, _: {"a": inner}, range(VALUE_DEPTH_MAX), 1)
    for mixed in ([*rows, (1, 2)], [*rows, deepest]):
        assert unpack(pack((mixed, beside), "")) == (mixed, beside)


@pytest.mark.parametrize("number", [7, FORCES_CBOR])
def test_an_untagged_body_takes_any_integer(number):
    body = pack(("name", [number, b"v", None]), "", is_untagged=True)
    assert list(unpack(body)) == ["name", [number, b"v", None]]


@pytest.mark.parametrize("depth", [40, 100_000])
def test_a_deeply_nested_body_is_malformed(depth):
    with pytest.raises(codec.Malformed):
        unpack(b"\xdc\0\1" + b"\x92\xa4list" * depth + b"\0")


@scenario
async def test_a_bad_call_or_value_fails_alone(monkeypatch):
    sizes, on_message = [], CallHandler.on_message
    monkeypatch.setattr(CallHandler, "on_message", lambda *args: sizes.append(on_message(*args)))
    async with connected() as (host, client):
        await host.runtime.group.propose(commands.put("k/bad", b"\xff"), 1, 9)
        reserved = client.kv.namespace("quorate", reserved=True)
        calls = [client.kv.put(f"k/{number}", number) for number in range(9)]
        calls.insert(4, reserved.put("k", 1))
        results = await asyncio.gather(*calls, return_exceptions=True)
        assert isinstance(results.pop(4), quorate.UsageError)
        assert sorted(results) == results
        assert max(sizes) >= 10
        *values, bad = (record.value for record in await client.kv.range("k/"))
        assert values == list(range(9))
        assert isinstance(bad, quorate.Unreadable)


@scenario
async def test_a_timeout_of_zero_is_enough_for_a_local_read():
    async with connected() as (host, client):
        await client.kv.put("k", 1)
        for caller in (host, client):
            assert await caller.kv.get("k", level="local", timeout=0) == 1


@pytest.mark.parametrize(("method", "parts"), [("get", [32, 32]), ("put", [64])])
@scenario
async def test_a_burst_of_reads_continues_in_parts_and_one_of_writes_whole(
    method, parts, monkeypatch
):
    sizes, read = [], frames.read_requests

    def read_requests(data):
        requests = read(data)
        sizes.append(sum(request.name != "pulse" for request in requests))
        return requests

    async with connected() as (_, client):
        await client.kv.put("key", 1)
        monkeypatch.setattr(frames, "read_requests", read_requests)

        async def call_twice():
            for _ in range(2):
                await (client.kv.get("key") if method == "get" else client.kv.put("key", 1))

        await asyncio.gather(*(call_twice() for _ in range(64)))
    assert [size for size in sizes if size] == [64, *parts]
