"""Hosts on small real file systems refuse new data, and resume once data is deleted."""

import asyncio
import os
import subprocess
import time
from contextlib import ExitStack
from functools import partial

import aiohttp
import pytest

from quorate import Cluster, StorageFull, connect
from quorate.hosts.node.datadir.folder import DataFolder
from tests.hosts.client.cluster_support import hosts, ports
from tests.scenarios import run_real

pytestmark = [pytest.mark.processes, pytest.mark.runner(run=partial(run_real, timeout_s=300))]

VALUE = os.urandom(200_000)


@pytest.fixture
def mount(tmp_path):
    def mount(host, size_mib):
        (disk := tmp_path / host).mkdir()
        command = ["mount", "-t", "tmpfs", "-o", f"size={size_mib}m,mode=700", "tmpfs", disk]
        if subprocess.run(command, capture_output=True, check=False).returncode:
            pytest.skip("this user may not mount a tmpfs")
        mounts.callback(subprocess.run, ["umount", "--lazy", disk], check=False)

    with ExitStack() as mounts:
        yield mount


def has_unflushed_updates(host):
    if not host.runtime.stores.is_open:
        return False
    states = host.runtime.stores.replica.key_states
    return bool(states.unsettled_keys or states.disk.dirty_bytes or states.disk.flushing)


async def fill(cluster, table, prefix, patience_s=7):
    """Write until that has been refused for a while with no flush pending, and return the keys."""
    keys, progress_at = [], time.monotonic()
    while time.monotonic() - progress_at < patience_s:
        try:
            await table.put(key := f"{prefix}/{len(keys)}", VALUE)
            keys.append(key)
            progress_at = time.monotonic()
        except StorageFull as error:
            if not error.retry_after:  # the reserve is gone
                raise
            # Updates take twice their room until they are flushed, which a busy machine delays.
            awaits_flush = any(map(has_unflushed_updates, cluster.hosts.values()))
            await asyncio.sleep(0.2)
            if awaits_flush:
                progress_at = time.monotonic()
    return keys


@pytest.mark.heavy_if(lambda names: names == "abc")
@pytest.mark.parametrize(("names", "level"), [("a", ""), ("abc", ""), ("abc", "eventual")])
async def test_deletes_free_full_disks_after_a_restart(tmp_path, mount, names, level):
    def table(name):
        host = cluster.hosts[name]
        return host.store("files", consistency=level) if level else host.kv

    for name in names:
        mount(name, 96)
    async with Cluster.local(len(names), folder=tmp_path, timeout_s=60) as cluster:
        writers = [fill(cluster, table(name), f"{name}{n}") for name in names for n in range(16)]
        keys = [key for written in await asyncio.gather(*writers) for key in written]
        assert len(keys) > 150
        problem = (await cluster.hosts["a"].health()).problems[0]
        assert problem.kind == "no_space"
        assert (": stores " if level else ": kv ") in problem.text
        for name in names:
            await cluster.kill(name)
        await asyncio.gather(*map(cluster.restart, names))
        await cluster.ready(60)
        for key in keys:
            assert await table("a").get(key) == VALUE
            await table("a").delete(key)
        assert len(await fill(cluster, table("a"), "again")) > 150


async def test_the_small_disk_of_a_leader_stops_no_write(tmp_path, mount):
    mount("a", 48)
    async with Cluster.local(3, folder=tmp_path, timeout_s=60) as cluster:
        if (leader := cluster.hosts["a"].runtime.group.leader) != "a":
            await cluster.hosts[leader].transfer_leadership("a")
        for number in range(300):
            await cluster.hosts["b"].kv.put(f"files/{number}", VALUE)
        assert (await cluster.hosts["b"].health()).level == "warning"


async def test_clients_and_http_get_the_reason(monkeypatch):
    monkeypatch.setattr(DataFolder, "space", lambda _: (1 << 20, 1 << 30))
    async with hosts() as cluster, connect(ports(cluster)) as client:
        with pytest.raises(StorageFull, match="delete data") as refusal:
            await client.kv.put("key", 1)
        assert refusal.value.retry_after
        await client.kv.delete("key")
        url = f"http://{ports(cluster).removeprefix('http://')}/v1/kv/key"
        async with aiohttp.request("PUT", url, json={"value": 1}) as response:
            assert response.status == 507
            assert "delete data" in await response.text()


async def test_job_results_leave_the_reserve(tmp_path, mount):
    async def handle(_):
        return VALUE

    for name in "abc":
        mount(name, 96)
    async with Cluster.local(3, folder=tmp_path, timeout_s=60) as cluster:
        host = cluster.hosts["a"]
        queue = host.queue("q", retry=1)
        await queue.put_many(range(2000))
        worker = asyncio.create_task(queue.work(handle, concurrency=8, grace=1))
        await asyncio.sleep(15)
        assert all(one.runtime.folder.space()[0] > 8 << 20 for one in cluster.hosts.values())
        assert (await host.health()).problems[0].kind == "no_space"
        await queue.delete()
        worker.cancel()
        await asyncio.wait([worker])
