"""Keys with a ttl or a lease, and compares that fail."""

import asyncio

import pytest

import quorate
from quorate import Then, put
from quorate.core.machine import commands
from quorate.core.machine.limits import EXPIRED_KEYS_MAX
from quorate.core.values import codec
from tests.core.coordination.support import on_three
from tests.hosts.runs.hosts import pause
from tests.inspection import kv_deadline_ms


@on_three
async def test_a_key_outlives_its_writer_and_ends_by_itself(cluster, a, b):
    await b.kv.put("k", 1, ttl=30)
    await b.kv.put("kept", 1, ttl=30)
    await b.kv.put("kept", 2)
    await cluster.kill(b)
    await pause(28)
    assert await a.kv.increment("k") == 2
    await pause(8)
    assert [row.key for row in await a.kv.range()] == ["kept"]


@on_three
async def test_a_ttl_that_is_stored_as_a_lease_still_ends_its_key(cluster, a, b):
    """Before cluster time, each key with a TTL had a lease of its own, which nobody renewed."""
    keys = ("extended", "incremented", "permanent", "untouched", "updated")
    for lease, key in enumerate(keys, start=1000):
        await a.runtime.group.propose(commands.lease_grant(20_000, lease), 32, 5)
        await a.runtime.group.propose(commands.put(key, codec.encode_value(1), lease), 32, 5)
    await b.kv.put("extended", 2, ttl=60)
    await b.kv.increment("incremented", ttl=60)
    await b.kv.put("permanent", 2)
    await b.kv.update("updated", lambda number: number + 1, ttl=60)
    await pause(15)
    assert [row.value for row in await a.kv.range()] == [2, 2, 2, 1, 2]
    await pause(15)
    assert [row.key for row in await a.kv.range()] == ["extended", "permanent"]
    await pause(35)
    assert [row.key for row in await a.kv.range()] == ["permanent"]


@on_three
async def test_refreshed_and_refused_writes_leave_no_lease(cluster, a, b):
    other = await a.leases.grant(99)
    await a.kv.put("k", 0, lease=other)
    for number in range(10):
        await (a, b)[number % 2].kv.put("k", number, ttl=1234)
        with pytest.raises(quorate.CompareFailed) as refused:
            await a.kv.cas("k", 0, version=0, ttl=1234)
        assert refused.value.present == number + 2
    assert await a.kv.get("k") == 9
    assert [one.ttl_ms for one in a.runtime.group.machine.leases()].count(1_234_000) == 0
    assert a.runtime.group.machine.lease(other.id)


@on_three
async def test_a_request_that_comes_again_leaves_later_writes_alone(cluster, a, b):
    first = await a.kv.put("k", 1, ttl=60, request_id="r")
    assert await b.kv.put("k", 1, ttl=60, request_id="r") == first
    assert await b.kv.get("k") == 1
    await a.kv.put("k", 2, ttl=60)
    assert await b.kv.put("k", 1, ttl=60, request_id="r") == first
    assert await b.kv.get("k") == 2


@on_three
async def test_a_lease_is_taken_wherever_its_id_is(cluster, a, b):
    lease = await a.leases.grant(5)
    await a.kv.cas("x", 1, version=0, lease=lease)
    await a.kv.txn(quorate.Then(quorate.put("y", 1, lease=lease)))
    assert [row.lease for row in await b.kv.range()] == [lease.id] * 2
    for wrong in (
        {"ttl": 0},
        {"ttl": "1"},
        {"ttl": 1e10},
        {"ttl": 5, "lease": lease},
        {"lease": "7"},
        {"lease": (5000, 0)},
    ):
        with pytest.raises(quorate.UsageError, match=r"ttl|lease"):
            await a.kv.put("z", 1, **wrong)
    await lease.revoke()
    with pytest.raises(quorate.LeaseExpired):
        await a.kv.cas("x", 1, version=0, lease=lease)


@on_three
async def test_a_counter_expires_a_ttl_after_its_first_increment(cluster, a, b):
    for number in (1, 2, 3):
        assert await b.kv.increment("hits", ttl=5, retry=2) == number
        await pause(1.5)
    await pause(0.7)
    assert await a.kv.increment("hits", ttl=5) == 1


@on_three
async def test_each_put_of_a_transaction_has_its_own_ttl(cluster, a, b):
    await b.kv.txn(Then(put("1", 0, ttl=1), put("2", 0, ttl=1), put("2", 0, ttl=3), put("3", 0)))
    await b.kv.txn(quorate.If(quorate.exists("no")), quorate.Else(put("4", 0, ttl=1)), retry=2)
    watch = b.kv.watch()
    await pause(1.2)
    assert [row.key for row in await a.kv.range()] == ["2", "3"]
    events = [await anext(watch) for _ in range(3)]
    assert [(event.kind, event.key) for event in events] == [("delete", key) for key in "142"]
    assert a.runtime.group.machine.next_deadline_ms() is None


@on_three
async def test_an_update_keeps_the_expiry_of_a_key_that_was_created_again(cluster, a, b):
    for first, second in ((None, 50), (50, None), (5, 50)):
        await a.kv.delete("k")
        await a.kv.put("k", 1, ttl=first)
        again = a.kv.txn(Then(quorate.delete("k"), put("k", 10, ttl=second)))
        assert (await asyncio.gather(again, a.kv.increment("k")))[1] == 11
        deadline_ms = kv_deadline_ms(a.runtime.group.machine, "k")
        assert (
            deadline_ms and round((deadline_ms - a.runtime.group.time.now_ms()) / 1000)
        ) == second


@on_three
async def test_writing_back_the_lease_of_a_record_keeps_its_ttl(cluster, a, b):
    await a.kv.put("k", 1, ttl=2)
    lease = (await b.kv.get_record("k")).lease
    await b.kv.put("k", 2, lease=lease)
    await pause(2.2)
    for write in (b.kv.put("k", 3, lease=lease), b.kv.txn(Then(put("k", 3, lease=lease)))):
        with pytest.raises(quorate.LeaseExpired):
            await write


@on_three
async def test_many_keys_expire_in_bounded_batches(cluster, a, b):
    await asyncio.gather(*(a.kv.put(f"k{n}", n, ttl=2) for n in range(2 * EXPIRED_KEYS_MAX + 1)))
    revision = a.runtime.group.machine.revision
    await pause(2.3)
    assert await a.kv.range() == [] and a.runtime.group.machine.revision == revision + 3
