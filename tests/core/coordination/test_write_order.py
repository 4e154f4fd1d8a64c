"""A large value keeps its place among the concurrent writes of its process, in virtual time."""

import asyncio

import pytest

import quorate
from quorate import If, Then
from tests.core.coordination.support import big, write_in_order
from tests.core.coordination.test_large_values import on_hosts, small
from tests.hosts.runs.hosts import pause

__all__ = ["small"]

pytestmark = pytest.mark.runner(3, run=on_hosts)
LARGE = big(1, 5000)


async def begin(write):
    """Start a write, and return its task in a later iteration of the event loop."""
    task = asyncio.ensure_future(write)
    for _ in range(3):
        await asyncio.sleep(0)
    return task


async def test_gathered_writes_keep_their_order(_, host, /, small):
    await write_in_order(host, LARGE)
    await pause(0.1)
    assert not host.runtime.group.large.order


FIRST = {
    "put": lambda kv: kv.put("k", LARGE, ttl=60, retry=2),
    "cas": lambda kv: kv.cas("k", LARGE, version=0),
    "txn": lambda kv: kv.txn(Then(quorate.put("j", 0), quorate.put("k", LARGE))),
    "update": lambda kv: kv.update("k", lambda _: LARGE),
}
LATER = {
    "put": (lambda kv: kv.put("k", 1), 1),
    "large": (lambda kv: kv.put("k", big(2, 300)), big(2, 300)),
    "cas": (lambda kv: kv.cas("k", 1, version=1), 1),
    "txn": (lambda kv: kv.txn(If(quorate.exists("k")), Then(quorate.delete("k"))), None),
    "update": (lambda kv: kv.update("k", len, default=b""), len(LARGE)),
    "delete": (lambda kv: kv.delete("k"), None),
    "delete_prefix": (lambda kv: kv.delete_prefix("k"), None),
}


@pytest.mark.parametrize("first", FIRST)
async def test_a_later_write_of_the_key_waits(_, host, /, small, first):
    for name, (later, expected) in LATER.items():
        kv = host.kv.namespace(name)
        writing = await begin(FIRST[first](kv))
        await later(kv)
        await writing
        assert await kv.get("k") == expected, name


async def test_unrelated_writes_pass(_, host, /, small):
    writing = await begin(host.kv.put("k", LARGE))
    await asyncio.gather(host.kv.put("other", 1), host.kv.namespace("n").put("k", 1))
    assert not writing.done()
    await writing


async def test_a_write_that_gives_up_lets_no_later_one_pass(_, host, /, small):
    writing = await begin(host.kv.put("k", LARGE))
    cancelled = await begin(host.kv.put("k", 1))
    with pytest.raises(quorate.Timeout) as raised:
        await host.kv.put("k", 2, timeout=0)
    assert raised.value.outcome == "not_applied"
    cancelled.cancel()
    await host.kv.put("k", 3)
    await writing
    assert [(record.value, record.version) async for record in host.kv.range("k")] == [(3, 2)]


async def test_a_cancelled_upload_frees_its_key(_, host, /, small):
    writing = await begin(host.kv.put("k", LARGE))
    later = await begin(host.kv.put("k", 1))
    writing.cancel()
    await later
    assert await host.kv.get("k") == 1


async def test_a_write_waits_for_a_waiting_deletion_of_its_prefix(_, host, /, small):
    writes = [await begin(host.kv.put("p/1", LARGE)), await begin(host.kv.delete_prefix("p/"))]
    await asyncio.gather(host.kv.put("p/2", 2), *writes)
    assert await host.kv.get_many(["p/1", "p/2"]) == {"p/2": 2}


async def test_the_writes_behind_an_upload_leave_together(_, host, /, small):
    """If each waited for the one before it, a busy key might never catch up."""
    counters = host.runtime.group.submitter.proposer.counters
    before = counters.batches
    receipts = await asyncio.gather(*(host.kv.put("k", value) for value in (LARGE, *range(500))))
    assert [one.revision for one in receipts] == sorted(one.revision for one in receipts)
    assert counters.batches - before < 100


async def test_writes_keep_their_order_while_the_waiting_ones_are_woken(_, host, /, small):
    group, writes = host.runtime.group, [await begin(host.kv.put("k", LARGE))]
    writes.append(await begin(host.kv.put("k", 0)))
    await asyncio.wait(group.large.order["", "k"])
    for number in range(1, 10):
        writes.append(asyncio.Task(host.kv.put("k", number), eager_start=True))
        await asyncio.sleep(0)
    revisions = [receipt.revision for receipt in await asyncio.gather(*writes)]
    assert revisions == sorted(revisions)


async def test_bad_calls_are_refused_during_an_upload(_, host, /, small):
    writing = await begin(host.kv.put("k", LARGE))
    for call in (
        lambda: host.kv.put("k", 1, lease="x"),
        lambda: host.kv.put("k", 1, timeout="x"),
        lambda: host.kv.txn(Then(quorate.put([], 1))),
        lambda: host.kv.txn(If(quorate.exists([]))),
    ):
        with pytest.raises(quorate.UsageError):
            await call()
    await writing
