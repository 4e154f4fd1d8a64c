"""A snapshot and its transfer hold disk space only for a limited time."""

import asyncio

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.raft import snapshot_transfer
from quorate.core.raft.progress import Progress
from quorate.core.raft.snapshot_transfer import SnapshotSender
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow


def leader_log_mib_after_a_receiver_died():
    """The settings keep 16 MiB of old entries, and 30 MB are written."""

    async def scenario():
        async with VirtualCluster.local(3, log_map_bytes_max=256 << 20) as cluster:
            leader = await cluster.leader()
            absent = next(name for name in cluster.hosts if name != leader.id)
            await cluster.kill(absent)
            for number in range(10):
                await leader.kv.put(f"data/{number}", bytes(200_000), timeout=30)
            leader.runtime.raft.compact()
            await asyncio.sleep(2)
            await cluster.restart(absent)
            async with asyncio.timeout(20):
                while not leader.runtime.raft.sender.sent_count:  # noqa: ASYNC110
                    await asyncio.sleep(0.001)
            await cluster.kill(absent)
            for value in [bytes(200_000)] * 150:
                await leader.kv.put("document", value, timeout=30)
            for _ in range(20):
                await leader.kv.put("small", 1)
                await asyncio.sleep(0.25)
            return leader.runtime.raft.journal.bytes_since_base >> 20

    return run_scenario(scenario())


def test_a_dead_receiver_does_not_stop_log_compaction():
    assert leader_log_mib_after_a_receiver_died() <= 20


def test_injected_endless_transfer_stops_log_compaction(monkeypatch):
    monkeypatch.setattr(SnapshotSender, "end_hopeless_transfers", lambda sender, now: None)
    assert leader_log_mib_after_a_receiver_died() > 20


async def test_an_unused_snapshot_is_deleted(monkeypatch):
    monkeypatch.setattr(snapshot_transfer, "UNUSED_MAX_S", 10.0)

    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        for value in range(2):
            await host.kv.put("key", value)
            await host.snapshot()
            await asyncio.sleep(5)
            assert host.runtime.folder.state.latest() is not None
            await asyncio.sleep(10)
            assert host.runtime.folder.state.latest() is None
        assert await host.kv.get("key") == 1


async def test_a_connected_receiver_that_makes_no_progress_does_not_stop_log_compaction():
    async with VirtualCluster.local(3, log_map_bytes_max=256 << 20) as cluster:
        leader = await cluster.leader()
        slow = next(name for name in cluster.hosts if name != leader.id)
        await cluster.kill(slow)
        for number in range(10):
            await leader.kv.put(f"data/{number}", bytes(200_000), timeout=30)
        leader.runtime.raft.compact()
        await asyncio.sleep(2)
        leader.runtime.raft.sender._send = lambda peer, message: False
        await cluster.restart(slow)
        await asyncio.sleep(3)
        base = leader.runtime.raft.journal.base_index
        for _ in range(180):
            await leader.kv.put("document", bytes(200_000), timeout=30)
            await asyncio.sleep(0.1)
        assert leader.runtime.raft.sender.held_index() > base + 50
        assert leader.runtime.raft.journal.bytes_since_base >> 20 <= 24


async def install_and_withhold_entries(cluster, monkeypatch):
    """Return the leader, and a follower that has installed a snapshot but gets no later entry."""
    leader = await cluster.leader()
    slow = next(name for name in cluster.hosts if name != leader.id)
    await cluster.kill(slow)
    for number in range(10):
        await leader.kv.put(f"data/{number}", number)
    leader.runtime.raft.compact()
    await asyncio.sleep(2)
    await leader.snapshot()
    await leader.kv.put("later", 1)
    progress, may_send = leader.runtime.raft.node.leadership.progress[slow], Progress.may_send

    def may_send_to_others(self, *args):
        return not (self is progress and leader.runtime.raft.sender.sent_count) and may_send(
            self, *args
        )

    monkeypatch.setattr(Progress, "may_send", may_send_to_others)
    await cluster.restart(slow)
    await asyncio.sleep(3)
    assert progress.installed is not None
    return leader, progress


@pytest.mark.parametrize("has_bug", [False, True])
async def test_a_receiver_catches_up_from_the_log_after_its_snapshot(monkeypatch, has_bug):
    async with VirtualCluster.local(3) as cluster:
        leader, progress = await install_and_withhold_entries(cluster, monkeypatch)
        if has_bug:
            progress.installed = None
        leader.runtime.raft.compact()
        await asyncio.sleep(2)
        monkeypatch.undo()
        await asyncio.sleep(5)
        assert [await host.kv.get("later") for host in cluster.hosts.values()] == [1, 1, 1]
        assert leader.runtime.raft.sender.sent_count == 1 + has_bug
        assert leader.runtime.raft.sender.held_index() is None


async def test_a_receiver_that_never_catches_up_does_not_stop_log_compaction(monkeypatch):
    async with VirtualCluster.local(3, log_map_bytes_max=256 << 20) as cluster:
        leader, _ = await install_and_withhold_entries(cluster, monkeypatch)
        for _ in range(180):
            await leader.kv.put("document", bytes(200_000), timeout=30)
            await asyncio.sleep(0.1)
        assert leader.runtime.raft.journal.bytes_since_base >> 20 <= 24
