"""Large jobs and results reach workers, and are collected with their job."""

import asyncio
from unittest.mock import patch

import pytest

import quorate
from quorate.core.machine.jobs import table
from quorate.core.machine.large_values import reference_to
from quorate.core.machine.limits import LARGE_VALUE_BYTES_MAX
from quorate.hosts.queues.worker_messages import PutOptions
from tests.hosts.queues.support import on_three_hosts
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.support import SIZE_BYTES, blob, short_waits, uploads_left

__all__ = ["short_waits"]


async def reverse(data):
    return data[::-1]


async def mark(data):
    return data + b"!"


class Sender(quorate.Agent):
    async def send(self):
        job = await self.agents.queue("q").put(blob(1), delivery="exactly_once")
        assert job.value == blob(1)
        return job.id


@on_three_hosts
async def test_each_stage_releases_its_input_and_the_result_expires(cluster, beside):
    queue = cluster.hosts["a"].pipeline("q", reverse, mark, ttl=20)
    beside(cluster.hosts["c"].pipeline("q", reverse, mark).work())
    job = await queue.put(blob(1))
    assert job.value == blob(1) and await job == blob(1)[::-1] + b"!"
    assert await uploads_left(cluster) == {1}
    assert (await queue.get(job.id)).value == await job
    (listed,) = await queue.list()
    assert listed.size_bytes == SIZE_BYTES + 6
    with pytest.raises(quorate.UsageError, match=r"1,050,006 bytes.*queue\.get"):
        _ = listed.value
    assert await uploads_left(cluster, 20) == {0}


@on_three_hosts
async def test_a_job_keeps_its_value_across_a_kill_and_among_the_dead_letters(cluster, _):
    queue = cluster.hosts["a"].queue("q", retry=3)
    job = await queue.put(blob(1))
    assert (await anext(cluster.hosts["b"].queue("q").take(ttl=2))).value == blob(1)
    await cluster.kill("b")
    await cluster.restart("b")
    await (await anext(queue.take())).fail("broken", again=False)
    assert await uploads_left(cluster) == {1}
    await job.retry()
    taken = await anext(cluster.hosts["b"].queue("q").take())
    assert taken.value == blob(1)
    await taken.done(blob(2))
    assert await job == blob(2)
    await queue.delete()
    assert await uploads_left(cluster) == {0}


async def cancel_and_purge(cluster):
    queue = cluster.hosts["a"].queue("q")
    jobs = await queue.put_many([blob(1), "small", blob(2)])
    await jobs[0].cancel()
    assert (await queue.get(jobs[2].id)).value == blob(2)
    await queue.purge()
    return await uploads_left(cluster)


@on_three_hosts
async def test_cancelled_and_purged_jobs_leave_no_chunks(cluster, _):
    assert await cancel_and_purge(cluster) == {0}


@on_three_hosts
async def test_injected_bug_a_job_that_does_not_hold_its_value(cluster, _):
    with patch.object(table, "_reference", lambda value: b""):
        assert await cancel_and_purge(cluster) != {0}


@on_three_hosts
async def test_a_job_that_leaves_with_a_turn(cluster, _):
    host = cluster.hosts["a"]
    id_ = await (await host.agents.start(Sender, "one")).send()
    assert await uploads_left(cluster) == {1}
    job = await anext(host.queue("q").take())
    assert (job.id, job.value) == (id_, blob(1))
    await job.done()
    assert await uploads_left(cluster) == {0}


@on_three_hosts
async def test_a_take_is_renewed_during_slow_transfers(cluster, beside):
    host, calls = cluster.hosts["a"], []
    queue, large = host.queue("q"), host.runtime.group.large
    job = await queue.put(blob(1))

    def slowly(transfer):
        async def slow(*args):
            await pause(5)
            return await transfer(*args)

        return slow

    async def handle(data):
        calls.append(1)
        return data

    with patch.multiple(large, load=slowly(large.load), upload=slowly(large.upload)):
        beside(queue.work(handle, ttl=1, concurrency=2))
        assert await asyncio.wait_for(job, 30) == blob(1)
    assert (calls, job.errors) == ([1], [])


@on_three_hosts
async def test_no_job_refers_to_an_upload_that_is_gone(cluster, _):
    host, gone = cluster.hosts["a"], reference_to(bytes(16), 5, SIZE_BYTES, bytes(32))
    queue, jobs = host.queue("q"), host.runtime.queues
    with pytest.raises(quorate.LimitExceeded, match="the limit is"):
        await queue.put(bytes(LARGE_VALUE_BYTES_MAX))
    await queue.put_many(["one", "two"])
    with pytest.raises(quorate.NotCommitted):
        await jobs.put(5, "q", "gone", gone, PutOptions("normal", 0, None))
    one, two = await anext(queue.take()), await anext(queue.take())
    ends = await asyncio.gather(
        jobs.settle(5, "q", one.id, one.token, ("done", gone)), two.done(2), return_exceptions=True
    )
    assert [type(end) for end in ends] == [quorate.JobLost, type(None)]
    assert [job.status for job in await queue.list()] == ["running", "done"]
