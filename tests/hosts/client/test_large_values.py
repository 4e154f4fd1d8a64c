"""Large values through a client, the sync API and HTTP, and in backups."""

import asyncio
import base64
import shutil

import aiohttp
import pytest

import quorate
import quorate.sync
from quorate.core.group import large_values
from quorate.hosts.cli.deploy_check.backup_runs import snapshot_of
from tests.core.coordination.support import big, use_every_call, write_in_order
from tests.hosts.client.cluster_support import PATIENT, Line, connected, hosts, scenario, until
from tests.scenarios import FAST

pytestmark = pytest.mark.processes

VALUE = big(1, 1_200_000)


@pytest.fixture
def small(monkeypatch):
    monkeypatch.setattr(large_values, "INLINE_BYTES_MAX", 200)
    monkeypatch.setattr(large_values, "CHUNK_BYTES", 100)


@scenario
async def test_every_call_takes_large_values(small):
    async with connected() as (_, client):
        await use_every_call(client.kv)


@scenario
async def test_an_upload_continues_on_another_connection(small):
    async with hosts() as cluster:
        host, value = cluster.hosts["a"], big(1, 20_000)
        async with (
            Line(host) as first,
            Line(host) as second,
            quorate.connect(f"{first.address},{second.address}", **PATIENT) as client,
        ):
            await client.kv.put("k", 1)
            first.back.clear()
            second.back.clear()
            writing = asyncio.ensure_future(client.kv.put("k", value))
            await until(lambda: host.runtime.group.machine.statistics()["large_values"])
            used, other = (first, second) if first._tasks else (second, first)
            await used.cut()
            other.back.set()
            assert (await writing).revision
            assert await host.kv.get("k") == value


@scenario
async def test_the_sync_api_and_http():
    async with hosts() as cluster, aiohttp.ClientSession() as http:
        host = cluster.hosts["a"]

        def write_and_read():
            with quorate.sync.connect(host.admin_address, **PATIENT) as client:
                client.kv.put("a", VALUE)
                return client.kv.get("a")

        assert await asyncio.to_thread(write_and_read) == VALUE
        url, shown = f"http://{host.admin_address}/v1/kv", base64.b64encode(VALUE).decode()
        for key in "bcd":
            async with http.put(f"{url}/{key}", data=VALUE) as answer:
                assert answer.status == 200
        async with http.get(f"{url}/b") as answer:
            assert (await answer.json())["value"] == {"$bytes": shown}
        for path, count, more in (("", 3, True), (":get-many?keys=a&keys=d", 2, None)):
            async with http.get(url + path) as answer:
                body = await answer.json()
            assert [row["value"]["$bytes"] == shown for row in body["records"]] == [True] * count
            assert body.get("more") is more


@scenario
async def test_a_backup_has_the_chunks(tmp_path):
    folder, backup = tmp_path / "old" / "a", tmp_path / "backup"
    async with quorate.Cluster.local(1, folder=folder.parent, **FAST, timeout_s=60) as cluster:
        await cluster.hosts["a"].kv.put("k", VALUE)
        await cluster.hosts["a"].backup(backup)
    with snapshot_of(backup) as snapshot:
        assert snapshot.machine.large_value(snapshot.machine.kv_get("k").value).endswith(VALUE)
    shutil.rmtree(folder)
    quorate.restore(backup, [folder])
    async with quorate.Host("a", data=folder, **FAST, timeout_s=60) as host:
        await host.ready(60)
        assert await host.kv.get("k") == VALUE
        await host.kv.delete("k")
        assert host.runtime.group.machine.next_deadline_ms() is not None


@scenario
async def test_gathered_writes_keep_their_order(small):
    async with connected() as (_, client):
        await write_in_order(client, big(1, 5000))
