"""A client's store is strong by default, and its results say what a host's do."""

import pytest

import quorate
from tests.hosts.client.cluster_support import connected, scenario

pytestmark = pytest.mark.processes


@scenario
async def test_an_option_of_weak_writes_needs_a_named_level():
    async with connected() as (_, client):
        plain, replicated = client.store("s"), client.store("s", replicas=3)
        for call in (plain.put("k", 2, wait_for=1), replicated.put("k", 2), replicated.delete("k")):
            with pytest.raises(quorate.UsageError, match="only to weak writes"):
                await call
        receipts = [
            await plain.put("k", 1),
            await replicated.pn_counter("n").increment(wait_for=1),
            await replicated.put("k", 3, consistency="eventual"),
        ]
        assert [one.achieved for one in receipts] == ["strong", "crdt", "eventual"]
        assert await client.store("s").get("k") == 3


@scenario
async def test_a_client_gets_complete_listings_and_honest_deletes(monkeypatch):
    async with connected() as (_, client):
        store = client.store("s")
        await store.put("plain", 1)
        await store.pn_counter("count").increment(2)
        assert (await store.keys(), await store.get("count")) == (["count", "plain"], 2)
        with monkeypatch.context() as patch:
            patch.setattr("quorate.core.calls.pagination.PAGE_BYTES_MAX", 150)
            with pytest.raises(quorate.LimitExceeded, match="async for"):
                await store.keys()
            listing = store.keys()
            assert [key async for key in listing] == ["count", "plain"]
        for key in ("count", "plain"):
            assert [bool(await store.delete(key)) for _ in "12"] == [True, False]
