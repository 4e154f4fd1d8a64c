"""Transactions over ranges, and sequences."""

import asyncio

import pytest

import quorate
from quorate import If, Then, count, get_prefix, put
from quorate.core.coordination.kv import KV
from quorate.core.machine.txn import Transactions
from tests.core.coordination.guards.hosts import scenario


@scenario
async def test_a_count_is_compared_at_the_revision_of_the_write(a, b, c):
    await a.kv.txn(Then(put("seat", 0), put("seat0", 0)))
    await a.kv.namespace("other").put("seat/x", 0)
    tries = (
        host.kv.txn(If(count("seat/") < 70), Then(put(f"seat/{n}", n)))
        for n, host in enumerate((a, b, c) * 30)
    )
    assert sum(done.succeeded for done in await asyncio.gather(*tries)) == 70
    true = If(count("seat/") > 69, count("seat/") != 64, count("") == 72, count("no/") == 0)
    assert (await b.kv.txn(true, request_id="once")).succeeded
    for wrong in (count("seat/") == 1001, count("seat/") > -1, count(5) == 0):
        with pytest.raises(quorate.UsageError):
            await a.kv.txn(If(wrong))


@scenario
async def test_a_prefix_is_read_with_the_writes_before_it(a):
    keys = ["a", "a/1", "a/\U0010ffff!", "a0", "\ud7ff!", "\ue000", "\U0010ffff"]
    prefixes = ["", "a/", "a/\U0010ffff", "\ud7ff", "\U0010ffff"]
    done = await a.kv.txn(Then(*(put(key, key) for key in keys), *map(get_prefix, prefixes)))
    for prefix, page in zip(prefixes, done.results[len(keys) :], strict=True):
        assert [row.value for row in page] == [key for key in keys if key.startswith(prefix)]
        assert page.after is None
    assert (await a.kv.txn(Then(get_prefix("a", limit=2)))).results[0].after == "a/1"
    await a.kv.put("big/1", bytes(600_000))
    for limit, outcome in ((None, "not_applied"), (9, "applied")):
        with pytest.raises(quorate.LimitExceeded) as refused:
            await a.kv.txn(Then(put("k", 1), *[get_prefix("big/", limit=limit)] * 2))
        assert refused.value.outcome == outcome


@scenario
async def test_a_sequence_gives_no_number_twice_with_a_write_for_each_block(a, b, c):
    handles = [host.kv.sequence("ids", block=10) for host in (a, b, c)]
    numbers = await asyncio.gather(*(one.next() for one in handles * 30))
    assert sorted(numbers) == list(range(1, 91))
    assert numbers[::3] == sorted(numbers[::3])
    assert (await a.kv.get_record("ids")).version == 9


def test_a_count_that_stops_too_soon_is_found(monkeypatch):
    whole = Transactions._count
    monkeypatch.setattr(Transactions, "_count", lambda *given: min(64, whole(*given)))
    with pytest.raises(AssertionError):
        test_a_count_is_compared_at_the_revision_of_the_write()


def test_a_block_that_is_taken_without_a_compare_is_found(monkeypatch):
    async def increment(kv, key, by, timeout):
        number = await kv.get(key, default=0) + by
        await kv.put(key, number)
        return number

    monkeypatch.setattr(KV, "increment", increment)
    with pytest.raises(AssertionError):
        test_a_sequence_gives_no_number_twice_with_a_write_for_each_block()
