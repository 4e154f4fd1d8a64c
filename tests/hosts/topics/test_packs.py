"""Messages that are published together share a row, and behave like single messages."""

import asyncio

import pytest

import quorate
from quorate.hosts.topics import rows
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import cut_off, publish, read, scenario, values

LEVELS = ("strong", "eventual")


def stored(host, topic):
    return [
        rows.decode_stored(one[1])
        for one in rows.under(host.runtime.group.machine, "m", topic).values()
    ]


@scenario()
async def test_concurrent_messages_share_rows_and_keep_their_order(cluster, a, b, c):
    for level in LEVELS:
        topic, live = b.topic(level), c.topic(level).watch()
        await topic.publish("n", -1, consistency=level, request_id="first")
        await pause(1)
        ids = [None] * 290 + ["r"] + [None] * 9
        receipts = await asyncio.gather(
            *(topic.publish("n", n, consistency=level, request_id=ids[n]) for n in range(300))
        )
        first = [await anext(live) for _ in range(70)]
        found = first + await read(a.topic(level).watch(after=live.cursor))
        assert [one.value for one in found] == list(range(-1, 300))
        assert found == await read(c.topic(level).watch(after=0))
        assert len({one.id for one in found}) == 301
        assert len({one.dot for one in receipts}) == 300
        assert len(stored(a, level)) <= 6


@scenario()
async def test_a_pack_that_is_dropped_in_part_keeps_its_ids(cluster, a, b, c):
    await publish(b.topic("t"), [-1])
    await publish(b.topic("t"), range(50))
    before = await read(a.topic("t").watch(after=0))
    for count in (20, 7):
        await b.topic("t", messages_max=count).info()
        await pause(2)
    for host in (a, c):  # one has followed the rewrites, and one loads the result
        assert await read(host.topic("t").watch(after=0)) == before[-7:]
    assert [len(one.values) for one in stored(a, "t")] == [7]


@scenario()
async def test_each_caller_has_its_own_cancellation_and_error(cluster, a, b, c):
    topic = c.topic("t")
    await publish(topic, [-1])
    calls = [asyncio.ensure_future(topic.publish("n", n, consistency="strong")) for n in range(3)]
    await asyncio.sleep(0)
    calls[0].cancel()
    await asyncio.gather(*calls[1:])
    assert await values(topic.watch(after=0)) == [-1, 1, 2]
    cut_off(cluster, c)
    await pause(1)
    calls = [topic.publish("n", n, consistency="strong") for n in range(3)]
    errors = await asyncio.gather(*calls, return_exceptions=True)
    assert [type(one) for one in errors] == [quorate.NoQuorum] * 3
    for timeout in (-1, [1], "1"):
        with pytest.raises(quorate.UsageError, match="timeout must be"):
            await topic.publish("n", 0, timeout=timeout, consistency="eventual")
