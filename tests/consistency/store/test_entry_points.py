"""A value written on one host reads the same on another, or is refused at the call.

Values are drawn from a seed, and each goes through every entry point.
"""

import os
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from hypothesis import HealthCheck, given, seed, settings
from hypothesis import strategies as st

import quorate
from quorate import Host, UsageError
from quorate.consistency.crdt.limits import MAP_DEPTH_MAX
from quorate.consistency.store.rpc import packed, unpacked
from quorate.core.errors import LimitExceeded
from quorate.core.values import codec
from tests.consistency.store.conftest import StoreCluster
from tests.core.values.any_value import VALUES, comparable

pytestmark = pytest.mark.slow

EXAMPLES = 300 if os.environ.get("QUORATE_SOAK") else 25
EntryPoint = Callable[[Host, Host, str, Any], Awaitable[Any]]
"""(where it goes in, where it comes out, a fresh name, the value) -> what comes out."""


async def kv(a: Host, b: Host, name: str, value: Any) -> Any:
    await a.kv.put(name, value)
    (record,) = await b.kv.range(name)
    assert comparable(record.value) == comparable(await b.kv.get(name))
    return record.value


async def watch(a: Host, b: Host, name: str, value: Any) -> Any:
    receipt = await a.kv.put(name, value)
    changes = aiter(b.kv.watch(name, from_revision=receipt.revision))
    return (await anext(changes)).value


async def txn(a: Host, b: Host, name: str, value: Any) -> Any:
    await a.kv.txn(quorate.Then(quorate.put(name, value)))
    same_value = quorate.exists(name) if value is None else quorate.value(name) == value
    same = await b.kv.txn(quorate.If(same_value), quorate.Then(quorate.get(name)))
    assert same.succeeded, "it is found equal to itself"
    return same.results[0].value


async def names(a: Host, b: Host, name: str, value: Any) -> Any:
    await a.registry.register(name, value, meta=[value])
    found = await b.registry.whereis(name, level="linearizable")
    assert found is not None
    assert comparable(found.meta) == comparable([value])
    return found.value


async def elections(a: Host, b: Host, name: str, value: Any) -> Any:
    async with a.election(name).campaign(value):
        return (await b.election(name).leader()).value


def store(level: Any) -> EntryPoint:
    async def round_trip(a: Host, b: Host, name: str, value: Any) -> Any:
        where = a.store("values", consistency="eventual")
        options: Any = {} if level == "strong" else {"wait_for": 3}
        receipt = await where.put(name, value, consistency=level, **options)
        session = b.session(receipt.token)
        entry = await b.store("values", consistency="eventual").get_entry(name, session=session)
        assert comparable(entry.value) == comparable(
            await b.store("values", consistency="eventual").get(name, session=session)
        )
        return entry.value

    return round_trip


def crdt(
    put: Callable[[Any, str, Any], Awaitable[Any]], get: Callable[[Any, str], Any]
) -> EntryPoint:
    async def round_trip(a: Host, b: Host, name: str, value: Any) -> Any:
        await put(a.store("sets", consistency="eventual"), name, value)
        return await get(b.store("sets", consistency="eventual"), name)

    return round_trip


def events(level: Any) -> EntryPoint:
    async def round_trip(a: Host, b: Host, name: str, value: Any) -> Any:
        receipt = (
            await a.store("logs", consistency="eventual")
            .events(name)
            .append(value, consistency=level)
        )
        session = None if receipt.token is None else b.session(receipt.token)
        (event,) = (
            await b.store("logs", consistency="eventual")
            .events(name)
            .read(session=session, level="linearizable" if session is None else None)
        )
        return event.value

    return round_trip


async def caches(a: Host, b: Host, name: str, value: Any) -> Any:
    await a.cache("values").get_or_compute(name, lambda: value)
    return await b.cache("values").get(name, level="linearizable")


async def first(found: Awaitable[list[Any]]) -> Any:
    (value,) = await found
    return value


ENTRY_POINTS: dict[str, EntryPoint] = {
    "kv": kv,
    "watch": watch,
    "txn": txn,
    "names": names,
    "elections": elections,
    **{f"store {level}": store(level) for level in ("strong", "session", "eventual")},
    **{f"events {level}": events(level) for level in ("strong", "session", "eventual")},
    "lww_register": crdt(
        lambda s, k, v: s.lww_register(k).set(v, wait_for=3), lambda s, k: s.lww_register(k).value()
    ),
    "mv_register": crdt(
        lambda s, k, v: s.mv_register(k).set(v, wait_for=3),
        lambda s, k: first(s.mv_register(k).value()),
    ),
    "or_set": crdt(
        lambda s, k, v: s.or_set(k).add(v, wait_for=3), lambda s, k: first(s.or_set(k).value())
    ),
    "sequence": crdt(
        lambda s, k, v: s.sequence(k).append(v, wait_for=3),
        lambda s, k: first(s.sequence(k).value()),
    ),
    "caches": caches,
}


@pytest.mark.parametrize("entry_point", ENTRY_POINTS)
def test_a_value_round_trips_or_is_refused(harness: StoreCluster, entry_point: str) -> None:
    a, b, _ = harness.hosts

    @seed(12)
    @settings(
        max_examples=EXAMPLES,
        deadline=None,
        database=None,
        suppress_health_check=list(HealthCheck),
    )
    @given(VALUES)
    def scenario(value: Any) -> None:
        try:
            stored = codec.decode_value(codec.encode_value(value))
            if entry_point == "or_set":
                stored = codec.decode_value(codec.recode(stored))  # a set has no tuples
        except UsageError:
            with pytest.raises(UsageError):
                harness.run(ENTRY_POINTS[entry_point](a, b, harness.name(), value))
            return
        try:
            found = harness.run(ENTRY_POINTS[entry_point](a, b, harness.name(), value))
        except UsageError as refused:
            assert "levels" in str(refused) or isinstance(refused, LimitExceeded)
        else:
            assert comparable(found) == comparable(stored)

    scenario()


NAMED: dict[str, Callable[[Host, Any], Any]] = {
    "put": lambda host, name: host.kv.put(name, 1),
    "get": lambda host, name: host.kv.get(name),
    "delete": lambda host, name: host.kv.delete(name),
    "range": lambda host, name: host.kv.range(name),
    "watch": lambda host, name: host.kv.watch(name),
    "register": lambda host, name: host.registry.register(name, 1),
    "whereis": lambda host, name: host.registry.whereis(name),
    "list": lambda host, name: host.registry.list(name),
    "lock": lambda host, name: host.lock(name).__aenter__(),
    "election": lambda host, name: host.election(name).campaign(1).__aenter__(),
    "store.put": lambda host, name: host.store("named", consistency="eventual").put(name, 1),
    "store.get": lambda host, name: host.store("named", consistency="eventual").get(name),
    "store.keys": lambda host, name: host.store("named", consistency="eventual").keys(name),
    "or_map": lambda host, name: (
        host.store("named", consistency="eventual").or_map("map").put(name, 1)
    ),
    "events": lambda host, name: host.store("named", consistency="eventual").events(name).append(1),
    "event_id": lambda host, name: (
        host.store("named", consistency="eventual").events("e").append(1, event_id=name)
    ),
    "cache": lambda host, name: host.cache("named").get_or_compute(name, lambda: 1),
}


@pytest.mark.parametrize("entry_point", NAMED)
@pytest.mark.parametrize("name", ["\ud800", 5], ids=["surrogate", "int"])
@pytest.mark.runner(fixture="harness")
async def test_an_invalid_name_is_refused_by_reads_and_writes(
    harness: StoreCluster, entry_point: str, name: Any
) -> None:
    with pytest.raises(UsageError):
        await NAMED[entry_point](harness.hosts[0], name)


@given(st.lists(VALUES, max_size=2))
@settings(max_examples=200, deadline=None, derandomize=True)
def test_an_operation_that_is_sent_to_an_owner_fits_a_message(args: list[Any]) -> None:
    """Deep in maps in maps, too: the message around it is read with few levels."""
    for _ in range(MAP_DEPTH_MAX):
        args = ["field", "or_map", "update", args]
    try:
        sent = packed(args)
    except UsageError as refused:
        assert "levels" in str(refused)
        return
    message = codec.dumps(
        {"type": "call", "args": ["s", "k", [1], ["op", "or_map", "update", sent]]}
    )
    _, _, _, call = codec.loads(message)["args"]
    assert comparable(unpacked(call[3])) == comparable(args)
