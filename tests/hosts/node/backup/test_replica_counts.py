"""A backup takes each store from the owners for that store's replica count."""

import pytest

import quorate
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.node.backup.create import BackupJob
from tests.scenarios import FAST, run_real

KEYS = [f"k{number:02}" for number in range(30)]


@pytest.mark.parametrize("when", ["before", "during"])
@pytest.mark.runner(run=run_real)
async def test_a_new_store_with_one_replica_is_complete(when, tmp_path, monkeypatch):
    file, from_all = tmp_path / "backup", BackupJob._from_all

    async with quorate.Cluster.local(3, timeout_s=30, **FAST) as cluster:
        a, b, _ = cluster.hosts.values()

        async def fill():
            for key in KEYS:
                await b.store("single", replicas=1, consistency="eventual").put(key, key)

        async def fill_first(making, hosts, method):
            monkeypatch.undo()
            await fill()
            return await from_all(making, hosts, method)

        await a.store("first", consistency="eventual").put("k", 1, wait_for=3)
        if when == "before":
            await fill()
        else:
            monkeypatch.setattr(BackupJob, "_from_all", fill_first)
        await a.backup(file)
    quorate.restore(file, [tmp_path / "new" / "a"], peers={"a": free_addresses(1)[0]})
    async with quorate.Cluster.local(1, folder=tmp_path / "new", timeout_s=30) as cluster:
        assert await cluster.hosts["a"].store("single", consistency="eventual").keys() == KEYS
