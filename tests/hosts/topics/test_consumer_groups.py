"""Consumer groups: watches that share a topic's messages."""

import asyncio

import pytest

import quorate
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import publish, scenario, values


@scenario()
async def test_each_message_goes_to_one_member_of_each_group(cluster, a, b, c):
    done = []

    async def work(host):
        async for message in host.topic("t").watch("n", group="g"):
            done.append((message.value, host.id))
            await pause(0.1)

    workers = [asyncio.ensure_future(work(host)) for host in (a, b, b, c)]
    other = c.topic("t").watch(group="other")
    await publish(a.topic("t"), range(30), consistency="eventual")
    assert sorted(await values(other, 2)) == sorted(dict(done)) == list(range(30))
    assert len(done) == 30 and {host for _, host in done} == set("abc")
    for worker in workers:
        worker.cancel()
    await publish(a.topic("t"), [30])
    assert await a.topic("t").forget("other")
    left = {"name": "g", "pattern": "n", "waiting": 1, "taken": 0}
    assert (await a.topic("t").info())["groups"] == [left]


@scenario(session_lease_s=2)
async def test_an_unfinished_message_is_redelivered(cluster, a, b, c):
    await publish(a.topic("t"), range(4))
    dies, leaves, ends = (host.topic("t").watch(group="g", after=0) for host in (a, b, c))
    assert (await anext(dies)).value == 0
    async for _ in ends:
        await ends.done()
        break
    async for _ in leaves:
        break
    await cluster.kill(a)
    assert sorted(await values(c.topic("t").watch(group="g"), 6)) == [0, 2, 3]


@scenario()
async def test_a_message_that_always_fails_holds_nothing_up(cluster, a, b, c):
    failures, seen = a.topic("quorate").watch("topics.*"), []

    async def work():
        while True:
            async for message in b.topic("t").watch(group="g", after=0):
                seen.append(message.value)
                if message.value == "bad":
                    break

    await publish(a.topic("t"), ["bad", "good"])
    worker = asyncio.ensure_future(work())
    assert (await anext(failures)).value["why"] == "group 'g' made 8 attempts"
    assert seen.count("bad") == 8 and "good" in seen[:3]
    worker.cancel()


@scenario()
async def test_a_cancelled_wait_costs_a_message_no_attempt(cluster, a, b, c):
    watch = b.topic("t").watch(group="g")
    await publish(a.topic("t"), [1])
    for _ in range(12):
        assert await values(watch, 0.0001) == []
        await pause(0.2)
    assert await values(watch) == [1]


@scenario()
async def test_a_group_is_notified_of_its_own_dropped_messages(cluster, a, b, c):
    topic = b.topic("t", messages_max=2)
    slow, rare = topic.watch("n", group="g"), topic.watch("rare", group="h")
    await publish(topic, range(9))
    await publish(topic, ["now"], "rare")
    await pause(2)
    with pytest.raises(quorate.Compacted):
        await anext(slow)
    assert (await values(slow), await values(rare)) == ([8], ["now"])
