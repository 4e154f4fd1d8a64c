"""With no option named, a topic keeps each acknowledged message until its groups have read it."""

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.hosts.topics import backlog, consumer_groups, retention, rows
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import cut_off, values
from tests.hosts.topics.support import assert_compacted, run_for
from tests.scenarios import FAST

pytestmark = pytest.mark.slow

LIMIT_MESSAGES = 20


@pytest.fixture(autouse=True)
def small_default_limit(monkeypatch):
    monkeypatch.setitem(rows.KEPT, "messages_max", LIMIT_MESSAGES)


@asynccontextmanager
async def hosts(count=1, **settings):
    async with VirtualCluster.local(count, **FAST, **settings) as cluster:
        yield cluster, *cluster.hosts.values()


async def stopped_group(topic, name="g", pattern="*"):
    await run_for(0.5, topic.watch(pattern, group=name).work(print))


async def fill(topic, count, subject="n", **options):
    """Publish slowly, and return the acknowledged values."""
    acknowledged = []
    for value in range(count):
        with suppress(quorate.Overloaded):
            await topic.publish(subject, value, **options)
            acknowledged.append(value)
        await pause(0.3)
    await pause(2)
    return acknowledged


async def warnings(host):
    return [one.text for one in (await host.health()).problems if one.kind == "topic_backlog"]


class Seller(quorate.Agent):
    async def sell(self):
        await self.agents.topic("t").publish("n", "sold")


async def test_a_publish_is_strong_unless_it_names_a_weak_level():
    async with hosts(3) as (cluster, a, *_):
        topic = a.topic("t")
        assert (await topic.publish("n", 0)).achieved == "strong"
        assert (await topic.publish("n", 0, session=a.session())).achieved == "strong"
        for option in ({"wait_for": 2}, {"durable": False}):
            with pytest.raises(quorate.UsageError, match="only to weak writes"):
                await topic.publish("n", 0, **option)
        assert (
            await topic.publish("n", 0, wait_for=2, consistency="eventual")
        ).achieved == "eventual"
        assert (
            await topic.publish("n", 0, durable=False, consistency="eventual")
        ).achieved == "eventual"
        cut_off(cluster, a)
        with pytest.raises(quorate.Unavailable):
            await topic.publish("n", 0)


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [1, 3, 5])
async def test_a_full_topic_keeps_unread_messages_and_refuses_publishes(count):
    async with hosts(count) as (_, *members):
        host = members[-1]
        topic = host.topic("t")
        await stopped_group(topic)
        early = await fill(topic, LIMIT_MESSAGES // 2 - 1)
        assert not await warnings(host)
        early += await fill(topic, 1, request_id="first")
        assert ["half full" in text for text in await warnings(host)] == [True]
        late = await fill(topic, LIMIT_MESSAGES)
        assert LIMIT_MESSAGES <= len(early + late) <= LIMIT_MESSAGES + 4
        assert ["refuses" in text for text in await warnings(host)] == [True]
        with pytest.raises(quorate.Overloaded, match=r"group 'g'.*topic\.forget\('g'\)"):
            await topic.publish("n", 0)
        with pytest.raises(quorate.Overloaded):
            await host.agents.get(Seller, "seller").sell()
        await topic.publish("n", 0, request_id="first")  # a repeat needs no room
        assert await values(topic.watch(group="g")) == early + late
        await topic.publish("n", 0)
        await pause(3)
        assert not await warnings(host) and (await topic.info())["messages"] == LIMIT_MESSAGES


def test_a_limit_that_ignores_consumer_groups_is_found(monkeypatch):
    monkeypatch.setattr(retention, "default_limits", lambda *_: {})
    with pytest.raises(quorate.Compacted):
        run(test_a_full_topic_keeps_unread_messages_and_refuses_publishes(1))


@pytest.mark.parametrize("remedy", ["forget", "purge", "delete", "limit"])
async def test_each_remedy_makes_room_at_once(remedy):
    async with hosts() as (_, host):
        topic = host.topic("t")
        await stopped_group(topic)
        assert len(await fill(topic, LIMIT_MESSAGES + 10)) < LIMIT_MESSAGES + 10
        if remedy == "limit":
            topic = host.topic("t", messages_max=LIMIT_MESSAGES)
        else:
            await getattr(topic, remedy)(*["g"] * (remedy == "forget"))
        await topic.publish("n", 0)
        await pause(3)
        assert not await warnings(host)


async def test_a_fast_publisher_is_refused_near_the_size_limit(monkeypatch):
    monkeypatch.setitem(rows.KEPT, "bytes_max", 3 << 20)
    async with hosts() as (_, host):
        topic = host.topic("t")
        await stopped_group(topic)
        with pytest.raises(quorate.Overloaded):
            for _ in range(12):
                await topic.publish("n", bytes(500_000))


async def test_a_weak_publish_is_refused_only_at_twice_the_limit():
    async with hosts() as (_, host):
        topic = host.topic("t")
        await stopped_group(topic)
        acknowledged = await fill(topic, 3 * LIMIT_MESSAGES, consistency="eventual")
        assert 2 * LIMIT_MESSAGES <= len(acknowledged) <= 2 * LIMIT_MESSAGES + 4
        assert await values(topic.watch(group="g")) == acknowledged


async def test_groups_that_need_no_old_message_block_nothing():
    async def handle(message):
        if message.value == 0:
            raise ConnectionError

    async with hosts() as (_, host):
        topic = host.topic("t")
        await stopped_group(topic, "other", "refund.*")
        retry = quorate.Retry(2, delay=600, delay_max=600)
        worker = asyncio.create_task(topic.watch(group="busy", after=0, retry=retry).work(handle))
        assert len(await fill(topic, 3 * LIMIT_MESSAGES)) == 3 * LIMIT_MESSAGES
        assert not await warnings(host) and (await topic.info())["messages"] == LIMIT_MESSAGES + 1
        worker.cancel()


async def test_a_message_in_its_first_attempt_is_kept():
    async with hosts() as (_, host):
        topic = host.topic("t")
        await topic.publish("n", "held")
        holder = topic.watch(group="g", after=0)
        await anext(holder)
        worker = asyncio.create_task(topic.watch(group="g").work(lambda _: None))
        assert len(await fill(topic, 2 * LIMIT_MESSAGES)) == 2 * LIMIT_MESSAGES
        worker.cancel()
        await host.runtime.topics.hand_back(0)
        assert await values(topic.watch(group="g")) == ["held"]


@pytest.mark.parametrize(
    "options", [{"messages_max": LIMIT_MESSAGES}, {"ttl": 3}, {"bytes_max": 1000}]
)
async def test_a_ttl_and_a_limit_that_was_set_drop_unread_messages(options):
    async with hosts() as (_, host):
        topic = host.topic("t", **options)
        await stopped_group(topic)
        assert len(await fill(topic, 2 * LIMIT_MESSAGES)) == 2 * LIMIT_MESSAGES
        await assert_compacted(topic.watch(group="g"))


async def test_a_group_stays_protected_after_a_purge():
    async with hosts() as (_, host):
        topic = host.topic("t")
        await stopped_group(topic)
        await fill(topic, 1)
        await topic.purge()
        assert len(await fill(topic, 2 * LIMIT_MESSAGES)) < 2 * LIMIT_MESSAGES


async def test_a_group_that_fell_behind_before_the_upgrade_is_protected_once_it_reads(monkeypatch):
    async with hosts() as (_, host):
        topic = host.topic("t")
        await stopped_group(topic)
        with monkeypatch.context() as before_the_upgrade:
            for module in (backlog, retention):
                before_the_upgrade.setattr(module, "is_protected", lambda *_: False)
            await fill(topic, LIMIT_MESSAGES + 5)
        assert len(
            await fill(topic, 2 * LIMIT_MESSAGES)
        ) == 2 * LIMIT_MESSAGES and not await warnings(host)
        await run_for(2, topic.watch(group="g").work(lambda _: None))
        assert len(await fill(topic, 2 * LIMIT_MESSAGES)) < 2 * LIMIT_MESSAGES


async def test_of_two_patterns_for_one_group_only_the_first_is_accepted():
    async with hosts(3) as (_, a, b, c):
        workers = [
            asyncio.create_task(host.topic("t").watch(pattern, group="g").work(print))
            for host, pattern in ((a, "x"), (b, "y"), (c, "z"))
        ]
        refused, (accepted,) = await asyncio.wait(workers, timeout=2)
        assert all("forget('g')" in str(task.exception()) for task in refused)
        assert len((await a.topic("t").info())["groups"]) == 1
        accepted.cancel()
        await pause(1)
        await a.topic("t").forget("g")
        await stopped_group(b.topic("t"), pattern="new")


async def test_stored_groups_with_one_name_keep_working():
    async with hosts() as (_, host):
        topic, write = host.topic("t"), host.runtime.topics.background.write
        for pattern in "xy":
            key = rows.key_of(rows.GROUP, "t", rows.id_of("g", pattern))
            await write([], [rows.put(key, ["g", pattern, 1])])
            await topic.publish(pattern, pattern)
        assert [await values(topic.watch(one, group="g")) for one in "xy"] == [["x"], ["y"]]
        with pytest.raises(quorate.UsageError):
            await values(topic.watch("z", group="g"))


def test_a_group_that_ignores_its_namesakes_is_found(monkeypatch):
    monkeypatch.setattr(consumer_groups, "COMPARED_GROUPS_MAX", 0)
    with pytest.raises(pytest.fail.Exception):
        run(test_stored_groups_with_one_name_keep_working())
