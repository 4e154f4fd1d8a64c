"""A consumer that misses dropped messages is told, wherever it started."""

from unittest.mock import patch

import pytest

from quorate.hosts.topics.retention import Retention
from quorate.hosts.topics.topics import Topics
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import publish, scenario, values
from tests.hosts.topics.support import assert_compacted


@scenario()
async def test_from_zero_by_count_size_and_age(cluster, a, b, c):
    for name, limit in {"messages_max": 2, "bytes_max": 300, "ttl": 1}.items():
        topic = b.topic(name, **{name: limit})
        watches = [topic.watch("n*", after=0, group=group) for group in ("", "g")]
        await publish(topic, range(9))
        await pause(4)
        kept = await values(topic.watch(after=0))
        for watch in watches:
            await assert_compacted(watch)
            assert await values(watch) == kept
        assert await values(topic.watch(after=0, group="late")) == kept and len(kept) < 9


@scenario()
async def test_a_new_group_at_an_old_cursor(cluster, a, b, c):
    topic = b.topic("t", messages_max=2)
    cursor = topic.watch().cursor
    await publish(topic, range(9))
    await pause(3)
    watch = topic.watch(group="g", after=cursor)
    await assert_compacted(watch)
    assert await values(watch) == [7, 8]


@scenario()
async def test_a_group_that_is_created_while_messages_are_dropped(cluster, a, b, c):
    tell, watches = Retention._tell_groups, []

    async def slowly(self, topic, going):
        names = await tell(self, topic, going)
        if going and not watches:
            watches.append(b.topic("t").watch(group="g", after=0))
            await pause(1)
        return names

    with patch.object(Retention, "_tell_groups", slowly):
        await publish(b.topic("t", messages_max=2), range(9))
        await pause(5)
    await assert_compacted(watches[0])


@scenario()
async def test_the_notice_outlives_a_consumer_that_stops_waiting(cluster, a, b, c):
    topic = b.topic("t", messages_max=2)
    watch = topic.watch(group="g")
    await publish(topic, range(9))
    await pause(3)
    assert await values(watch, 0.0001) == []
    await pause(1)
    await assert_compacted(c.topic("t").watch(group="g"))


def test_injected_bug_zero_is_resolved_at_the_first_read(monkeypatch):
    monkeypatch.setattr(Topics, "_start_of", lambda self, topic, place: place)
    with pytest.raises(pytest.fail.Exception, match="DID NOT RAISE"):
        test_from_zero_by_count_size_and_age()
