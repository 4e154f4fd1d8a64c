"""A busy watch gets `Compacted` only if it may have missed a change of its own."""

from contextlib import nullcontext

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group import subscriptions
from quorate.core.machine import watch_history
from quorate.hosts.topics import message_index
from quorate.hosts.topics.message_index import Log
from tests.hosts.node.host.support import wait


@pytest.fixture(autouse=True)
def short_history(monkeypatch):
    monkeypatch.setattr(watch_history, "EVENTS_KEEP_BYTES", 200_000)


async def compact(host):
    revision = host.runtime.group.machine.revision + 1
    while host.runtime.group.machine.events_oldest_revision <= revision:
        await host.kv.put("other", bytes(100_000))


def compacted_if(is_expected):
    return pytest.raises(quorate.Compacted) if is_expected else nullcontext()


@pytest.mark.parametrize("is_injected", [False, True])
async def test_watches_of_keys_and_names_outlast_other_changes(is_injected, monkeypatch):
    if is_injected:
        monkeypatch.setattr(subscriptions.RecentChanges, "skip_unchanged", lambda _, at, end: at)
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        watches = host.kv.watch("own/"), host.registry.watch("own/")
        for key in ("own/1", "own/2"):
            await compact(host)
            await host.kv.put(key, 1)
            await host.registry.register(key, 1)
            for watch in watches:
                with compacted_if(is_injected):
                    assert (await anext(watch)).key == key


@pytest.mark.parametrize("how", ["recorded", "forgotten", "before the watch", "in a snapshot"])
async def test_a_missed_change_is_never_skipped(how, monkeypatch):
    monkeypatch.setattr(subscriptions, "RECENT_REVISIONS_MAX", 4)
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        watch = host.kv.watch("own")
        with monkeypatch.context() as patch:
            if how == "in a snapshot":
                patch.setattr(subscriptions.Subscriptions, "on_events", lambda *_: None)
            await host.kv.put("own", "missed")
        if how == "in a snapshot":
            host.runtime.group.subscriptions.on_snapshot_installed()
        elif how == "before the watch":
            watch = host.kv.watch("own", after=watch.cursor)
        await compact(host)
        for number in range(5 if how == "forgotten" else 1):
            await host.kv.put("own", number)
        with pytest.raises(quorate.Compacted):
            await anext(watch)


async def test_an_abandoned_watch_is_no_longer_tracked():
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        before = len(host.runtime.group.subscriptions._everyone())
        host.kv.watch("own")
        await host.kv.put("other", 1)
        assert len(host.runtime.group.subscriptions._everyone()) == before


@pytest.mark.parametrize("is_injected", [False, True])
async def test_a_topic_watch_outlasts_the_retention_of_other_subjects(is_injected, monkeypatch):
    if is_injected:
        monkeypatch.setattr(Log, "_advance_readers", lambda *_: None)
    async with VirtualCluster.local(1) as cluster:
        topic = cluster.hosts["a"].topic("t", messages_max=2)
        quiet, lagging = topic.watch("own"), topic.watch("own*")
        await topic.publish("own", "first", consistency="eventual")
        assert (await anext(quiet)).value == (await anext(lagging)).value == "first"
        for subject in ("other", "own too", "other", "other", "other", "own"):
            await topic.publish(subject, "later", consistency="eventual")
        await wait(3)
        with pytest.raises(quorate.Compacted):
            await anext(lagging)
        with compacted_if(is_injected):
            assert (await anext(quiet)).value == "later"


@pytest.mark.parametrize("how", ["busy", "not yet read", "after a snapshot"])
async def test_a_topic_watch_keeps_the_index_for_as_long_as_it_exists(how, monkeypatch):
    monkeypatch.setattr(message_index, "UNUSED_S", 2)
    monkeypatch.setattr(message_index, "SWEEP_S", 1)
    async with VirtualCluster.local(3) as cluster:
        await cluster.hosts["a"].kv.put("elected", 1)
        host = next(host for host in cluster.hosts.values() if not host.runtime.group.leads)
        topic = host.topic("t", messages_max=2)
        watch = topic.watch("own")
        if how != "not yet read":
            await topic.publish("own", "first", consistency="eventual")
            await anext(watch)
        if how == "after a snapshot":
            host.runtime.topics.on_snapshot_installed()
        await wait(5)
        for subject in ("other", "other", "other", "own"):
            await topic.publish(subject, "later", consistency="eventual")
        await wait(3)
        assert (await anext(watch)).value == "later"
        del watch
        await wait(5)
        assert "t" not in host.runtime.topics.logs.open


async def test_a_message_that_is_dropped_while_the_index_loads_is_not_skipped(monkeypatch):
    async with VirtualCluster.local(3) as cluster:
        await cluster.hosts["a"].topic("t").publish("own", "missed", consistency="eventual")
        await wait(1)
        follower, _, leader = sorted(
            cluster.hosts.values(), key=lambda host: host.runtime.group.leads
        )
        monkeypatch.setattr(follower.runtime.topics.background, "soon", lambda *_: None)
        watch = follower.topic("t").watch("own", after=0)
        await leader.topic("t").purge()
        await leader.topic("t").publish("own", "later", consistency="eventual")
        await wait(1)
        with pytest.raises(quorate.Compacted):
            await anext(watch)
