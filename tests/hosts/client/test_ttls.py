"""Key TTLs through a client, HTTP and the command line, and in backups."""

import asyncio
import shutil
from pathlib import Path

import pytest

import quorate
from quorate.hosts.cli.main import main
from tests.hosts.client.cluster_support import connected, scenario, until
from tests.inspection import kv_deadline_ms
from tests.scenarios import FAST

pytestmark = pytest.mark.processes

YEAR_S = 365 * 24 * 3600


def years_left(host, key):
    return round(
        (kv_deadline_ms(host.runtime.group.machine, key) - host.runtime.group.time.now_ms())
        / 1000
        / YEAR_S,
        4,
    )


@scenario
async def test_a_ttl_counts_from_the_time_of_the_host():
    async with connected() as (host, client):
        before_ms = host.runtime.group.time.now_ms()
        await client.kv.put("put", 1, ttl=YEAR_S)
        assert kv_deadline_ms(host.runtime.group.machine, "put") >= before_ms + 1000 * YEAR_S
        await client.kv.cas("cas", 1, version=0, ttl=YEAR_S, retry=2)
        await client.kv.increment("increment", ttl=YEAR_S)
        await client.kv.txn(quorate.Then(quorate.put("txn", 1, ttl=YEAR_S)), request_id="r")
        command = ["kv", "put", "--admin", host.admin_address, "--timeout", "60"]
        for words in (["cli", "1"], ["absent", "1", "--if-absent"]):
            assert await asyncio.to_thread(main, [*command, *words, "--ttl", str(YEAR_S)]) == 0
        for bad in ("0", "nan", "1e99"):
            assert await asyncio.to_thread(main, [*command, "bad", "1", "--ttl", bad]) != 0
        assert [years_left(host, row.key) for row in await client.kv.range()] == [1] * 6


@pytest.mark.parametrize("way", ["restore", "recover"])
@scenario
async def test_deadlines_survive_a_disaster(tmp_path: Path, way):
    async with quorate.Cluster.local(3, folder=tmp_path / "old", **FAST, timeout_s=60) as cluster:
        a = cluster.hosts["a"]
        await a.kv.put("long", 1, ttl=YEAR_S)
        await a.kv.put("short", 1, ttl=2)
        await a.backup(tmp_path / "backup")
        deadline_ms, ms = (
            kv_deadline_ms(a.runtime.group.machine, "long"),
            a.runtime.group.machine.time.ms,
        )
    folder = tmp_path / "old" / "a"
    if way == "restore":
        shutil.rmtree(folder)
        quorate.restore(tmp_path / "backup", [folder])
    else:
        quorate.recover(folder)
    async with quorate.Host("a", data=folder, **FAST) as a:
        await a.ready(60)
        await until(lambda: a.runtime.group.machine.kv_get("short") is None)
        assert (
            kv_deadline_ms(a.runtime.group.machine, "long") == deadline_ms
            and a.runtime.group.time.now_ms() > ms
        )
