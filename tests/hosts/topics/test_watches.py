"""Publishing at each level, watching, and what is kept."""

import asyncio
from unittest.mock import patch

import pytest

import quorate
from quorate.core.machine.patterns import Pattern
from quorate.core.telemetry.tracing import correlation_id
from quorate.hosts.topics import rows, unsequenced
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import Order, cut_off, heal, publish, read, scenario, values


@scenario()
async def test_strong_messages_have_one_order_from_any_point_on_any_host(cluster, a, b, c):
    live = c.topic("t").watch()
    hosts = enumerate((a, b, c))
    await asyncio.gather(*(publish(host.topic("t"), range(at, 150, 3)) for at, host in hosts))
    first = [(await anext(live)).value for _ in range(70)]
    rest = await values(b.topic("t").watch(after=live.cursor))
    assert sorted(first + rest) == list(range(150))
    assert await values(a.topic("t").watch(after=0)) == first + rest
    assert await values(a.topic("t").watch()) == []


@scenario()
async def test_a_message_has_its_type_and_says_where_it_is_from(cluster, a, b, c):
    watch = b.topic("t", type=Order).watch("paid.*")
    correlation_id.set("req-1")
    await a.topic("t").publish("sent.1", Order(0), consistency="eventual")
    await a.topic("t").publish("paid.1", "no order", consistency="eventual")
    receipt = await a.topic("t").publish(
        "paid.2", Order(2), wait_for=3, session=a.session(), consistency="session"
    )
    assert (receipt.achieved, len(receipt.replicas)) == ("session", 3)
    await a.topic("t").publish("paid.3", Order(3), durable=False, consistency="eventual")
    with pytest.raises(quorate.WrongType):
        await anext(watch)
    one, other = await read(watch)
    assert one == quorate.Message("paid.2", Order(2), "req-1", "t", one.id, one.at, a.id)
    assert other.value == Order(3)


@scenario()
async def test_a_request_id_is_one_message(cluster, a, b, c):
    for level in ("strong", "eventual"):
        versions = set()
        for host in (a, a, b):
            receipt = await host.topic(level).publish("n", 1, consistency=level, request_id="r")
            versions.add(receipt.version)
            await pause(0.2)
        assert [one.id for one in await read(c.topic(level).watch(after=0))] == ["r"]
        assert len(versions) == 1


@scenario()
async def test_a_minority_publishes_and_reads_and_nothing_comes_twice(cluster, a, b, c):
    here, there = c.topic("t").watch(), a.topic("t").watch()
    cut_off(cluster, c)
    await pause(1)
    with pytest.raises(quorate.NoQuorum):
        await publish(c.topic("t"), [0])
    await publish(c.topic("t", ttl=1000), [1, 2], consistency="eventual")
    with patch.object(unsequenced, "WAITING_MESSAGES_MAX", 2), pytest.raises(quorate.Overloaded):
        await c.topic("t").publish("n", 0, consistency="eventual")
    await publish(a.topic("t"), [3])
    assert (await values(here), await values(there)) == ([1, 2], [3])
    moved = b.topic("t").watch(after=here.cursor)
    heal(cluster)
    assert await values(there, 3) == [1, 2]
    assert await values(here) == await values(moved) == [3]
    assert here.cursor == there.cursor
    assert await a.runtime.stores.request_handler.store(unsequenced.STORE).keys() == []


@scenario()
async def test_eventual_messages_outlive_their_host_and_a_restart(cluster, a, b, c):
    await b.topic("t").publish("n", 0, consistency="eventual")
    await pause(1)
    cut_off(cluster, c)
    await c.topic("t").publish("n", 2, consistency="eventual")
    await cluster.kill(c)
    heal(cluster)
    with patch.object(unsequenced, "GATHER_S", 100):
        await b.topic("t").publish("n", 1, wait_for=2, consistency="eventual")
    await cluster.kill(b)
    await cluster.restart(c.id)
    assert sorted(await values(a.topic("t").watch(after=0, group="g"), 8)) == [0, 1, 2]


@scenario()
async def test_the_oldest_go_by_count_size_and_age(cluster, a, b, c):
    await publish(b.topic("count", messages_max=5), range(300))
    await publish(b.topic("size", bytes_max=2_500_000), [bytes(999_990)] * 3)
    await publish(b.topic("age", ttl=6), [1])
    await cluster.kill(a)
    await pause(4)
    await publish(c.topic("age"), [2])
    await pause(3)
    assert await values(c.topic("age").watch(after=0)) == [2]
    assert await values(c.topic("count").watch(after=0)) == list(range(295, 300))
    assert (await c.topic("size").info())["messages"] == 2
    kept = rows.under(c.runtime.group.machine, rows.MESSAGE, "count").values()
    assert sum(len(rows.decode_stored(data).values) for _, data in kept) == 5


@scenario()
async def test_a_lagging_watch_is_notified_and_a_waiting_one_does_not_lag(cluster, a, b, c):
    topic = b.topic("t", messages_max=2)
    slow, rare = topic.watch(), asyncio.ensure_future(anext(topic.watch("rare")))
    await publish(topic, range(9))
    await pause(2)
    with pytest.raises(quorate.Compacted):
        await anext(slow)
    assert await values(slow) == [7, 8]
    await topic.publish("rare", "now")
    assert (await rare).value == "now"


@scenario()
async def test_listeners_of_other_subjects_and_topics_cost_nothing(cluster, a, b, c):
    patterns = [form.format(n) for n in range(334) for form in ("u{}.*", "*.u{}", "n*.u{}")]
    others = [asyncio.ensure_future(anext(b.topic("t").watch(one))) for one in patterns]
    await pause(0.1)
    with patch.object(Pattern, "matches", autospec=True, side_effect=Pattern.matches) as matches:
        for level in ("strong", "eventual"):
            await publish(b.topic("t"), range(10), consistency=level)
        await pause(2)
    assert c.statistics()["agents"]["topics"]["in_order"] == 0
    await cluster.stop_host(b)
    ends = await asyncio.gather(*others, return_exceptions=True)
    assert {type(one) for one in ends} == {quorate.Stopped}
    assert matches.call_count == 0


@scenario()
async def test_mistakes_are_refused_before_anything_is_sent(cluster, a, b, c):
    topic = a.topic("t", type=bytes)
    for said, call in {
        "contains a star": lambda: topic.publish("a.*", b""),
        "non-empty": lambda: topic.publish("", b""),
        "over 256 bytes": lambda: topic.publish("s" * 257, b""),
        "the limit is 1000000": lambda: topic.publish("s", bytes(1_000_000)),
        "is not a valid bytes": lambda: topic.publish("s", 1),
        "topic 't': there is no option": lambda: topic.publish("s", b"", level="strong"),
        "crdt": lambda: topic.publish("s", b"", consistency="crdt"),
        "cluster's own": lambda: a.topic("quorate").publish("s", 1),
        "takes the cursor": lambda: topic.watch(after="yesterday"),
        "over 128 bytes": lambda: a.topic("t" * 129),
        "positive number": lambda: a.topic("t", ttl=float("nan")),
        "one star": lambda: quorate.on("t", "paid", agent="cart:{key}"),
        "handler takes": lambda: quorate.on("t")(lambda self: None),
    }.items():
        with pytest.raises(quorate.UsageError, match=said):
            await call()
    assert await read(topic.watch(after=0)) == []
