"""Results say what happened through a client and the sync API: see `honest_results.py`."""

import asyncio

import pytest

import quorate.sync
from quorate import If, Then, get_prefix, value
from tests.hosts import honest_results as checks
from tests.hosts.client.cluster_support import connected, scenario

pytestmark = pytest.mark.processes


def check_sync_api(address):
    with quorate.sync.connect(address, timeout=60) as client:
        kv = client.kv
        assert len(kv.range("row/")) == checks.ROWS
        assert len(kv.txn(Then(get_prefix("row/"))).results[0]) == checks.ROWS
        kv.put("sync", -5, request_id="sync")
        with pytest.raises(quorate.UsageError, match="already used"):
            kv.put("sync", 5, request_id="sync")
        with pytest.raises(quorate.UsageError, match="returned None"):
            kv.update("sync", lambda _: None)
        assert kv.txn(If(value("sync") < 0)) and not kv.txn(If(value("sync") > 0))
        kv.put("sync", checks.NOON)
        assert kv.get("sync").tzinfo is checks.NOON.tzinfo
        assert kv.delete("sync") and not kv.delete("sync")


@scenario
async def test_a_client_gives_honest_results():
    async with connected() as (host, client):
        for check in checks.CHECKS:
            await check(client, host)
        await asyncio.to_thread(check_sync_api, host.admin_address)
