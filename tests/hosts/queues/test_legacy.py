"""Queues before and during the switch to the job commands of version 6, in virtual time."""

import asyncio
import random
from collections import Counter

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.machine.commands import JOBS_VERSION
from tests.hosts.agents.runs.hosts import pause
from tests.hosts.queues import test_attempts, test_queues, test_shutdown
from tests.hosts.queues.support import run_on_three_hosts
from tests.scenarios import FAST, add_old_member


@pytest.fixture
def upgrade(monkeypatch):
    """A member lacks version 6 until the returned function is called."""
    return add_old_member(monkeypatch, lacks=JOBS_VERSION)


@pytest.mark.parametrize("at", range(7))
def test_the_old_transactions_behave_the_same(upgrade, at):
    (
        test_queues.test_order_priority_delay_and_ids,
        test_queues.test_a_late_worker_is_fenced,
        test_queues.test_a_job_that_always_fails_is_dead_lettered_and_blocks_no_other,
        test_queues.test_a_worker_keeps_gives_back_and_loses_its_job,
        test_queues.test_a_pipeline_goes_on_where_it_was,
        test_attempts.test_a_worker_that_cannot_read_a_job_leaves_it_to_another,
        test_shutdown.test_a_result_outlasts_a_lost_majority_and_a_cancellation,
    )[at]()


def test_the_old_transactions_isolate_a_job_that_kills_its_worker(upgrade):
    test_attempts.test_only_the_job_that_kills_its_worker_is_dead_lettered(5, 3, 1, False, 2)


@pytest.mark.runner(run=run_on_three_hosts)
async def test_new_features_say_that_they_need_the_upgrade(cluster, _, /, upgrade):
    host = cluster.hosts["a"]
    queue = host.queue("q")
    calls = (
        lambda: queue.put(1, key="k"),
        lambda: queue.put_many([1], expires=60),
        lambda: host.queue("q", key_limit=1).put(1),
        queue.purge,
        queue.delete,
    )
    await queue.put_many(range(2))
    for call in calls:
        with pytest.raises(quorate.NotCommitted, match="needs a release that supports it"):
            await call()
    assert [job.value async for job in queue.take(wait=False)] == [0, 1]
    upgrade()
    await pause(2)
    for call in calls:
        await call()


@pytest.mark.parametrize(("hosts", "seed"), [(1, 0), (3, 1), (5, 2)])
async def test_work_goes_on_through_the_switch(upgrade, hosts, seed):
    rng, starts = random.Random(seed), Counter()

    async def handle(value):
        starts[value] += 1
        await pause(2 if value == "long" else rng.random() * 0.004)
        return value

    async with VirtualCluster.local(hosts, **FAST) as cluster:
        everyone = list(cluster.hosts.values())
        first, last = everyone[0], everyone[-1]
        workers = [
            asyncio.ensure_future(host.queue(name).work(handle, concurrency=3, ttl=1))
            for host in everyone
            for name in ("q", "idle")
        ]
        await first.queue("hand").put(1)
        taken = await anext(last.queue("hand").take())
        slow = [
            await first.queue("q").put("long"),
            await first.queue("idle").put("later", delay=3),
        ]
        waiters = asyncio.gather(*slow)

        async def call(number):
            after_switch = count = 0
            while after_switch < 3:
                value, count = f"{number}/{count}", count + 1
                assert await (await rng.choice(everyone).queue("q").put(value)) == value
                after_switch += first.runtime.group.machine.log_version >= JOBS_VERSION

        await pause(0.8)
        callers = asyncio.gather(*map(call, range(6)))
        await pause(0.05)
        assert first.runtime.group.machine.log_version < JOBS_VERSION
        upgrade()
        await callers
        await taken.done()
        assert await waiters == ["long", "later"]
        assert set(starts.values()) == {1} and not any(one.done() for one in workers)
        figures = await last.queue("q").describe()
        assert figures.items() >= {"depth": 0, "failures_total": 0}.items()
        assert figures["put_total"] == len(starts) - 1
        for worker in workers:
            worker.cancel()
        await asyncio.wait(workers)
