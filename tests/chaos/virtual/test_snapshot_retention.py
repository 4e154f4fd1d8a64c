"""A snapshot and its transfer hold disk space only for a limited time."""

import asyncio

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.raft import snapshot_transfer
from quorate.core.raft.snapshot_transfer import SnapshotSender
from tests.scenarios import run_scenario


def leader_log_mib_after_a_receiver_died():
    """The settings keep 16 MiB of old entries, and 30 MB are written."""

    async def scenario():
        async with VirtualCluster.local(3, log_map_bytes_max=256 << 20) as cluster:
            leader = await cluster.leader()
            absent = next(name for name in cluster.hosts if name != leader.id)
            await cluster.kill(absent)
            for number in range(10):
                await leader.kv.put(f"data/{number}", bytes(200_000), timeout=30)
            leader.driver.compact()
            await asyncio.sleep(2)
            await cluster.restart(absent)
            async with asyncio.timeout(20):
                while not leader.driver.sender.sent_count:  # noqa: ASYNC110
                    await asyncio.sleep(0.001)
            await cluster.kill(absent)
            for value in [bytes(200_000)] * 150:
                await leader.kv.put("document", value, timeout=30)
            for _ in range(20):
                await leader.kv.put("small", 1)
                await asyncio.sleep(0.25)
            return leader.driver.journal.bytes_since_base >> 20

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
            assert host.replicated.latest() is not None
            await asyncio.sleep(10)
            assert host.replicated.latest() is None
        assert await host.kv.get("key") == 1


async def test_a_connected_receiver_that_makes_no_progress_does_not_stop_log_compaction():
    async with VirtualCluster.local(3, log_map_bytes_max=256 << 20) as cluster:
        leader = await cluster.leader()
        slow = next(name for name in cluster.hosts if name != leader.id)
        await cluster.kill(slow)
        for number in range(10):
            await leader.kv.put(f"data/{number}", bytes(200_000), timeout=30)
        leader.driver.compact()
        await asyncio.sleep(2)
        leader.driver.sender._send = lambda peer, message: False
        await cluster.restart(slow)
        await asyncio.sleep(3)
        base = leader.driver.journal.base_index
        for _ in range(180):
            await leader.kv.put("document", bytes(200_000), timeout=30)
            await asyncio.sleep(0.1)
        assert leader.driver.sender.held_index() > base + 50
        assert leader.driver.journal.bytes_since_base >> 20 <= 24
