"""A client releases the IDs that `retry=` generated, and works with hosts that cannot do that."""

import pytest

import quorate
from tests.hosts.client.cluster_support import Shop, connected, scenario, until

pytestmark = pytest.mark.processes


@scenario
async def test_a_client_releases_its_generated_ids_and_no_others():
    async with connected() as (host, client):
        await until(lambda: host.runtime.group.machine.command_version >= 8)
        store, topic = client.store("carts", consistency="eventual"), client.topic("news")
        local_ids = host.runtime.stores.request_handler.request_ids

        def use():
            return host.runtime.group.machine.requests_size_bytes, local_ids.used_ratio

        given = [
            await store.put("given", 1, request_id="r"),
            await client.kv.put("k", 1, request_id="r"),
        ]
        before = use()
        await client.kv.put("key", 1, retry=2)
        await client.kv.increment("key", retry=2)
        await client.leases.grant(100, retry=2)
        await client.agents.start(Shop, "shop", retry=2)
        for level in ("strong", "eventual"):
            await store.put(level, 1, consistency=level, retry=2)
            await topic.publish("subject", 1, consistency=level, retry=2)
        await until(lambda: use() == before)
        assert (await store.put("given", 1, request_id="r")).version == given[0].version
        assert await client.kv.put("k", 1, request_id="r") == given[1]


@scenario
async def test_malformed_keys_change_nothing():
    async with connected() as (host, client):
        await client.kv.put("key", 1, request_id="r")
        link = client.kv._group.link
        await link.read("group.forget", 60, [b"short", "r", 7])
        with pytest.raises(quorate.UsageError):
            await link.read("group.forget", 60, 7)
        await client.kv.put("key", 1, request_id="r")
        assert (await client.kv.get_record("key")).version == 1
        assert host.status()["in_service"]
