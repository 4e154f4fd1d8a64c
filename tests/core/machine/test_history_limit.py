"""The history stays within its limit in bytes, and holds only what can be watched."""

from random import Random

import pytest

from quorate.core.errors import Compacted
from quorate.core.machine import commands as c
from quorate.core.machine import watch_history
from quorate.core.machine.limits import EVENTS_KEEP_BYTES, EVENTS_ROW_BYTES
from quorate.core.machine.machine import META_KEY
from quorate.core.machine.store import EVENTS, META
from quorate.core.machine.watch_history import LIMIT_KEY, LIMIT_NAMESPACE, EventLog
from quorate.core.machine.write_batch import STEPS, TOPICS
from quorate.core.values import codec
from tests.core.machine.harness import MachineHarness, replay

KIB = 1024


def limit(size_bytes):
    return c.put(LIMIT_KEY, codec.dumps(size_bytes), ns=LIMIT_NAMESPACE)


def stored_bytes(harness):
    return sum(map(len, harness.image()[EVENTS].values()))


def check_readable(harness):
    """Everything from the oldest revision on can be read, and nothing before it."""
    oldest = harness.machine.events_oldest_revision
    found, revision = [], oldest
    while revision <= harness.machine.revision:
        page, revision = harness.machine.read_events(revision)
        found += page
    assert found == [event for event in harness.events if event.revision >= oldest]
    if oldest > 1:
        with pytest.raises(Compacted):
            harness.machine.read_events(oldest - 1)


def write_at_random(seed):
    rng, harness, bytes_max = Random(seed), MachineHarness(), 200 * KIB
    harness.do(limit(bytes_max))
    for _ in range(150):
        if rng.random() < 0.05:
            harness.do(limit(bytes_max := rng.choice((1, 50, 200, 500)) * KIB))
        sizes = rng.choices((1, 3 * KIB, 40 * KIB, 300 * KIB), (9, 9, 3, 1), k=rng.randint(1, 3))
        harness.run(*(c.put(rng.choice("abc"), bytes(size)) for size in sizes))
        if rng.random() < 0.2:
            harness.restart()
        assert stored_bytes(harness) <= bytes_max + EVENTS_ROW_BYTES, "too much is kept"
        check_readable(harness)
    return harness


@pytest.mark.parametrize("seed", range(5))
def test_the_history_is_within_its_limit_and_the_same_on_every_host(seed):
    harness = write_at_random(seed)
    other = replay(harness.log)
    assert other.image()[EVENTS] == harness.image()[EVENTS]
    assert other.machine.events_oldest_revision == harness.machine.events_oldest_revision


def test_injected_ignoring_of_the_limit_is_caught(monkeypatch):
    monkeypatch.setattr(EventLog, "bytes_max", EVENTS_KEEP_BYTES)
    with pytest.raises(AssertionError, match="too much is kept"):
        write_at_random(0)


def test_no_more_is_deleted_than_the_limit_requires():
    harness = MachineHarness()
    harness.do(limit(1000 * KIB))
    for _ in range(100):
        harness.do(c.put("k", bytes(20 * KIB)))
    assert 975 * KIB < stored_bytes(harness) <= 1000 * KIB


@pytest.mark.parametrize("value", [b"\xff", codec.dumps("much"), codec.dumps(None)])
def test_an_unreadable_limit_means_the_default(value):
    harness = MachineHarness()
    harness.do(c.put(LIMIT_KEY, value, ns=LIMIT_NAMESPACE))
    assert harness.machine.events_bytes_max == EVENTS_KEEP_BYTES


def test_the_long_history_of_an_earlier_release_shrinks_in_bounded_steps(monkeypatch):
    harness = MachineHarness()
    for _ in range(100):
        harness.do(c.put("k", bytes(20 * KIB)))
    harness.restart()
    meta = codec.loads(harness.store.get(META, META_KEY))
    del meta["events_bytes"], meta["events_trimming"]
    harness.store.put(META, META_KEY, codec.dumps(meta))
    monkeypatch.setattr(watch_history, "EVENTS_KEEP_BYTES", 200 * KIB)
    monkeypatch.setattr(watch_history, "EVENTS_TRIM_BYTES", 100 * KIB)
    harness.machine.reload()
    while harness.machine.is_trimming_events:
        before = stored_bytes(harness)
        harness.entry()
        harness.restart()
        assert before - stored_bytes(harness) <= 121 * KIB
        check_readable(harness)
    assert 175 * KIB < stored_bytes(harness) <= 200 * KIB


def test_stamped_records_and_topic_messages_are_left_out():
    harness = MachineHarness()
    harness.run(*(c.put_stamped(f"k{n}", b"v", 1, "s:carts") for n in range(20)))
    harness.run(*(c.put_stamped(f"k{n}", b"v", 1, "s:carts") for n in range(20)))
    harness.run(
        c.put("m*topic*1", b"v", ns=TOPICS),
        c.put_stamped("k", b"v", 1, "s:carts"),
        c.put("plain", b"v", ns="s:carts"),
        c.put_stamped("run*step", b"v", 1, STEPS),
    )
    found, following = harness.machine.read_events(0)
    assert [event.key for event in found] == ["plain", "run*step"]
    assert following == harness.machine.revision + 1
