"""Barriers on three hosts, in virtual time."""

import asyncio

import pytest

import quorate
from quorate.core.group.watch import Watch
from tests.core.coordination.guards.hosts import cut_off, heal, scenario
from tests.hosts.runs.hosts import pause


async def arrive(barrier, **how):
    waiting = asyncio.ensure_future(barrier.wait(**how))
    await pause(0.3)
    return waiting


@scenario
async def test_round_after_round_nobody_is_ahead_and_nothing_is_left(a, b, c):
    passed = []

    async def party(host, seconds):
        for round_ in range(4):
            await pause(seconds)
            passed.append((round_, await host.barrier("step", 3).wait()))

    await asyncio.gather(party(a, 0), party(b, 0), party(c, 0.3))
    assert [round_ for round_, _ in passed] == sorted([0, 1, 2, 3] * 3)
    assert len(set(passed)) == 12
    await pause(0.3)
    assert await a.kv.namespace("quorate.barriers").range() == []


@scenario
async def test_more_than_enough_wait_for_the_next_round(a, b, c):
    propose, proposed = a.runtime.group.propose, []
    a.runtime.group.propose = lambda *given: proposed.append(given) or propose(*given)
    waits = (host.barrier("many", 130).wait(timeout=2) for host in (a, b, c) * 44)
    ends = await asyncio.gather(*waits, return_exceptions=True)
    assert sorted(end for end in ends if type(end) is not quorate.Timeout) == list(range(130))
    assert len(proposed) < 3 * 44 + 10
    assert a.runtime.claims.gatherings == {}


@scenario
async def test_a_caller_with_another_party_count_blocks_nobody(a):
    waits = (a.barrier("two", parties).wait() for parties in (2, 3, 2, 2, 2))
    first, odd, *others = await asyncio.gather(*waits, return_exceptions=True)
    assert (type(odd), [first, *others]) == (quorate.UsageError, [0, 1, 0, 1])


@scenario
async def test_a_cancelled_or_dead_party_does_not_count(cluster, a, b, c):
    dying = await arrive(c.barrier("two", 2, ttl=1))
    await cluster.kill(c)
    with pytest.raises(quorate.Stopped) as raised:
        await dying
    assert raised.value.outcome == "unknown", "others count it until its lease has expired"
    await pause(3)
    for _ in range(3):
        with pytest.raises(quorate.Timeout, match="not all 2 parties arrived"):
            await a.barrier("two", 2).wait(timeout=0.3)
    await pause(0.2)
    assert await b.barrier("two", 2).waiting() == 0


@scenario
async def test_a_partitioned_party_finds_its_round_or_queues_again(cluster, a, b, c):
    counted, dropped = await arrive(c.barrier("x", 2)), await arrive(c.barrier("y", 2, ttl=1))
    cut_off(cluster, c)
    assert await a.barrier("x", 2).wait() == 1
    await asyncio.gather(a.barrier("x", 2).wait(), b.barrier("x", 2).wait())
    await pause(2)
    other = await arrive(a.barrier("y", 2))
    assert not other.done()
    heal(cluster)
    assert [await counted, await other, await dropped] == [0, 0, 1]


@scenario
async def test_a_wait_outlasts_the_history(a, b):
    take_page, gone = Watch.take_page, [quorate.Compacted("gone")]

    async def forgetful(watch):
        if gone:
            raise gone.pop()
        return await take_page(watch)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Watch, "take_page", forgetful)
        first = await arrive(a.barrier("two", 2))
    assert (gone, first.done()) == ([], False)
    assert [await b.barrier("two", 2).wait(), await first] == [1, 0]


@scenario
async def test_a_party_that_comes_again_counts_once(a, b, c):
    before = await arrive(a.barrier("two", 2), party="rank-0")
    again = await arrive(b.barrier("two", 2), party="rank-0")
    with pytest.raises(quorate.Refused, match="party='rank-0' has replaced"):
        await before
    with pytest.raises(quorate.UsageError, match="other callers are waiting for 2"):
        await c.barrier("two", 1).wait()
    assert [await c.barrier("two", 2).wait(party="rank-1"), await again] == [1, 0]
    for parties in (0, 1025, "2"):
        with pytest.raises(quorate.UsageError, match="parties"):
            a.barrier("two", parties)
