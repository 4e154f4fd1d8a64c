"""The calls of queues that only clients of this release make."""

import asyncio

import pytest

import quorate
from quorate.core.group.fingerprints import first_write_wins
from tests.hosts.client.cluster_support import connected, scenario, until

pytestmark = pytest.mark.processes


@scenario
async def test_keys_bulk_puts_and_purges():
    async with connected() as (_, client):
        queue = client.queue("q", key_limit=1, jobs_max=4)
        await queue.put_many(range(3), key="large", expires=600)
        await queue.put(3, key="small")
        with pytest.raises(quorate.Overloaded, match="is full"):
            await queue.put(4, key="small")
        with pytest.raises(quorate.UsageError):
            await queue.put(4, key="")
        taken = [(job.key, job.value) async for job in queue.take(ttl=600, wait=False)]
        assert taken == [("large", 0), ("small", 3)]
        assert await queue.purge() == 2
        await queue.delete()
        assert not await queue.list()


@scenario
async def test_a_worker_gets_more_large_jobs_than_fit_one_answer():
    async def echo(value):
        return value

    async with connected() as (host, client):
        values = [bytes([number]) * 900_000 for number in range(5)]
        jobs = await host.queue("q", retry=1).put_many(values)
        worker = asyncio.create_task(client.queue("q").work(echo, concurrency=5, ttl=600))
        assert await asyncio.gather(*jobs) == values
        worker.cancel()
        await asyncio.wait([worker])


@scenario
async def test_a_put_and_a_take_restore_their_options_after_a_delete():
    async with connected() as (host, client):
        producer, worker = client.queue("q", jobs_max=7), client.queue("q", key_limit=3)
        for _ in range(2):
            await host.queue("q").delete()
            await producer.put(1)
            await (await anext(worker.take(ttl=600))).done()
            rules = host.runtime.group.machine.jobs.rules("q")
            assert (rules.jobs_max, rules.key_limit) == (7, 3)


@scenario
async def test_a_bulk_put_returns_more_stored_jobs_than_fit_one_answer():
    async with connected() as (host, client):
        values = [bytes([number]) * 900_000 for number in range(4)] + [bytes(1_500_000)]
        with first_write_wins():  # an ID without a fingerprint matches any put
            await host.queue("q").put_many(values, request_id="r")
        jobs = await client.queue("q").put_many(range(6), request_id="r")
        assert [job.value for job in jobs] == [*values, 5]


@scenario
async def test_a_put_with_a_known_id_returns_the_stored_job():
    async with connected() as (host, client):
        with first_write_wins():
            await host.queue("q").put("first", request_id="r")
        await (await anext(host.queue("q").take())).fail("no", again=False)
        for key in (None, "k"):
            job = await client.queue("q").put("second", key=key, request_id="r")
            assert (job.status, job.value, job.key) == ("failed", "first", None)


@scenario
async def test_workers_on_a_client_and_a_host_share_a_batch():
    def start_worker(process, name):
        async def handle(_):
            return name

        return asyncio.create_task(process.queue("q").work(handle, concurrency=8, ttl=30))

    async with connected() as (host, client):
        workers = [start_worker(host, "host"), start_worker(client, "client")]

        def standing_takes():
            return sum(
                bool(waiter.host)
                for waiter in host.runtime.group.machine.jobs.waiters("q", 0).values()
            )

        await until(lambda: standing_takes() == 2)
        jobs = await client.queue("q").put_many(range(6))
        assert sorted(await asyncio.gather(*jobs)) == 3 * ["client"] + 3 * ["host"]
        for worker in workers:
            worker.cancel()
        await asyncio.wait(workers)
