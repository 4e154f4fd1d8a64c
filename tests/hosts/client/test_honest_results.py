"""Results say what happened through a client, the sync API, HTTP and the command line."""

import asyncio
import json
from urllib.request import urlopen

import pytest

import quorate.sync
from quorate import If, Then, get_prefix, value
from quorate.hosts.cli.main import main
from tests.hosts import honest_results as checks
from tests.hosts.client.cluster_support import connected, scenario

pytestmark = pytest.mark.processes


def check_sync_api(address):
    with quorate.sync.connect(address, timeout=60) as client:
        kv = client.kv
        assert len(kv.range("row/").result()) == checks.ROWS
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


def check_http_and_command_line(address):
    with urlopen(f"http://{address}/v1/kv?prefix=row/", timeout=60) as answer:
        assert json.load(answer)["after"] == "row/0999"
    with urlopen(f"http://{address}/v1/kv/zoned", timeout=60) as answer:
        assert json.load(answer)["value"] == {"$datetime": "2026-03-28T12:00:00+01:00"}
    # Python has used this ID, so the HTTP layer has no fingerprint of its own.
    put = ["kv", "put", "shared", "--request-id", "shared", "--admin", address]
    assert main([*put, '{"b": 2, "a": 1}']) == 0 and main([*put, "2"]) != 0


@scenario
async def test_a_client_gives_honest_results():
    async with connected() as (host, client):
        for check in checks.CHECKS:
            await check(client, host)
        await client.kv.put("zoned", checks.NOON)
        await client.kv.put("shared", {"a": 1, "b": 2}, request_id="shared")
        for check in (check_sync_api, check_http_and_command_line):
            await asyncio.to_thread(check, host.admin_address)
