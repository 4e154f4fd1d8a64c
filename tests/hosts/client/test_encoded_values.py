"""A host passes on a client's values as they were encoded."""

import asyncio
from collections import Counter

import pytest

import quorate
from quorate.core.values import codec
from quorate.core.values.typed.details import EncodedValue
from quorate.hosts.client.values import pack, unpack
from quorate.hosts.server.rpc import stores
from tests.hosts.client.cluster_support import connected, scenario

pytestmark = pytest.mark.sockets

DOCUMENT = {"needle": [{"number": number} for number in range(50)]}
UNREADABLE = EncodedValue(b"\xd9\x01\x02\x80")


class Echo(quorate.Agent):
    async def echo(self, value):
        return value

    @quorate.durable
    async def run(self, value):
        return value


@pytest.fixture
def passes(monkeypatch):
    """Count how often `DOCUMENT` is encoded and decoded as a user's value."""
    counts, walk, decode = Counter(), codec.fits, codec.decode_value

    def fits(value, *args, **options):
        counts["encoded"] += type(value) in (list, dict) and "needle" in repr(value)
        return walk(value, *args, **options)

    def decode_value(data):
        counts["decoded"] += b"needle" in bytes(data)
        return decode(data)

    monkeypatch.setattr(codec, "fits", fits)
    monkeypatch.setattr(codec, "decode_value", decode_value)
    return counts


@pytest.mark.parametrize("level", ["strong", "eventual"])
@scenario
async def test_only_the_client_encodes_and_decodes_a_value_of_a_store(passes, level):
    async with connected() as (_, client):
        store = client.store("documents", consistency=level)
        await store.put("key", DOCUMENT)
        assert await store.get("key") == DOCUMENT
    assert passes == {"encoded": 1, "decoded": 1}


@scenario
async def test_only_the_client_encodes_and_decodes_a_message(passes):
    async with connected() as (_, client):
        await client.topic("documents").publish("new", DOCUMENT)
        assert (await anext(client.topic("documents").watch(after=0))).value == DOCUMENT
    assert passes == {"encoded": 1, "decoded": 1}


@scenario
async def test_an_argument_and_a_result_are_each_encoded_once(passes):
    async with connected() as (host, client):
        host.agents.register(Echo)
        assert await client.agents.get(Echo, "echo").echo(DOCUMENT) == DOCUMENT
    assert passes["encoded"] == 2


@pytest.mark.parametrize(("request_id", "fingerprints"), [(None, 0), ("named", 1)])
@scenario
async def test_only_a_named_run_needs_a_fingerprint(request_id, fingerprints, monkeypatch):
    async with connected() as (host, client):
        host.agents.register(Echo)
        echo, seen = await client.agents.start(Echo, "echo"), []
        monkeypatch.setattr(codec, "canonical", lambda data: seen.append(data) or data)
        assert (
            await (await client.runs.start(echo.run(DOCUMENT), request_id=request_id)) == DOCUMENT
        )
    assert sum(b"needle" in data for data in seen) == fingerprints


@scenario
async def test_an_unreadable_value_fails_only_its_own_read():
    async with connected() as (host, client):
        await host.store("documents").put("bad", UNREADABLE)
        await host.store("documents").put("good", 1)
        errors = []
        for side in (host, client):
            with pytest.raises(quorate.Unreadable) as caught:
                await side.store("documents").get("bad")
            errors.append((str(caught.value), caught.value.data))
        assert errors[0] == errors[1]
        assert await client.store("documents").get("good") == 1
        assert client.statistics()["connections_total"] == 1


def test_only_the_calls_of_stores_leave_a_value_encoded():
    value = EncodedValue(codec.encode_value(DOCUMENT))
    assert unpack(pack((value,), "a call"), "store.change") == (value,)
    assert unpack(pack((value,), "a call"), "agents.update_meta")[0].plain == DOCUMENT
    with pytest.raises(codec.Malformed):
        unpack(pack((UNREADABLE,), "a call"), "agents.update_meta")
    with pytest.raises(codec.Malformed):
        unpack(pack((("key", "or_set", "add", [UNREADABLE]),), "a call"), "store.change")


@pytest.mark.parametrize("has_bug", [False, True], ids=["reopened", "injected-kept"])
@scenario
async def test_a_handle_that_the_host_keeps_ends_with_its_store(has_bug, monkeypatch):
    if has_bug:
        monkeypatch.setattr(stores._StoreForClient, "is_reusable", True)
    async with connected() as (host, client):
        await host.store("documents").put("key", 0)
        opened, store = [], host.store
        monkeypatch.setattr(host, "store", lambda name, **how: opened.append(name) or store(name))
        documents = client.store("documents")
        for number in range(3):
            await documents.put("key", number)
        assert opened == ["documents"]
        await host.delete_store("documents")
        assert await documents.get("key") is None
        assert (len(opened) == 1) is has_bug


@scenario
async def test_settings_are_checked_although_the_store_is_open():
    async with connected() as (_, client):
        await client.store("documents", durable=True).put("key", 1)
        with pytest.raises(quorate.UsageError, match="durable"):
            await client.store("documents", durable=1).put("key", 2)
        with pytest.raises(quorate.UsageError, match="version"):
            await client.store("documents").cas("key", 2)
        assert await client.store("documents").get("key") == 1


@scenario
async def test_settings_that_lose_against_another_definition_stay_refused():
    async with connected() as (_, client):
        winner = client.store("documents", resolver="lww")
        loser = client.store("documents", resolver="siblings", consistency="eventual")
        await asyncio.gather(winner.put("key", 1), loser.put("other", 2), return_exceptions=True)
        assert await client.store("documents").get("key") == 1
        with pytest.raises(quorate.ConfigError):
            await loser.put("other", 3)


def cycle():
    value = []
    value.append(value)
    return value


BAD_CALLS = {
    "put": lambda store, bad: store.put(bad, 1),
    "cas": lambda store, bad: store.cas(bad, 1, version=0),
    "delete": lambda store, bad: store.delete(bad),
    "promote": lambda store, bad: store.promote(bad),
    "get": lambda store, bad: store.get(bad),
    "get_entry": lambda store, bad: store.get_entry(bad),
    "siblings": lambda store, bad: store.siblings(bad),
    "read_crdt": lambda store, bad: store.read_crdt(bad, "pn_counter"),
    "option of put": lambda store, bad: store.put("key", 1, expected=bad),
    "option of delete": lambda store, bad: store.delete("key", expected=bad),
}


@pytest.mark.parametrize("bad", [cycle(), object(), "\ud800"], ids=["cycle", "object", "surrogate"])
@scenario
async def test_a_client_refuses_a_bad_key_or_option_as_a_host_does(bad):
    async with connected() as (host, client):
        for name, call in BAD_CALLS.items():
            errors = []
            for side in (host, client):
                with pytest.raises(quorate.UsageError) as caught:
                    await call(side.store("documents"), bad)
                errors.append((type(caught.value), str(caught.value)))
            assert errors[0] == errors[1], name
        with pytest.raises(quorate.UsageError, match="no option 'expected'"):
            await client.store("documents").cas("key", 1, version=0, expected=bad)
