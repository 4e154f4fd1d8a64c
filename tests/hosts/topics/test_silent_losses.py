"""Limits and repeated handlers that lose or repeat work are reported, and nothing else is."""

import asyncio
from contextlib import nullcontext

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.telemetry import usage_warnings
from quorate.hosts.agents.model import durable_message
from tests.hosts.runs.hosts import pause
from tests.hosts.test_repeated_work import Wallet

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def no_earlier_warnings(monkeypatch):
    monkeypatch.setattr(usage_warnings, "warned", {})


def on_host(scenario):
    async def main():
        async with VirtualCluster.local(1) as cluster:
            return await scenario(cluster.hosts["a"])

    return run(main())


def injected(monkeypatch, target, bug):
    """Inject the bug if there is a target, and expect the block to notice."""
    if target:
        monkeypatch.setattr(f"quorate.hosts.{target}", bug)
    return pytest.raises(AssertionError) if target else nullcontext()


async def deletions(host):
    return [one.text for one in (await host.health()).problems if one.kind == "messages_deleted"]


async def fail(_):
    raise ConnectionError


class Account(quorate.Agent):
    @quorate.on("payments", "*", agent="account:{key}", retry=1)
    async def paid(self, message):
        raise ConnectionError

    async def refuse(self, text):
        raise ConnectionError

    async def credit(self):
        pass


class Page(quorate.Agent):
    @quorate.on("clicks", "*", agent="page:{key}", retry=1)
    async def clicked(self, message):
        raise KeyError

    async def refuse(self, text):
        raise KeyError


@pytest.mark.parametrize("bug", ["", "topics.group_index.DEAD_OVERHEAD_BYTES"])
def test_the_clusters_own_topic_keeps_dead_letters_up_to_a_size(monkeypatch, caplog, bug):
    monkeypatch.setattr(durable_message, "DEAD_BYTES_MAX", 55_000)

    async def scenario(host):
        topic = host.topic("quorate")
        worker = asyncio.create_task(topic.watch("?*", group="g", after=0, retry=1).work(fail))
        await pause(1)
        for count in range(1, 9):
            host.runtime.topics.emit(f"?{count}", {"text": "x" * 10_000})
            await pause(1)
            assert len(await deletions(host)) == (count > 5)
        assert [one.message.subject[1] for one in await topic.dead_letters()] == list("45678")
        await pause(601)
        assert not await deletions(host)
        worker.cancel()

    with injected(monkeypatch, bug, -10_000):
        on_host(scenario)
        assert any(one.levelname == "ERROR" and "deleted" in one.message for one in caplog.records)


@pytest.mark.parametrize("bug", ["", "agents.reminders.stored_dead_letters.owner_of"])
@pytest.mark.parametrize("is_stored", [True, False])
def test_one_class_does_not_fill_the_room_for_dead_letters_of_another(monkeypatch, bug, is_stored):
    monkeypatch.setattr(durable_message, "DEAD_BYTES_MAX", 55_000)

    async def scenario(host):
        account = await host.agents.start(Account, name="account:1")
        page = await host.agents.start(Page, name="page:1")
        for topic, count in (("payments", 2), ("clicks", 9)):
            assert not await deletions(host)
            proxy = (account if count == 2 else page).options(delivery="at_least_once", retry=1)
            for _ in range(count):
                if is_stored:
                    await host.topic(topic).publish("1", "x" * 10_000, consistency="strong")
                else:
                    proxy.tell.refuse("x" * 10_000)
            await pause(120)
        targets = [letter.target for letter in host.agents.dead_letters()]
        assert targets == ["account:1"] * 2 + ["page:1"] * 9
        assert not await deletions(host)
        full = [one for one in (await host.health()).problems if one.kind == "dead_letters_full"]
        assert ["Page" in problem.text for problem in full] == [True]

    with injected(monkeypatch, bug, lambda *_: "all"):
        on_host(scenario)


@pytest.mark.parametrize("bug", ["", "topics.retention.warn_once"])
def test_dropping_unread_messages_is_reported(monkeypatch, usage_log, bug):
    async def scenario(host):
        topic = host.topic("orders", messages_max=5)
        groups = {"idle": "*", "busy": "*", "other": "refund"}
        workers = [
            asyncio.create_task(topic.watch(pattern, group=name).work(lambda _: None))
            for name, pattern in groups.items()
        ]
        await pause(1)
        workers[0].cancel()
        workers[2].cancel()
        for count in range(10):
            await topic.publish("paid", count, consistency="strong")
            await pause(2)
            if count == 3:
                await topic.purge()
            assert len(await deletions(host)) == (count == 9)
        workers[1].cancel()
        assert ["'idle'" in text for text in usage_log()] == [True]

    with injected(monkeypatch, bug, lambda *_: None):
        on_host(scenario)


@pytest.mark.parametrize("source", ["queue", "topic"])
@pytest.mark.parametrize("options", [{}, {"request_id": "r"}])
def test_exactly_once_takes_effect_once_in_a_retried_handler(usage_log, source, options):
    async def scenario(host):
        wallet, attempts = host.agents.get(Wallet, "wallet"), []
        other = host.agents.get(Wallet, "other")

        async def handle(_):
            await host.queue("payouts").put(1, delivery="exactly_once", **options)
            await wallet.options(delivery="exactly_once", **options).add("ask")
            other.options(delivery="exactly_once", **options).tell.add("tell")
            attempts.append(1)
            if len(attempts) < 3:
                raise ConnectionError

        queue, topic = host.queue("q"), host.topic("t")
        consumer = queue if source == "queue" else topic.watch(group="g", after=0)
        worker = asyncio.create_task(consumer.work(handle))
        await queue.put(1)
        await topic.publish("s", 1)
        await pause(10)
        worker.cancel()
        assert len(attempts) == 3 and (await host.queue("payouts").describe())["put_total"] == 1
        assert await wallet.read("ask") == await other.read("tell") == 1

    on_host(scenario)
    assert not usage_log()
