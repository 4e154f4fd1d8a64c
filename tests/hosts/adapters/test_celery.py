"""How the Celery broker holds jobs, in virtual time. `tests/live/test_celery.py` has workers."""

import asyncio
import random
from types import SimpleNamespace

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.adapters.celery.client_connection import parse
from quorate.hosts.adapters.celery.consumers import JobConsumer, decide
from quorate.hosts.queues.broker_api import was_delivered_before
from quorate.hosts.queues.capacity import Capacity
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow

TTL_S = 2


def consume(host, prefetch, queue="q", capacity=None):
    """Return a consumer, and the list to which it adds its deliveries."""
    address, got = parse(f"quorate://a:1?ttl={TTL_S}"), []
    link = SimpleNamespace(
        address=address, on_exit=set(), spawn=asyncio.ensure_future, flush_later=lambda: None
    )
    inbox = SimpleNamespace(put=got.append, report=lambda _: None)
    consumer = JobConsumer(link, host.queue(queue), inbox, "tag", capacity or Capacity(0))
    consumer.start(prefetch)
    return consumer, got


async def hold_through_a_shutdown(hosts):
    """Return what a second consumer got while the first held two jobs, and after it closed."""
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        queue = cluster.hosts["a"].queue("q")
        await queue.put_many(["running", "prefetched"])
        first, held = consume(cluster.hosts["a"], 2)
        await pause(1)
        second, got = consume(list(cluster.hosts.values())[-1], 2)
        await pause(3 * TTL_S)
        first.cancel()
        await pause(4 * TTL_S)
        early = [one.job.value for one in got]
        decide(held[0].verdict, "finish")
        await asyncio.gather(*first.close(), return_exceptions=True)
        await pause(1)
        await asyncio.wait(second.close())
        return early, [one.job.value for one in got], (await queue.describe())["failures_total"]


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
def test_a_long_task_is_not_delivered_twice(hosts):
    assert run_scenario(hold_through_a_shutdown(hosts)) == ([], ["prefetched"], 0)


def test_a_shutdown_that_gives_up_running_tasks_is_noticed(monkeypatch):
    monkeypatch.setattr("quorate.hosts.queues.broker_api.UNTIL_REPORTED_S", 5)
    assert run_scenario(hold_through_a_shutdown(1))[0] == ["running", "prefetched"]


async def test_the_prefetch_count_can_grow_and_shrink():
    async with VirtualCluster.local(1, **FAST) as cluster:
        await cluster.hosts["a"].queue("q").put_many(range(20))
        consumer, got = consume(cluster.hosts["a"], 2)
        counts = []
        for prefetch in (2, 5, 1, 3):
            consumer.set_prefetch(prefetch)
            await pause(2)
            for one in list(got):
                decide(one.verdict, "finish")
            await pause(1)
            counts.append(sum(not one.verdict.done() for one in got))
        await asyncio.wait(consumer.close())
        assert counts == [2, 5, 1, 3]


def test_a_url_can_prefer_the_leader():
    assert parse("quorate://a:1?prefer_leader=true").prefer_leader
    assert not parse("quorate://a:1").prefer_leader
    with pytest.raises(quorate.ConfigError, match="true or false"):
        parse("quorate://a:1?prefer_leader=maybe")


async def share_a_prefetch(seed):
    """Return the most jobs that one of two workers held of three queues, and the jobs done."""
    rng, peak, done = random.Random(seed), 0, []
    async with VirtualCluster.local(3, **FAST) as cluster:
        a, b, c = cluster.hosts.values()
        pairs = (a, Capacity(0)), (b, Capacity(0))
        workers = [[consume(host, 2, name, shared) for name in "xyz"] for host, shared in pairs]
        await pause(1)
        for step in range(120):
            if step < 60 and step % 6 == 0:
                puts = (c.queue(rng.choice("xyz")).put(step + n) for n in range(6))
                await asyncio.gather(*puts)
            await pause(rng.choice([0.001, 0.01, 0.2]))
            for worker in workers:
                held = [job for _, got in worker for job in got if not job.verdict.done()]
                peak = max(peak, len(held))
                for job in rng.sample(held, rng.randint(0, len(held))):
                    assert not was_delivered_before(job.job)
                    done.append(job.job.value)
                    decide(job.verdict, "finish")
        await asyncio.wait(
            [task for worker in workers for each, _ in worker for task in each.close()]
        )
    return peak, sorted(done)


@pytest.mark.heavy_if(lambda seed: seed > 0)
@pytest.mark.parametrize("seed", range(4))
def test_queues_share_the_prefetch_count(seed):
    assert run_scenario(share_a_prefetch(seed)) == (2, list(range(60)))


def test_a_prefetch_count_for_each_queue_is_noticed(monkeypatch):
    monkeypatch.setattr(Capacity, "free", 2)
    assert run_scenario(share_a_prefetch(0))[0] > 2


@pytest.mark.parametrize("has_bug", [False, True])
async def test_a_long_queue_does_not_starve_another(monkeypatch, has_bug):
    if has_bug:
        monkeypatch.setattr(Capacity, "room_for", lambda self, _: self.free - self.requested)
    async with VirtualCluster.local(1, **FAST) as cluster:
        host, capacity = cluster.hosts["a"], Capacity(0)
        for name in "xyz":
            await host.queue(name).put_many(range(20))
        worker = [consume(host, 1, name, capacity) for name in "xyz"]
        for _ in range(9):
            await pause(1)
            for job in [job for _, got in worker for job in got]:
                decide(job.verdict, "finish")
        await asyncio.wait([task for consumer, _ in worker for task in consumer.close()])
        assert ([len(got) for _, got in worker] == [3, 3, 3]) != has_bug


@pytest.mark.parametrize("end", ["fail", "death", "release"])
async def test_a_job_that_a_worker_may_have_started_is_marked(end):
    async with VirtualCluster.local(3, **FAST) as cluster:
        first, held = consume(cluster.hosts["a"], 1)
        await pause(1)
        await cluster.hosts["b"].queue("q").put(0)
        while not held:
            await pause(0.001)
        if end == "death":  # before the worker has confirmed the offer
            await cluster.hosts["a"].kill()
        else:
            decide(held[0].verdict, end)
        await asyncio.gather(*first.close(), return_exceptions=True)
        second, got = consume(cluster.hosts["b"], 1)
        await pause(10 * TTL_S)
        await asyncio.wait(second.close())
        assert [was_delivered_before(job.job) for job in held + got] == [False, end != "release"]
