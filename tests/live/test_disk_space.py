"""Real hosts compact their files one at a time, and report what the files hold."""

import asyncio
import sys
import threading
from functools import partial
from types import SimpleNamespace

import pytest

from quorate import Cluster
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.errors import Stopped, StorageFull, Timeout
from quorate.core.storage import copier, rewrite
from quorate.hosts.node.datadir import free_pages
from quorate.hosts.node.disk_space import compaction, usage
from tests.hosts.client.cluster_support import until
from tests.hosts.server.real_hosts import run
from tests.scenarios import FAST, run_real

pytestmark = pytest.mark.processes

MIB = 1 << 20


async def waste(host):
    """Leave 4 MiB of free pages in the state, as no API does at once for all of its tables."""
    state = host.runtime.folder.state.store
    for value in (bytes(MIB), None):
        for key in (b"waste1", b"waste2", b"waste3", b"waste4"):
            state.put("meta", key, value) if value else state.delete("meta", key)
        await host.runtime.disk.flush()


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [1, 3, 5])
@pytest.mark.runner(run=run_real)
async def test_hosts_compact_by_themselves_one_at_a_time(tmp_path, monkeypatch, count):
    monkeypatch.setattr(compaction, "CHECK_EVERY_S", 0.02)
    monkeypatch.setattr(compaction, "RETRY_AFTER_S", 0.2)
    monkeypatch.setattr(free_pages, "FREE_BYTES_MIN", 3 * MIB)
    running, overlaps, rewrite_file = set(), [], compaction.Compactor._rewrite_file

    async def observed(self, *args):
        running.add(self)
        try:
            await asyncio.sleep(0.1)
            overlaps.append(len(running))
            return await rewrite_file(self, *args)
        finally:
            running.remove(self)

    monkeypatch.setattr(compaction.Compactor, "_rewrite_file", observed)
    async with Cluster.local(count, folder=tmp_path, timeout_s=60) as cluster:
        hosts, written = list(cluster.hosts.values()), 0
        await asyncio.gather(*map(waste, hosts))
        while not all(host.statistics()["disk"]["compactions_total"] for host in hosts):
            await hosts[written % count].kv.put(f"key/{written}", written)
            written += 1
        for host in hosts:
            assert host.statistics()["disk"]["file_bytes"]["state"] < 3 * MIB
        await cluster.kill("a")
        host = await cluster.restart("a")
        await cluster.ready(60)
        assert [await host.kv.get(f"key/{n}") for n in range(written)] == list(range(written))
    assert set(overlaps) == {1}


def test_a_host_trusts_its_rewritten_logs_after_a_crash(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(compaction, "ON_DEMAND_BYTES_MIN", 0)

    async def scenario():
        async with Cluster.local(1, folder=tmp_path, timeout_s=60, **FAST) as cluster:
            host = cluster.hosts["a"]
            await host.store("carts", consistency="eventual").put("ann", 1, consistency="eventual")
            marks = (
                host.runtime.folder._rollback_detector.mark,
                host.runtime.stores.parts.folder.mark,
            )
            assert len((await host.request("disk.compact"))["files"]) == 4
            await cluster.kill(host)
            host = await cluster.restart("a")
            await host.ready(60)
            assert await host.store("carts", consistency="eventual").get("ann", level="local") == 1
            assert (
                host.runtime.folder._rollback_detector.mark,
                host.runtime.stores.parts.folder.mark,
            ) == marks

    run_real(scenario())
    assert "copy" not in caplog.text


@pytest.fixture
def held_copy(monkeypatch):
    """Hold each rewrite's copy until `resume` is set, which a blocked event loop cannot do."""
    copy_store, held = copier.copy_store, SimpleNamespace(began=False, resume=threading.Event())

    def copy_when_resumed(env, transaction, path):
        if path.parent.name.startswith("rewrite-"):
            held.began = True
            held.was_resumed = held.resume.wait(30)
        copy_store(env, transaction, path)

    monkeypatch.setattr(copier, "copy_store", copy_when_resumed)
    monkeypatch.setattr(compaction, "LOCK_TTL_S", 300.0)
    return held


@pytest.mark.runner(run=run_real)
async def test_stopping_during_a_rewrite_frees_the_lock_and_the_loop(tmp_path, held_copy):
    async with Cluster.local(3, folder=tmp_path, timeout_s=60) as cluster:
        host, other = cluster.hosts["c"], cluster.hosts["a"]
        await waste(host)
        compacting = asyncio.create_task(host.request("disk.compact"))
        await until(lambda: held_copy.began)
        stopping = asyncio.create_task(host.stop())
        with pytest.raises(Stopped):
            await compacting
        async with other.lock(compaction.LOCK, timeout=20):
            await asyncio.sleep(1)
            assert not stopping.done()
        held_copy.resume.set()
        await stopping
    assert held_copy.was_resumed


@pytest.mark.runner(run=run_real)
async def test_a_snapshot_waits_for_a_rewrite_without_blocking_the_loop(
    tmp_path, held_copy, monkeypatch
):
    async with Cluster.local(3, folder=tmp_path, timeout_s=60) as cluster:
        leader = await cluster.leader()
        host = next(host for host in cluster.hosts.values() if host is not leader)
        await waste(host)
        compacting = asyncio.create_task(host.request("disk.compact"))
        await until(lambda: held_copy.began)
        with monkeypatch.context() as patch:
            patch.setattr(host.runtime.raft, "on_message", lambda *_: None)
            for number in range(20):
                await leader.kv.put("key", number)
            await leader.snapshot()
            leader.runtime.raft.compact()
            missed = host.runtime.raft.journal.last_index + 1
            await until(lambda: leader.runtime.raft.journal.base_index > missed)
        await until(lambda: host.runtime.raft._installing)
        await asyncio.sleep(1)
        # The snapshot closes the rewritten file before the compaction's task continues.
        install = partial(asyncio.get_running_loop().call_soon, host.runtime.raft._finish_install)
        host.runtime.disk.files()["state"].rewrite(lambda _: install())
        held_copy.resume.set()
        assert "state" in [file["file"] for file in (await compacting)["files"]]
        assert await host.kv.get("key") == 19
    assert held_copy.was_resumed


async def command(host, *words):
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "quorate", "disk", *words, "--admin", host.admin_address),
        stdout=asyncio.subprocess.PIPE,
    )
    output, _ = await child.communicate()
    assert child.returncode == 0
    return output.decode()


def test_usage_names_the_owners_and_adds_up(monkeypatch):
    monkeypatch.setattr(usage, "PAGE_RECORDS", 7)
    monkeypatch.setattr(usage, "REST_RATIO", 0)

    async def scenario(host, http, base):
        await host.kv.put("photo", bytes(400_000))
        await host.store("carts", consistency="eventual").put(
            "ann", bytes(200_000), consistency="strong"
        )
        await host.queue("mail").put(bytes(100_000))
        await asyncio.gather(*(host.kv.namespace(f"n{n}").put("k", n) for n in range(100)))
        disk = await (await http.get(f"{base}/v1/disk")).json()
        assert list(disk["feature_bytes"])[:3] == ["kv", "stores", "queues"]
        assert list(disk["namespace_bytes"])[:2] == ["kv/(default)", "stores/carts"]
        assert len(disk["namespace_bytes"]) == usage.NAMESPACES_MAX
        parts = sum(disk[f"{part}_bytes"] for part in ("live", "history", "log", "free_pages"))
        assert parts == pytest.approx(sum(disk["file_bytes"].values()), abs=100)
        metrics = await (await http.get(f"{base}/metrics")).text()
        assert 'quorate_disk_feature_bytes{feature="queues",host="a"}' in metrics
        assert metrics.count("quorate_disk_namespace_bytes{") == usage.NAMESPACES_MAX
        assert "stores/carts" in await command(host, "usage")

    run(scenario)


@pytest.mark.runner(run=run)
async def test_compaction_on_demand_waits_for_the_lock_and_for_room(
    host, http, base, /, monkeypatch, tmp_path
):
    await waste(host)
    async with host.lock(compaction.LOCK):
        with pytest.raises(Timeout, match="another host holds the lock"):
            await host.runtime.compactor.compact(0.1)
        await until(lambda: not host.runtime.group.machine.lock(compaction.LOCK).waiters)
    with monkeypatch.context() as patch:
        patch.setattr(rewrite, "free_bytes", lambda path: MIB)
        with pytest.raises(StorageFull, match="MiB more than are free"):
            await host.request("disk.compact")
        with pytest.raises(StorageFull, match=r"needs \d+ MiB more than are free"):
            await host.backup(tmp_path / "backup")
        patch.setattr(rewrite, "free_bytes", lambda path: 55 * MIB)
        await host.backup(tmp_path / "backup")
    await host.kv.put("still", "serving")
    assert "state" in await command(host, "compact")
    assert host.statistics()["disk"]["freed_bytes_total"] > 3 * MIB


async def test_a_simulated_host_has_no_files():
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        assert await host.request("disk.compact") == {"files": []}
        assert (await host.request("disk.usage"))["file_bytes"] == {}
