"""A consumer group claims and acknowledges a backlog in batches."""

import asyncio
from unittest.mock import patch

import pytest

from quorate.hosts.topics import attempts, consumers, members, rows
from quorate.hosts.topics.consumer_groups import GroupConsumer
from quorate.hosts.topics.consumers import Consumers
from tests.hosts.runs.hosts import pause
from tests.hosts.topics.hosts import publish, scenario
from tests.hosts.topics.support import dead, run_for, watch

pytestmark = pytest.mark.slow

BACKLOG = list(range(120))


async def backlog(host):
    await pause(1)
    await publish(host.topic("t"), BACKLOG)


def recorder(seen, slow_s=0.0, reached=None):
    """Return a handler that is slow only for message 10."""

    async def handle(message):
        seen.append(message.value)
        if message.value == 10:
            if reached:
                reached.set()
            await pause(slow_s)

    return handle


async def work_until_slow(host, seen, slow_s):
    reached = asyncio.Event()
    worker = asyncio.ensure_future(watch(host).work(recorder(seen, slow_s, reached)))
    worker.add_done_callback(lambda task: task.cancelled() or task.exception())
    await reached.wait()
    return worker


def claims(host):
    return [
        attempts.read_claim(row)
        for row in rows.under(host.runtime.group.machine, rows.CLAIM).values()
    ]


@scenario()
async def test_a_backlog_takes_few_commits(cluster, a, b, c):
    await backlog(a)
    seen, before = [], a.runtime.group.machine.revision
    await run_for(2, watch(b).work(recorder(seen)))
    assert seen == BACKLOG and not claims(a)
    assert a.runtime.group.machine.revision - before < 12


@scenario()
async def test_order_is_kept_when_a_batch_is_handed_back(cluster, a, b, c):
    await backlog(a)
    seen = []

    async def handle(message):
        seen.append(message.value)
        if message.value % 10 == 9:
            for share in b.runtime.topics._shares.values():
                share._batch_until = 0  # as if the handler had blocked the event loop

    await run_for(3, watch(b).work(handle))
    assert seen == BACKLOG


@scenario()
async def test_a_slow_handler_keeps_only_its_own_message(cluster, a, b, c):
    await backlog(a)
    worker = await work_until_slow(b, seen := [], 100)
    await pause(0.15)
    assert [claim.attempts for claim in claims(a) if claim.lease] == [1]
    await run_for(1, watch(c).work(recorder(seen)))
    assert seen == BACKLOG
    worker.cancel()


@scenario()
async def test_a_graceful_stop_repeats_nothing(cluster, a, b, c):
    await backlog(a)
    await work_until_slow(b, seen := [], 0.001)
    await b.stop()
    await run_for(2, watch(c).work(recorder(seen)))
    assert seen == BACKLOG


@scenario()
async def test_a_cancellation_after_the_handler_returned_repeats_nothing(cluster, a, b, c):
    await backlog(a)
    seen = []

    async def handle(message):
        await asyncio.sleep(0)
        seen.append(message.value)
        if message.value == 10:
            asyncio.get_running_loop().call_soon(worker.cancel)

    await asyncio.wait([worker := asyncio.ensure_future(watch(b).work(handle))])
    await run_for(2, watch(b).work(recorder(seen)))
    assert seen == BACKLOG


@scenario(session_lease_s=2)
async def test_a_crash_costs_a_prefetched_message_no_attempt(cluster, a, b, c):
    await backlog(a)
    await work_until_slow(b, [], 100)
    await cluster.kill(b)
    seen = []

    async def handle(message):
        seen.append(message.value)
        if message.value in (20, 100):
            raise OSError

    await run_for(15, watch(c, retry=2).work(handle))
    assert sorted(seen) == sorted([*BACKLOG[1:], 20, 100])
    assert sorted(await dead(c)) == [(20, 2), (100, 2)]


def overtake(share, index, plan, plan_releases=GroupConsumer._plan_releases):
    plan_releases(share, index, plan)
    plan.is_closed = False


def count_all(claim, *rest, taken_over=attempts.taken_over):
    return taken_over(claim._replace(attempts=1), *rest)


def drop_results(share, end_batch=Consumers.end_batch):
    if share.is_leaving and share._prefetched:
        share.finished.clear()
    end_batch(share)


BUGS = [
    (GroupConsumer, "_may_prefetch", lambda *_: False, test_a_backlog_takes_few_commits),
    (GroupConsumer, "_plan_releases", overtake, test_order_is_kept_when_a_batch_is_handed_back),
    (consumers, "BATCH_S", 60, test_a_slow_handler_keeps_only_its_own_message),
    (Consumers, "end_batch", drop_results, test_a_graceful_stop_repeats_nothing),
    (attempts, "taken_over", count_all, test_a_crash_costs_a_prefetched_message_no_attempt),
    (
        members,
        "_has_succeeded",
        lambda _: False,
        test_a_cancellation_after_the_handler_returned_repeats_nothing,
    ),
]


@pytest.mark.parametrize(("owner", "name", "bug", "test"), BUGS)
def test_an_injected_bug_is_caught(owner, name, bug, test):
    with patch.object(owner, name, bug), pytest.raises(AssertionError):
        test()
