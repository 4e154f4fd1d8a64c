"""Hosts on real disks whose folders are overwritten with older copies, or change their owner."""

import os
import shutil

import pytest

from quorate import Cluster, Unavailable
from quorate.core.storage.rollback_detection import RollbackDetector
from tests.scenarios import FAST, run_real

pytestmark = pytest.mark.processes


async def elects_without_the_newest_folder(folder) -> bool:
    """Roll b back behind a write that only a and b have, then start b and c."""
    async with Cluster.local(3, folder=folder / "data", **FAST) as cluster:
        await cluster.hosts["a"].kv.put("balance", 100, timeout=30, retry=9)
        await cluster.ready(30)
        await cluster.stop_host("b")
        shutil.copytree(cluster.folder / "b", folder / "copy")
        await (await cluster.restart("b")).ready(30)
        await cluster.stop_host("c")
        await cluster.hosts["a"].kv.put("balance", 200, timeout=30, retry=9)
        await cluster.kill("a")
        await cluster.kill("b")
        shutil.copytree(folder / "copy", cluster.folder / "b", dirs_exist_ok=True)
        b, c = await cluster.restart("b"), await cluster.restart("c")
        try:
            await c.ready(2 if b.runtime.folder.journal.doubt else 30)
        except Unavailable:
            await cluster.restart("a")
            await c.ready(30)
            assert await c.kv.get("balance", timeout=30) == 200
            return False
        return True


def test_an_overwritten_folder_does_not_vote(tmp_path):
    assert not run_real(elects_without_the_newest_folder(tmp_path))


def test_an_overwritten_host_votes_if_seals_are_ignored(tmp_path, monkeypatch):
    monkeypatch.setattr(RollbackDetector, "_is_broken", lambda seal, record: False)
    assert run_real(elects_without_the_newest_folder(tmp_path))


@pytest.mark.parametrize(("hosts", "crash"), [(1, True), (3, True), (3, False)])
@pytest.mark.runner(run=run_real)
async def test_a_cluster_comes_back_after_every_folder_changed_its_owner(tmp_path, hosts, crash):
    async with Cluster.local(hosts, folder=tmp_path, **FAST) as cluster:
        await cluster.hosts["a"].kv.put("key", 1, timeout=30, retry=9)
        for host_id in cluster.peers:
            await (cluster.kill if crash else cluster.stop_host)(host_id)
        for path in tmp_path.rglob("*"):
            os.chown(path, os.getuid(), os.getgid())
            path.chmod(path.stat().st_mode | 0o060)
        for host_id in list(cluster.peers)[: hosts if crash else 2]:
            await cluster.restart(host_id)
        await cluster.ready(30)
        assert await cluster.hosts["a"].kv.get("key", timeout=30) == 1
