"""A listing by status returns what a full scan would, and reads only about as many jobs."""

import asyncio
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.machine.jobs import job_reads, job_rows, table
from quorate.core.machine.jobs.job_reads import JobReads
from quorate.hosts.queues import job_service
from tests.scenarios import FAST, run_scenario

SLICE_ROWS = 5
COMMON_JOBS = 100


@pytest.fixture(autouse=True)
def _small_slices(monkeypatch):
    monkeypatch.setattr(job_service, "CHECK_ROWS", SLICE_ROWS)


@asynccontextmanager
async def mixed_queue(common):
    """Yield a queue in which many jobs have the status `common`, and a few have each other one."""
    async with VirtualCluster.local(1, **FAST) as cluster:
        queue = cluster.hosts["a"].queue("q", retry=1)

        async def add(ids, status):
            await asyncio.gather(*(queue.put(0, request_id=id_, key=id_[-1]) for id_ in ids))
            for _ in ids if status != "waiting" else ():
                job = await anext(queue.take(ttl=600))
                if status != "running":
                    await (job.done() if status == "done" else job.fail("no"))

        await cluster.hosts["a"].queue("other").put(0, request_id="b-delayed", delay=600)
        for status in ("failed", "done", "running", "waiting"):
            await add([f"{letter}-{status}" for letter in "zaé"], status)
            if status == common:
                await add([f"m{number}" for number in range(COMMON_JOBS)], status)
        await queue.put(0, request_id="y-delayed", delay=600)
        yield queue


async def check_listings(queue):
    """Compare each listing with a full scan, and return the records that each has examined."""
    everything = [job async for job in queue.list()]
    examined = {}
    for status in job_rows.STATUSES:
        expected = [job.id for job in everything if job.status == status]
        with patch.object(job_reads, "status_of", wraps=job_rows.status_of) as status_of:
            assert [job.id for job in await queue.list(status=status)] == expected
        examined[status] = status_of.call_count
        assert [job.id async for job in queue.list(status=status, limit=2)] == expected
        assert [job.id for job in await queue.list(status=status, after=expected[0])] == expected[
            1:
        ]
    return examined


async def rare_statuses_are_cheap(common):
    async with mixed_queue(common) as queue:
        examined = await check_listings(queue)
    del examined[common]
    assert max(examined.values()) <= SLICE_ROWS + 5, "the queue was scanned"


@pytest.mark.parametrize("common", ["waiting", "done", "failed"])
def test_a_rare_status_is_listed_without_a_scan(common):
    run_scenario(rare_statuses_are_cheap(common))


def test_injected_bug_the_indexes_are_not_used(monkeypatch):
    monkeypatch.setattr(JobReads, "indexed_ids", lambda *_: None)
    with pytest.raises(AssertionError, match="the queue was scanned"):
        run_scenario(rare_statuses_are_cheap("waiting"))


async def test_jobs_that_failed_before_the_index_existed_are_listed(monkeypatch):
    monkeypatch.setattr(table, "FAILED_VERSION", 1000)
    async with mixed_queue("waiting") as queue:
        monkeypatch.setattr(table, "FAILED_VERSION", 0)
        await (await anext(queue.take(ttl=600))).fail("no")
        assert (await check_listings(queue))["failed"] > COMMON_JOBS


async def test_jobs_beyond_the_limit_of_the_indexes_are_listed(monkeypatch):
    monkeypatch.setattr(job_reads, "INDEXED_JOBS_MAX", 4)
    async with mixed_queue("done") as queue:
        await check_listings(queue)


async def test_a_job_leaves_the_index_when_it_is_retried_or_purged():
    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        queue, index = host.queue("q", retry=1), host.runtime.group.machine.jobs._table.index
        for id_ in "ab":
            await queue.put(0, request_id=id_)
            await (await anext(queue.take(ttl=600))).fail("no")
        await (await queue.get("a")).retry()
        assert index.keys(job_rows.FAILED) == [b"fq*b"]
        await queue.purge(status="failed")
        assert index.keys(job_rows.FAILED) == []
