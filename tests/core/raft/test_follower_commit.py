"""A voter commits by itself what it and the leader have on disk, but only if that is safe."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.raft.follower import Follower
from quorate.core.raft.leader import Leadership
from tests.core.raft.mutation import edit_method
from tests.hosts.runs.hosts import pause
from tests.scenarios import run_scenario


@asynccontextmanager
async def unacknowledged(hosts=3):
    """Yield a cluster whose leader commits nothing more itself."""
    async with VirtualCluster.local(hosts) as cluster:
        await cluster.hosts["a"].kv.put("key", "old")
        await pause(2)
        leader, follower, *_ = sorted(
            cluster.hosts.values(), key=lambda host: not host.runtime.group.leads
        )
        leader.runtime.raft.node.leadership.rtt_s = lambda peer: 0.002
        leader.runtime.raft.node.leadership.commit_by_majority = lambda: None
        try:
            yield SimpleNamespace(leader=leader, follower=follower, world=cluster.world)
        finally:
            del leader.runtime.raft.node.leadership.commit_by_majority


async def commits(lab):
    node = lab.follower.runtime.raft.node
    before = node.commit_index
    await asyncio.gather(lab.follower.kv.put("key", "new", timeout=0.2), return_exceptions=True)
    return node.commit_index > before


def slow_down(lab, host, latency_s=0.3):
    disk = lab.world.machines[host.id].disk.model
    disk.latency_min_s = disk.latency_max_s = latency_s


async def reads_see_what_the_follower_acknowledged():
    async with unacknowledged() as lab:
        await lab.follower.kv.put("key", "new")
        (read,) = await asyncio.gather(lab.leader.kv.get("key", timeout=1), return_exceptions=True)
        assert isinstance(read, quorate.Timeout)


async def two_of_five_commit_nothing():
    async with unacknowledged(5) as lab:
        assert not await commits(lab)


async def the_leaders_disk_must_have_the_entry():
    async with unacknowledged() as lab:
        slow_down(lab, lab.leader)
        assert not await commits(lab)


async def the_followers_disk_must_have_the_entry():
    async with unacknowledged() as lab:
        slow_down(lab, lab.follower)
        assert not await commits(lab)


async def a_folder_in_doubt_does_not_count():
    async with unacknowledged() as lab:
        lab.follower.runtime.raft.journal.set_doubt("a copy")
        lab.follower.runtime.raft.node.follower._doubt_until = 1 << 30
        assert not await commits(lab)


async def a_folder_stays_in_doubt_without_what_it_may_have_committed():
    async with unacknowledged() as lab:
        slow_down(lab, lab.follower, 2)
        assert not await commits(lab)
        lab.follower.runtime.raft.journal.set_doubt("a copy")
        await pause(1)
        assert lab.follower.runtime.raft.journal.doubt


async def a_replaced_folder_does_not_count():
    async with unacknowledged() as lab:
        lab.follower.runtime.raft.journal.folder_id = "another"
        leadership = lab.leader.runtime.raft.node.leadership
        leadership.progress_of = lambda peer, folder: leadership.progress[peer]  # not noticed yet
        assert not await commits(lab)


async def the_leaders_membership_must_be_committed():
    async with unacknowledged() as lab:
        lab.leader.runtime.raft.node.configuration_index = (
            lab.leader.runtime.raft.node.commit_index + 1
        )
        assert not await commits(lab)


async def the_followers_membership_must_be_committed():
    async with unacknowledged() as lab:
        lab.follower.runtime.raft.node.configuration_index = (
            lab.follower.runtime.raft.node.commit_index + 1
        )
        assert not await commits(lab)


ANNOUNCE, COMMIT = (Leadership, "_announce_sync"), (Follower, "_commit_with_leader")
EARLY_READ_POINT = (Leadership, "replicate", "self.synced_index", "0")
BUGS = {
    reads_see_what_the_follower_acknowledged: EARLY_READ_POINT,
    two_of_five_commit_nothing: (*ANNOUNCE, "quorum == 2", "quorum >= 2"),
    the_leaders_disk_must_have_the_entry: (*ANNOUNCE, "durable_last", "last_index"),
    the_followers_disk_must_have_the_entry: (*COMMIT, "durable_last", "last_index"),
    a_folder_in_doubt_does_not_count: (*COMMIT, "journal.doubt", "False"),
    a_folder_stays_in_doubt_without_what_it_may_have_committed: EARLY_READ_POINT,
    a_replaced_folder_does_not_count: (*COMMIT, "node.is_voter", "True"),
    the_leaders_membership_must_be_committed: (*ANNOUNCE, "is_settled and", ""),
    the_followers_membership_must_be_committed: (*COMMIT, "is_settled and", ""),
}
"""For each safety condition: a method, and the edit that removes the condition from it."""


@pytest.mark.parametrize("condition", BUGS)
def test_a_safety_condition_holds(condition):
    run_scenario(condition())


@pytest.mark.parametrize("condition", BUGS)
def test_the_removal_of_a_safety_condition_is_caught(condition, monkeypatch):
    edit_method(monkeypatch, *BUGS[condition])
    with pytest.raises(AssertionError):
        run_scenario(condition())
