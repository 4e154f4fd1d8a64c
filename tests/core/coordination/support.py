"""Code that is shared by the tests of this folder."""

import asyncio
from random import Random
from unittest.mock import patch

import pytest

import quorate
from quorate import Else, If, Then
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group import large_values
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario


def on_three(test):
    async def scenario():
        async with VirtualCluster.local(3, **FAST) as cluster:
            await test(cluster, cluster.hosts["a"], cluster.hosts["b"])

    return lambda: run_scenario(scenario())


def big(seed, size_bytes=1000):
    return Random(seed).randbytes(size_bytes)


async def use_every_call(kv):
    """Also run through a client, by `tests/hosts/client/test_large_values.py`."""
    watch, copy = kv.watch("k/"), await kv.follow("k/")
    await kv.put("k/1", big(1))
    await kv.put("k/2", {"data": big(2)}, ttl=600, request_id="r")
    assert await kv.get("k/1") == big(1) == (await anext(watch)).value
    assert (await kv.get_record("k/2")).value == {"data": big(2)} == (await anext(watch)).value

    with pytest.raises(quorate.CompareFailed):
        await kv.cas("k/1", big(3), expected=big(2))
    await kv.cas("k/1", big(3), expected=big(1), retry=2)
    await kv.update("k/1", lambda data: data + b"!")
    await kv.update("k/1", lambda data: data + b"?", request_id="u")
    done = await kv.txn(
        If(quorate.value("k/1") == big(3) + b"!?", quorate.value("k/2") != big(2)),
        Then(quorate.put("k/3", big(4), ttl=600), quorate.get("k/1"), quorate.get_prefix("k/")),
        Else(quorate.put("k/3", big(5))),
    )
    expected = {"k/1": big(3) + b"!?", "k/2": {"data": big(2)}, "k/3": big(4)}
    assert done.succeeded and done.results[1].value == expected["k/1"]
    assert {row.key: row.value for row in done.results[2]} == expected
    assert await kv.get_many(expected) == expected
    for reverse in (False, True):
        assert {row.key: row.value async for row in kv.range("k/", reverse=reverse)} == expected
    while copy.copy() != expected:
        await pause(0.01)
    copy.close()
    with pytest.raises(quorate.UsageError, match="up to 1 MiB"):
        await kv.txn(If(quorate.value("k/1") < big(1)))
    await kv.delete_prefix("k/")


async def write_in_order(side, large):
    """Also run through a client, by `tests/hosts/client/test_large_values.py`."""
    kv, queue, watch = side.kv, side.queue("q"), side.kv.watch("o/")
    await asyncio.gather(kv.put("k", large), kv.put("k", 1))
    assert await kv.get("k") == 1
    values = {"o/1": large, "o/2": 2, "o/3": large[:300], "o/4": 4}
    await asyncio.gather(*(kv.put(key, value) for key, value in values.items()))
    assert [(await anext(watch)).key for _ in values] == list(values)
    jobs = [big(1, 1_600_000), b"2", big(3, 1_000_001), b"4"]
    with patch.object(large_values, "CHUNK_BYTES", 256 * 1024):
        await asyncio.gather(*map(queue.put, jobs[:3]), queue.put_many(jobs[3:]))
    for value in jobs:
        job = await anext(queue.take(ttl=600))
        assert len(job.value) == len(value)
        await job.done()
