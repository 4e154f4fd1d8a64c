"""Idle processes share a batch of jobs, whether the jobs are offered or taken."""

import asyncio
from collections import Counter
from functools import partial

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.machine import limits
from quorate.core.machine.commands import SHARED_BATCH_VERSION
from quorate.core.machine.jobs import table
from quorate.hosts.queues import fetcher
from tests.hosts.agents.runs.hosts import pause
from tests.hosts.queues.support import fails_if, with_and_without_bug
from tests.scenarios import FAST


async def shares(count, slots=(8, 8, 8), *, retry=3, ttl=10, put=None, idle_s=1, **settings):
    """Put a batch into a new queue, and return the sorted numbers of jobs that the hosts start."""
    started = Counter()

    async def handle(host_id, _):
        started[host_id] += 1
        await pause(2)

    async with VirtualCluster.local(3, **FAST, **settings) as cluster:
        queues = {name: host.queue("q", retry=retry) for name, host in cluster.hosts.items()}
        workers = [
            asyncio.create_task(queue.work(partial(handle, name), concurrency=room, ttl=ttl))
            for (name, queue), room in zip(queues.items(), slots, strict=True)
        ]
        await pause(idle_s)
        await queues["a"].put_many(range(count), **put or {})
        await pause(1.5)
        for worker in workers:
            worker.cancel()
        await asyncio.gather(*workers, return_exceptions=True)
    return sorted(started.values())


each_path = pytest.mark.parametrize(
    "options",
    [{}, {"retry": 1}, {"ttl": 60}, {"put": {"delay": 0.2}}, {"put": {"expires": 60}}],
    ids=["offered", "one attempt", "long ttl", "delayed", "expiring"],
)


@each_path
async def test_idle_processes_get_equal_shares(options):
    assert await shares(7, **options) == [2, 2, 3]


@pytest.mark.parametrize("retry", [1, 3])
async def test_sharing_leaves_no_job_waiting_beside_an_idle_slot(retry):
    assert await shares(12, (8, 2, 8), retry=retry) == [2, 5, 5]
    assert await shares(30, (8, 2, 8), retry=retry) == [2, 8, 8]


@pytest.mark.parametrize("retry", [1, 3])
async def test_the_previous_command_version_still_fills_the_first_process(retry):
    assert await shares(7, retry=retry, command_version_max=SHARED_BATCH_VERSION - 1) == [7]


@with_and_without_bug
async def test_a_batch_after_a_long_pause_is_shared(is_injected, monkeypatch):
    for module in (limits, table):
        monkeypatch.setattr(module, "JOB_QUEUE_IDLE_MS", module.JOB_QUEUE_IDLE_MS // 200)
    if not is_injected:
        monkeypatch.setattr(fetcher, "REJOIN_S", fetcher.REJOIN_S / 200)
    with fails_if(is_injected):
        assert await shares(6, idle_s=10) == [2, 2, 2]
