"""Idle processes share a batch of jobs, whether the jobs are offered or taken.

The exception is a batch of concurrent puts in a stream of quick jobs, which fills one process.
"""

import asyncio
from collections import Counter
from functools import partial

import pytest

from quorate.bench.simulated.cluster import metered_cluster
from quorate.bench.simulated.loads import Subject, perform, start_workers
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.machine import limits
from quorate.core.machine.jobs import table
from quorate.hosts.queues import fetcher, job_service
from tests.async_tests import run_test
from tests.hosts.queues.support import fails_if, with_and_without_bug
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST

pytestmark = pytest.mark.slow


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


@with_and_without_bug
async def test_a_batch_after_a_long_pause_is_shared(is_injected, monkeypatch):
    for module in (limits, table):
        monkeypatch.setattr(module, "JOB_QUEUE_IDLE_MS", module.JOB_QUEUE_IDLE_MS // 200)
    if not is_injected:
        monkeypatch.setattr(fetcher, "REJOIN_S", fetcher.REJOIN_S / 200)
    with fails_if(is_injected):
        assert await shares(6, idle_s=10) == [2, 2, 2]


async def shares_after(rounds, *, jobs=8, hosts=4, idle_s=0.05, is_one_call=False, **settings):
    """Run rounds of jobs with these durations, and return how slow jobs then spread."""
    started = Counter()

    async def handle(host_id, seconds):
        started[host_id] += 1
        await pause(seconds)

    async with VirtualCluster.local(hosts, **FAST, **settings) as cluster:
        workers = [
            asyncio.create_task(host.queue("q").work(partial(handle, name), concurrency=jobs))
            for name, host in cluster.hosts.items()
        ]
        queue = cluster.hosts["a"].queue("q")
        await pause(1)
        for durations in rounds:
            await asyncio.gather(*await queue.put_many(durations))
        await pause(idle_s)
        started.clear()
        if is_one_call:
            await queue.put_many([2] * jobs)
        else:
            await asyncio.gather(*(queue.put(2) for _ in range(jobs)))
        await pause(1)
        for worker in workers:
            worker.cancel()
        await asyncio.gather(*workers, return_exceptions=True)
    return sorted(started.values())


STREAM = [[0] * 8] * 5


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [3, 5])
async def test_concurrent_puts_in_a_stream_of_quick_jobs_fill_one_process(hosts):
    assert await shares_after([[1], *STREAM], hosts=hosts) == [8]


SHARED = {
    "new queue": {"rounds": []},
    "one quick job": {"rounds": [[0]]},
    "one quick batch": {"rounds": STREAM[:1]},
    "more puts than results": {"rounds": STREAM, "jobs": 64},
    "slow job": {"rounds": [*STREAM, [0.08]]},
    "pause": {"rounds": STREAM, "idle_s": 0.5},
    "large batch, slow job": {"rounds": [*STREAM, [0.08]], "jobs": 16},
    "large batch, long pause": {"rounds": STREAM, "jobs": 16, "idle_s": 5.1},
    "put_many": {"rounds": STREAM, "is_one_call": True},
}


@pytest.mark.parametrize("case", SHARED)
async def test_slow_jobs_reach_four_idle_processes(case):
    assert await shares_after(**SHARED[case]) == [SHARED[case].get("jobs", 8) // 4] * 4


@pytest.mark.parametrize(
    ("name", "value", "case"),
    [
        ("QUICK_JOBS_MIN", 1, "one quick batch"),
        ("QUICK_JOB_S", 1, "slow job"),
        ("QUICK_MEMORY_MS", 60_000, "pause"),
        ("LARGE_BATCH_JOBS", 8, "pause"),
        ("LARGE_BATCH_MEMORY_MS", 60_000, "large batch, long pause"),
    ],
)
def test_a_put_that_fills_too_readily_is_caught(name, value, case, monkeypatch):
    monkeypatch.setattr(job_service, name, value)
    with pytest.raises(AssertionError):
        run_test(test_slow_jobs_reach_four_idle_processes, case=case)


def commands_per_round(callers, idle_s, rounds=2):
    """Return the cost of callers in a loop that continues a stream after a pause."""
    with metered_cluster(3, [Subject]) as cluster:
        start_workers(cluster, callers // 3)
        perform(cluster, "job", callers, 3)
        cluster.advance(idle_s)
        before = cluster.commands()
        perform(cluster, "job", callers, rounds)
        return (cluster.commands() - before) / rounds


@with_and_without_bug
@pytest.mark.parametrize(
    ("callers", "idle_s", "memory"),
    [(24, 0.2, "QUICK_MEMORY_MS"), (48, 4, "LARGE_BATCH_MEMORY_MS")],
)
def test_a_stream_outlasts_a_pause(callers, idle_s, memory, is_injected, monkeypatch):
    if is_injected:
        monkeypatch.setattr(job_service, memory, 100)
    with fails_if(is_injected):
        assert commands_per_round(callers, idle_s) == 6  # each host puts once and reports once


@with_and_without_bug
def test_callers_put_together_again_after_a_long_pause(is_injected, monkeypatch):
    if is_injected:
        monkeypatch.setattr(job_service, "REGROUP_MAX_S", 0)
    with fails_if(is_injected):
        assert commands_per_round(48, 6, rounds=16) < 7
