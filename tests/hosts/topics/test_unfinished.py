"""A default limit deletes only finished messages, counts only unfinished ones, and then refuses."""

import asyncio
import random

import pytest

import quorate
from quorate.chaos.virtual.cluster import run
from quorate.hosts.agents.model import durable_message
from quorate.hosts.topics import backlog, retention, routing, rows, unfinished
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import values
from tests.hosts.topics.support import assert_compacted, run_for
from tests.hosts.topics.test_safe_defaults import (
    LIMIT_MESSAGES,
    fill,
    hosts,
    stopped_group,
    warnings,
)

pytestmark = pytest.mark.slow

TTL_S = 20


@pytest.fixture(autouse=True)
def small_default_limits(monkeypatch):
    monkeypatch.setitem(rows.KEPT, "messages_max", LIMIT_MESSAGES)
    monkeypatch.setattr(durable_message, "DEAD_BYTES_MAX", 5000)


@pytest.fixture
def short_default_ttl(monkeypatch):
    monkeypatch.setitem(rows.KEPT, "ttl", TTL_S)


def fail(_):
    raise ConnectionError


def stored_values(host):
    """Return the values that the topic's rows hold on disk."""
    records = host.runtime.group.machine.kv_rows(rows.key_of(rows.MESSAGE, "t", ""), rows.NAMESPACE)
    return [value for one in records for value in rows.read_stored(one.value).values if value]


async def old_warnings(host):
    return [one.text for one in (await host.health()).problems if one.kind == "topic_old_messages"]


async def publish_packs(topic, count):
    """Publish packs of ten messages. Return the values of the refunds, two in the first packs."""
    refunds = []
    for first in range(0, 10 * count, 10):
        some = dict.fromkeys(range(first, first + 10), "scan")
        if first < 30:
            refunds += (chosen := [first + 3, first + 7])
            some |= dict.fromkeys(chosen, "refund")
        await asyncio.gather(*(topic.publish(subject, value) for value, subject in some.items()))
        await pause(1.5)
    return refunds


async def test_unread_messages_neither_pin_nor_count_the_handled_ones():
    async with hosts(3) as (cluster, a, b, c):
        topic = a.topic("t")
        for name in ("refunds", "audit"):
            await stopped_group(topic, name, "refund")
        worker = asyncio.create_task(topic.watch("scan", group="scans").work(lambda _: None))
        refunds = await publish_packs(topic, 7)
        assert not await warnings(a)
        assert len(stored_values(c)) == LIMIT_MESSAGES + len(refunds)
        assert await values(topic.watch(after=0)) == list(range(50, 70))
        worker.cancel()
        b.runtime.topics.logs.forget()  # the index is loaded from the rows, as after a restart
        assert await values(b.topic("t").watch("refund", group="refunds")) == refunds
        await pause(2)
        assert len(stored_values(c)) == LIMIT_MESSAGES + len(refunds)
        await cluster.kill(leader := await cluster.leader())
        survivor = next(host for host in (a, b, c) if host is not leader)
        await pause(3)
        assert await values(survivor.topic("t").watch("refund", group="audit"), 3) == refunds
        assert len(stored_values(survivor)) == LIMIT_MESSAGES
        assert (await survivor.topic("t").info())["messages"] == LIMIT_MESSAGES


@pytest.mark.parametrize("remedy", ["purge", "limit", "forget"])
async def test_messages_that_were_kept_can_be_discarded(remedy):
    async with hosts() as (_, host):
        topic = host.topic("t")
        await stopped_group(topic, pattern="refund")
        await publish_packs(topic, 6)
        if remedy == "limit":
            await host.topic("t", messages_max=LIMIT_MESSAGES).info()
        else:
            await getattr(topic, remedy)(*["g"] * (remedy == "forget"))
        await pause(2)
        assert len(stored_values(host)) == (0 if remedy == "purge" else LIMIT_MESSAGES)
        if remedy != "forget":
            await assert_compacted(topic.watch("refund", group="g"))


async def test_before_the_switch_the_floor_stays_before_an_unread_message():
    async with hosts(command_version_max=12) as (_, host):
        topic = host.topic("t")
        await stopped_group(topic, pattern="refund")
        await topic.publish("refund", "ann")
        assert len(await fill(topic, 2 * LIMIT_MESSAGES)) < 2 * LIMIT_MESSAGES
        assert (await anext(topic.watch(after=0))).value == "ann"
        assert await values(topic.watch("refund", group="g")) == ["ann"]
        await topic.publish("n", 0)


async def test_old_messages_stay_and_health_warns_until_they_are_gone(short_default_ttl):
    async with hosts() as (_, host):
        topic = host.topic("t")
        await stopped_group(topic, "night", "refund")
        await stopped_group(topic, "idle", "nothing")
        for subject in ("refund", "bad", "scan"):
            await topic.publish(subject, subject)
        await run_for(1, topic.watch("bad", group="failing", after=0, retry=1).work(fail))
        await pause(TTL_S - 3)
        assert (await host.health()).ok
        await pause(6)
        unread, dead = await old_warnings(host)
        assert "group 'night' has not read" in unread and "dead letters of group 'failing'" in dead
        assert len(stored_values(host)) == 1
        assert await values(topic.watch("refund", group="night")) == ["refund"]
        await pause(2)
        assert await old_warnings(host) == [dead] and not stored_values(host)
        machine = host.runtime.group.machine
        assert list(rows.topics_of(machine)) == ["t"]
        (letter,) = await topic.dead_letters()
        assert [await topic.discard(letter.id) for _ in range(2)] == [True, False]
        await pause(2)
        assert (await host.health()).ok and not list(rows.topics_of(machine))


async def test_discarding_a_dead_letter_that_was_retried_keeps_its_message():
    async with hosts() as (_, host):
        topic = host.topic("t", messages_max=1)
        await topic.publish("n", "bad")
        await run_for(1, topic.watch("n", group="g", after=0, retry=1).work(fail))
        await fill(topic, 1, "other")
        (letter,) = await topic.dead_letters()
        assert await topic.retry(letter.id) and not await topic.discard(letter.id)
        assert await values(topic.watch("n", group="g")) == ["bad"]


@pytest.mark.parametrize("options", [{}, {"messages_max": 3}])
async def test_a_group_whose_dead_letters_are_full_loses_nothing(options):
    async with hosts() as (_, host):
        topic = host.topic("t", **options)
        worker = asyncio.create_task(topic.watch(group="g", after=0, retry=1).work(fail))
        acknowledged = await fill(topic, LIMIT_MESSAGES)
        worker.cancel()
        assert 8 <= len(acknowledged) <= 14
        assert ["dead letters of group 'g'" in text for text in await warnings(host)] == [True]
        with pytest.raises(quorate.Overloaded, match="topic discard"):
            await topic.publish("n", 0)
        for letter in await topic.dead_letters():
            await topic.retry(letter.id)
        assert await values(topic.watch(group="g")) == acknowledged
        await topic.publish("n", 0)
        await pause(2)
        assert (await host.health()).ok


async def test_messages_that_wait_for_a_retry_count():
    async with hosts() as (_, host):
        topic = host.topic("t")
        retry = quorate.Retry(2, delay=600, delay_max=600)
        worker = asyncio.create_task(topic.watch(group="g", after=0, retry=retry).work(fail))
        assert len(await fill(topic, 2 * LIMIT_MESSAGES)) <= LIMIT_MESSAGES + 4
        worker.cancel()


class Archive(quorate.Agent):
    is_up = True

    @quorate.on("t", "n", agent="archive", retry=quorate.Retry(1000, delay=1, delay_max=1))
    async def store(self, message):
        if not Archive.is_up:
            raise ConnectionError
        await self.state.put("seen", [*await self.seen(), message.value])

    async def seen(self):
        return await self.state.get("seen") or []


async def test_a_handler_that_falls_behind_makes_the_topic_refuse_and_loses_nothing(monkeypatch):
    monkeypatch.setattr(routing, "BEHIND_MESSAGES_MAX", 2)
    monkeypatch.setattr(routing, "CHECK_EVERY", 1)
    async with hosts() as (_, host):
        topic = host.topic("t")
        archive = await host.agents.start(Archive, "archive")
        handled = await fill(topic, LIMIT_MESSAGES + 5)
        assert len(handled) == LIMIT_MESSAGES + 5 and not await warnings(host)
        with monkeypatch.context() as outage:
            outage.setattr(Archive, "is_up", False)
            handled += await fill(topic, 5)
            await fill(topic, LIMIT_MESSAGES, "other")
            handled += (late := await fill(topic, LIMIT_MESSAGES + 5))
            assert len(late) < LIMIT_MESSAGES
            assert ["'archive'" in text for text in await warnings(host)] == [True]
        await pause(4)
        assert await archive.seen() == handled and (await host.health()).ok
        await topic.publish("n", 0)


@pytest.mark.parametrize("remedy", ["purge", "catch up"])
async def test_health_warns_of_old_messages_for_a_handler_until_they_are_gone(monkeypatch, remedy):
    monkeypatch.setitem(rows.KEPT, "ttl", TTL_S)
    async with hosts() as (_, host):
        topic = host.topic("t")
        archive = await host.agents.start(Archive, "archive")
        await topic.publish("n", 0)
        await pause(TTL_S - 5)
        monkeypatch.setattr(Archive, "is_up", False)
        await topic.publish("n", 1)
        await topic.publish("n", 2)
        await pause(TTL_S - 5)
        assert not await old_warnings(host)
        await pause(8)
        assert ["'archive'" in text for text in await old_warnings(host)] == [True]
        if remedy == "purge":
            await topic.purge()
        Archive.is_up = True
        await topic.publish("n", 3)
        await pause(4)
        assert await archive.seen() == ([0, 3] if remedy == "purge" else [0, 1, 2, 3])
        assert not await old_warnings(host) and not host.agents.dead_letters()


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.heavy) for seed in range(1, 8))]
)
async def test_groups_that_read_at_random_get_every_acknowledged_message(seed, monkeypatch):
    monkeypatch.setitem(rows.KEPT, "ttl", 5)
    rng = random.Random(seed)
    patterns = ("a*", "*b", "ab", "c")
    published, handled = [], {pattern: [] for pattern in patterns}

    async def read(host, pattern, seconds):
        async def handle(message):
            await pause(0.05)
            handled[pattern].append(message.value)

        watch = host.topic("t").watch(pattern, group=pattern.replace("*", "-"))
        await run_for(seconds, watch.work(handle))

    async def publish(topic, subject, value):
        await topic.publish(subject, value)
        published.append((subject, value))

    async with hosts(3) as (_, *members):
        for pattern in patterns:
            await read(members[0], pattern, 0.5)
        for first in range(0, 300, 10):
            topic = rng.choice(members).topic("t")
            subjects = rng.choices(("a", "b", "ab", "c", "x"), (1, 1, 1, 1, 12), k=10)
            sent = (publish(topic, subject, first + at) for at, subject in enumerate(subjects))
            await asyncio.gather(*sent, return_exceptions=True)
            await read(rng.choice(members), rng.choice(patterns), rng.random())
            if rng.random() < 0.2:
                rng.choice(members).runtime.topics.on_snapshot_installed()
        await asyncio.gather(*(read(members[0], pattern, 8) for pattern in patterns))
        assert len(published) > 4 * LIMIT_MESSAGES and not stored_values(members[0])
    matching = {"a*": ("a", "ab"), "*b": ("b", "ab"), "ab": ("ab",), "c": ("c",)}
    for pattern, subjects in matching.items():
        expected = sorted(value for subject, value in published if subject in subjects)
        assert sorted(handled[pattern]) == expected


def keeps_the_whole_pack(self, slots):
    return self


def ignores_claims(self, log, cache, groups):
    return True


def ignores_the_ttl(machine, topic):
    return {name: rows.KEPT[name] for name in ("messages_max", "bytes_max")}


BUGS = {
    "pack": (
        (rows.Pack, "with_only", keeps_the_whole_pack),
        lambda _: test_unread_messages_neither_pin_nor_count_the_handled_ones(),
    ),
    "switch": (
        (backlog, "CALL_RULES_VERSION", 12),
        lambda _: test_before_the_switch_the_floor_stays_before_an_unread_message(),
    ),
    "ttl": (
        (retention, "default_limits", ignores_the_ttl),
        lambda patch: test_old_messages_stay_and_health_warns_until_they_are_gone(
            patch.setitem(rows.KEPT, "ttl", TTL_S)
        ),
    ),
    "dead": (
        (backlog.Backlogs, "_add_dead", lambda *_: None),
        lambda _: test_a_group_whose_dead_letters_are_full_loses_nothing({}),
    ),
    "claims": (
        (backlog.Backlogs, "_update_claimed", ignores_claims),
        lambda _: test_messages_that_wait_for_a_retry_count(),
    ),
    "age for handlers": (
        (unfinished, "read_message", lambda _: None),
        lambda patch: test_health_warns_of_old_messages_for_a_handler_until_they_are_gone(
            patch, "purge"
        ),
    ),
    "handlers": (
        (unfinished.RoutedMessages, "add", lambda *_: None),
        test_a_handler_that_falls_behind_makes_the_topic_refuse_and_loses_nothing,
    ),
}


@pytest.mark.parametrize("name", BUGS)
def test_an_injected_bug_is_found(monkeypatch, name):
    bug, scenario = BUGS[name]
    monkeypatch.setattr(*bug)
    with pytest.raises((AssertionError, ValueError), match=r"assert|not enough values"):
        run(scenario(monkeypatch))
