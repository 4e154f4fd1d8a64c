"""Keys with a ttl or a lease, and compares that fail."""

import pytest

import quorate
from tests.agents_runs.hosts import pause
from tests.coordination.test_following import on_three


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
async def test_refreshed_and_refused_writes_leave_one_lease(cluster, a, b):
    other = await a.leases.grant(99)
    await a.kv.put("k", 0, lease=other)
    for number in range(10):
        await (a, b)[number % 2].kv.put("k", number, ttl=1234)
        with pytest.raises(quorate.CompareFailed) as refused:
            await a.kv.cas("k", 0, version=0, ttl=1234)
        assert refused.value.present == number + 2
    assert await a.kv.get("k") == 9
    assert [one.ttl_ms for one in a.machine.leases()].count(1_234_000) == 1
    assert a.machine.lease(other.id)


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
        {"ttl": 1e9},
        {"ttl": 5, "lease": lease},
        {"lease": "7"},
    ):
        with pytest.raises(quorate.UsageError, match=r"ttl|lease"):
            await a.kv.put("z", 1, **wrong)
    await lease.revoke()
    with pytest.raises(quorate.LeaseExpired):
        await a.kv.cas("x", 1, version=0, lease=lease)
