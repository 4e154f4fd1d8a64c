"""A client's store is strong by default, and its results say what a host's do."""

import pytest

import quorate
from quorate.hosts.node.host import Host
from tests.hosts.client.cluster_support import connected, scenario, until

pytestmark = pytest.mark.processes


@scenario
async def test_a_client_names_its_level_so_that_no_host_default_applies(monkeypatch):
    async with connected() as (_, client):
        opened, store = [], Host.store

        def record(host, name, **settings):
            opened.append(settings["consistency"])
            return store(host, name, **settings)

        monkeypatch.setattr(Host, "store", record)
        receipts = [
            await client.store("s").put("k", 1),
            await client.store("s").put("k", 2, wait_for=1),
            await client.store("s", replicas=3).put("k", 3),
        ]
        assert opened == [one.achieved for one in receipts] == ["strong", "eventual", "eventual"]
        assert await client.store("s").get("k") == 3


@scenario
async def test_a_client_gets_complete_listings_and_honest_deletes(monkeypatch):
    async with connected() as (host, client):
        await until(lambda: host.runtime.group.machine.command_version >= 12)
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
