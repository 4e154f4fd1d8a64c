"""A leader that cannot make a snapshot for a follower says so, and keeps trying."""

from dataclasses import replace

import pytest

from quorate.core.raft.config import RaftConfig
from quorate.core.storage.snapshot_files import SnapshotStore
from tests.hosts.client.cluster_support import hosts, scenario, until

pytestmark = pytest.mark.processes


@scenario
async def test_a_snapshot_without_disk_space_is_reported_once(monkeypatch, caplog):
    def short_log(config, _):
        return replace(config, trailing_entries=2, compact_slack_entries=2)

    def has_room_at_third_attempt(files, size_bytes):
        attempts.append(size_bytes)
        return len(attempts) > 2

    attempts = []
    monkeypatch.setattr(RaftConfig, "within", short_log)
    async with hosts(3) as cluster:
        await cluster.stop_host("c")
        for number in range(50):
            await cluster.hosts["a"].kv.put("k", number, retry=5)
        journals = [cluster.hosts[name].runtime.folder.journal for name in "ab"]
        await until(lambda: all(one.last_index - one.base_index < 20 for one in journals))
        monkeypatch.setattr(SnapshotStore, "_has_room", has_room_at_third_attempt)
        follower = await cluster.restart("c")
        assert await follower.kv.get("k") == 49
    reports = [text for text in caplog.messages if "needs a snapshot" in text]
    assert reports and len({text.partition("needs")[0] for text in reports}) == len(reports)
