"""Expiry of cache entries, and eviction when the cache is full."""

import asyncio
from typing import Any

import pytest

from quorate.consistency.cache import cache_watcher
from quorate.consistency.cache.index import Index
from quorate.consistency.cache.records import (
    ComputeFailure,
    DependencyVersion,
    Entry,
    Flight,
    decode_bytes,
    encode_entry,
    encode_failure,
    encode_flight,
)
from quorate.core.values.codec import encode_value
from tests.consistency.cache.support import CacheHosts, Work, run_with_caches

pytestmark = pytest.mark.runner(run=run_with_caches)


def entry(size_bytes: int = 10, *, ttl_s: float = 10, stale_s: float = 0) -> Entry:
    return Entry(b"v" * size_bytes, False, 0, int(ttl_s * 1000), int(stale_s * 1000), "a", ())


def make(entries_max: int = 3, bytes_max: int = 1000, grace_s: float = 5) -> Index:
    return Index(entries_max=entries_max, bytes_max=bytes_max, grace_s=grace_s)


def test_an_entry_is_due_after_its_ttl_and_later_on_other_hosts() -> None:
    index = make()
    index.add("mine", 1, entry(), now=100, mine=True)
    index.add("other", 2, entry(), now=100, mine=False)
    assert index.next_due_at() == 110
    assert index.take_due(109.9, 10) == ([], 0)
    assert index.take_due(110, 10) == ([("mine", 1)], 0)
    index.remove("mine")
    assert index.take_due(115, 10) == ([("other", 2)], 0)


def test_a_failed_removal_is_retried() -> None:
    index = make()
    index.add("k", 1, entry(), now=0, mine=True)
    assert index.take_due(10, 10) == ([("k", 1)], 0)
    assert index.take_due(14, 10) == ([], 0)
    assert index.take_due(15, 10) == ([("k", 1)], 0)


def test_the_least_recently_used_entry_is_evicted_first() -> None:
    index = make(entries_max=3)
    for number in range(3):
        index.add(f"k{number}", number + 1, entry(), now=0, mine=True)
    index.touch("k0")
    assert index.take_due(0, 10) == ([], 0)
    index.add("k3", 9, entry(), now=0, mine=True)
    assert index.take_due(0, 10) == ([("k1", 2)], 1)


@pytest.mark.parametrize("is_replaced", [False, True])
def test_the_index_forgets_removed_entries_before_their_ttl(is_replaced: bool) -> None:
    index = make()
    index.add("kept", 1, entry(), now=0, mine=True)
    for revision in range(2, 1000):
        index.remove(f"k{revision - 1}")
        index.add("k" if is_replaced else f"k{revision}", revision, entry(), now=1, mine=True)
    assert len(index._due) <= 2 * len(index) == 4
    assert index.take_due(11, 10) == ([("kept", 1), ("k" if is_replaced else "k999", 999)], 0)


def test_the_limit_of_bytes_holds_too() -> None:
    index = make(entries_max=100, bytes_max=100)
    for number in range(4):
        index.add(f"k{number}", number + 1, entry(40), now=0, mine=True)
    assert index.size_bytes == 168
    victims, evicted = index.take_due(0, 10)
    assert ([key for key, _ in victims], evicted) == (["k0", "k1"], 2)


def test_crowding_by_another_host_is_its_own_to_clear_for_a_while() -> None:
    index = make(entries_max=1)
    index.add("a", 1, entry(ttl_s=100), now=0, mine=False)
    index.add("b", 2, entry(ttl_s=100), now=0, mine=False)
    assert index.take_due(4, 10) == ([], 0)
    assert index.take_due(5, 10) == ([("a", 1)], 1)


def test_a_wrong_clock_can_only_shorten_a_ttl() -> None:
    index = make()
    index.add("k", 1, entry(), now=100, mine=True, age_s=-3600)
    assert index.next_due_at() == 110
    index.add("l", 1, entry(), now=100, mine=True, age_s=+3600)
    kept = index.get("l")
    assert kept is not None
    assert kept.born_at == 90


def test_an_older_notification_does_not_undo_a_newer_one() -> None:
    index = make()
    index.add("k", 7, entry(50), now=0, mine=True)
    index.add("k", 3, entry(10), now=0, mine=True)
    kept = index.get("k")
    assert kept is not None
    assert (kept.revision, index.size_bytes) == (7, 51)


def test_records_come_back_and_strange_bytes_are_none() -> None:
    seen = (DependencyVersion("", "rate", 3, {}), DependencyVersion("s:carts", "ann", 0, {5: 9}))
    whole = Entry(b"v", True, 1, 2, 3, "a", seen)
    assert decode_bytes(encode_entry(whole)) == whole
    assert decode_bytes(encode_flight(Flight(b"id", "a"))) == Flight(b"id", "a")
    assert decode_bytes(encode_failure(ComputeFailure(b"id", "K", "t"))) == ComputeFailure(
        b"id", "K", "t"
    )
    for strange in (None, [], [2, "e"], [1, "e", 4], [1, "f"], [1, "q", 1], "x", {"a": 1}):
        assert decode_bytes(encode_value(strange)) is None
    assert decode_bytes(b"\xff\xff") is None


# --- in the cluster -------------------------------------------------------------------------------


async def test_an_expired_value_is_not_served_and_is_removed_everywhere(
    cluster: CacheHosts, /
) -> None:
    a, b, c = cluster.open(ttl=10.0)
    await a.get_or_compute("k", Work("one"))
    await b.get_or_compute("long", Work("long"), ttl=100.0)
    await cluster.mini.pass_time(9)
    assert await c.get("k") == "one"
    await cluster.mini.pass_time(1.1)
    assert await c.get("k", "none") == "none"
    await cluster.settle()
    assert [cache.statistics()["entries"] for cache in (a, b, c)] == [1, 1, 1]
    assert a.statistics()["expired_total"] == 1
    assert await c.get("long") == "long"


async def test_when_the_host_that_computed_is_away_another_one_removes(
    cluster: CacheHosts, /
) -> None:
    cluster.mini.lead("b")
    a, b, c = cluster.open(ttl=10.0)
    await a.get_or_compute("k", Work("one"))
    for cache in (b, c):
        assert await cache.get("k") == "one"
    cluster.mini.cut("a")
    await cluster.mini.pass_time(30)
    assert b.statistics()["entries"] == c.statistics()["entries"] == 0
    cluster.mini.heal("a")


async def test_ttls_have_jitter(cluster: CacheHosts, /) -> None:
    a, _, _ = cluster.open(ttl=100.0, jitter_ratio=0.5)
    for number in range(20):
        await a.get_or_compute(f"k{number}", Work(number))
    await cluster.mini.pass_time(49)
    assert a.statistics()["entries"] == 20
    await cluster.mini.pass_time(26)
    assert 0 < int(str(a.statistics()["entries"])) < 20
    await cluster.mini.pass_time(26)
    assert a.statistics()["entries"] == 0


async def test_a_full_cache_gives_up_what_nobody_asked_for(cluster: CacheHosts, /) -> None:
    a, b, _ = cluster.open(entries_max=4)
    for number in range(4):
        await a.get_or_compute(f"k{number}", Work(number))
    assert await a.get("k0") == 0
    await a.get_or_compute("k4", Work(4))
    await cluster.settle()
    assert [await b.get(f"k{n}") for n in range(5)] == [0, None, 2, 3, 4]
    assert a.statistics()["evicted_total"] == 1


async def test_an_old_entry_found_at_the_start_is_not_taken_for_new(cluster: CacheHosts, /) -> None:
    a = cluster.caches["a"].open("prices", ttl=10.0, sweep_grace_s=1000.0)
    await a.get_or_compute("k", Work("old"))
    await a.close()
    await cluster.mini.pass_time(60)
    b = cluster.caches["b"].open("prices", ttl=10.0, sweep_grace_s=1000.0)
    assert await b.get("k", "none") == "none"
    assert await b.get_or_compute("k", Work("new")) == "new"


async def test_eviction_keeps_pace_with_more_callers_than_a_batch(
    cluster: CacheHosts, /, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cache_watcher, "SWEEP_BATCH_ENTRIES", 2)
    cache, _, _ = cluster.open(entries_max=5)
    callers = 20
    sizes: list[Any] = []

    async def miss(caller: int) -> None:
        for number in range(20):
            await cache.get_or_compute(f"{caller}.{number}", Work())
            sizes.append(cache.statistics()["entries"])

    await asyncio.gather(*map(miss, range(callers)))
    assert max(sizes) <= 5 + 2 * callers
