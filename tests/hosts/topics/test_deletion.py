"""Purging and deleting topics, and what their consumers see."""

import asyncio
from unittest.mock import patch

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.topics import deletion, members, rows, unsequenced
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import cut_off, publish, run_on_hosts, scenario, values
from tests.hosts.topics.support import assert_compacted


def keys(host):
    found = host.runtime.group.machine.kv_range(prefix="", ns=rows.NAMESPACE)
    return [one.key for one in found if not one.key.startswith(rows.STRAND)]


async def with_failures(topic):
    """Leave a dead letter, a message that waits for a retry, and one that nobody has had."""
    await publish(topic, ["dead", "retried", "waiting"])
    for retry in (1, quorate.Retry(5, delay=2)):
        watch = topic.watch(group="g", after=0, retry=retry)
        await anext(watch)
        await watch.fail(ValueError())


@scenario()
async def test_a_purge_keeps_options_groups_and_dead_letters(cluster, a, b, c):
    topic, slow = b.topic("t", ttl=500), c.topic("t").watch()
    await with_failures(topic)
    await publish(topic, range(1200))
    with patch.object(unsequenced, "GATHER_S", 100):
        await topic.publish("n", "without a position", consistency="eventual")
        assert await topic.purge() == 1204
    await publish(topic, ["new"])
    for watch in (slow, c.topic("t").watch(group="g")):
        await assert_compacted(watch)
        assert await values(watch, 3) == ["new"]
    assert [one.message.value for one in await topic.dead_letters()] == ["dead"]
    assert (await a.topic("t").info())["ttl"] == 500


@scenario()
async def test_a_deleted_topic_leaves_nothing_and_can_be_created_again(cluster, a, b, c):
    topic, cursor = b.topic("t", ttl=500), c.topic("t").watch().cursor
    await with_failures(topic)
    await publish(a.topic("t2"), ["other"])
    others = [key for key in keys(a) if "*t2" in key]
    with patch.object(deletion, "REMEMBERED_MS", 3000):
        assert [await c.topic("t").delete() for _ in range(2)] == [True, False]
    await assert_compacted(a.topic("t").watch(after=cursor))
    await pause(5)
    assert keys(a) == others
    await publish(a.topic("t", messages_max=2), range(5))
    await pause(2)
    assert await values(b.topic("t").watch(group="g", after=0)) == [3, 4]
    assert await a.topic("never").delete() is False


class Listener(quorate.Agent):
    @quorate.on("t", agent="listener")
    async def on(self, message):
        await self.agents.topic("seen").publish("n", message.value)


@scenario(Listener)
async def test_waiting_consumers_continue_with_the_new_messages(cluster, a, b, c):
    watches = [b.topic("t").watch(group=group) for group in ("", "g")] + [b.topic("seen").watch()]
    reading = asyncio.gather(*(values(watch, 3) for watch in watches))
    await publish(a.topic("t"), ["old"])
    await pause(1)
    assert await c.topic("t").delete()
    await pause(0.1)
    await publish(a.topic("t"), ["new"])
    assert await reading == [["old", "new"]] * 3


@scenario()
async def test_a_held_message_is_not_retried_and_a_minority_deletes_nothing(cluster, a, b, c):
    await publish(a.topic("t"), ["held"])
    watch = b.topic("t").watch(group="g", after=0)
    await anext(watch)
    cut_off(cluster, c)
    await pause(1)
    with pytest.raises(quorate.Unavailable):
        await c.topic("t").delete()
    assert await a.topic("t").delete()
    await watch.fail(ValueError())
    assert await values(watch, 3) == []


def working(host, seen, busy_s):
    async def handle(message):
        seen.append(message.value)
        await pause(busy_s if message.value == 0 else 0)

    return asyncio.ensure_future(host.topic("t").watch(group="g", after=0).work(handle))


@scenario()
async def test_work_logs_a_purge_and_continues(cluster, a, b, c):
    worker = working(b, seen := [], 2)
    await publish(a.topic("t"), range(10))
    await pause(1)
    with patch.object(members.log, "warning") as warning:
        await a.topic("t").purge()
        await publish(a.topic("t"), ["new"])
        await pause(2)
    assert (seen, worker.done(), warning.call_count) == ([0, "new"], False, 1)
    worker.cancel()


@pytest.mark.parametrize("has_newcomer", [False, True])
@pytest.mark.runner(run=run_on_hosts)
async def test_a_busy_member_gets_what_is_published_after_a_delete(
    cluster, a, b, c, /, has_newcomer
):
    topic, worker = a.topic("t"), working(b, seen := [], 3)
    await publish(topic, [0])
    await pause(1)
    for value in ("deleted", 1):
        assert await topic.delete()
        await publish(topic, [value])
    await publish(topic, [2, 3], consistency="eventual")
    if has_newcomer:
        c.topic("t").watch(group="g")
    await pause(4)
    assert seen == [0, 1, 2, 3]
    assert not rows.under(a.runtime.group.machine, rows.RESTART)
    worker.cancel()


@scenario()
async def test_a_deleted_group_notices_later_drops_unless_it_is_forgotten(cluster, a, b, c):
    topic = a.topic("t")
    watches = [b.topic("t").watch(group=group) for group in ("kept", "forgotten")]
    await pause(1)
    await topic.delete()
    await publish(topic, ["purged"])
    await topic.purge()
    await publish(topic, ["new"])
    await topic.forget("forgotten")
    await assert_compacted(watches[0])
    assert [await values(watch) for watch in watches] == [["new"], []]


@scenario()
async def test_request_ids_outlive_the_topic(cluster, a, b, c):
    for level in ("strong", "eventual"):
        topic = b.topic(level)
        for count in (1, 0):
            await topic.publish("n", 1, consistency=level, request_id="x")
            assert len(await values(topic.watch(after=0))) == count
            await topic.delete()


async def test_an_idle_member_of_a_deleted_group_shares_its_claims_with_a_new_member():
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        old = host.topic("t").watch("*", group="g", after=0)
        await host.topic("t").publish("n", 0, consistency="strong")
        await anext(old)
        await old.done()
        await host.topic("t").delete()
        await asyncio.sleep(70)  # tidy-ok: virtual time, until the indexes are dropped
        assert not host.runtime.topics.has_groups
        new = host.topic("t").watch("*", group="g", after=0)
        for value in (1, 2, 3):
            await host.topic("t").publish("n", value, consistency="strong")
        assert [(await anext(watch)).value for watch in (new, old, new)] == [1, 2, 3]
