"""A put hands its job to an idle worker: fairness, absent workers and attempts, in virtual time."""

import asyncio
from collections import Counter

import pytest

from quorate.core.machine.jobs import jobs as machine_jobs
from quorate.core.machine.jobs import queue as job_queue
from quorate.core.machine.jobs.job_rows import JobRow
from quorate.hosts.queues import fetcher, handler_runner
from quorate.hosts.queues.waits import Waits
from tests.hosts.queues.support import fails_if, now, on_three_hosts, roles, with_and_without_bug
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


async def echo(value):
    return value


async def start_idle(beside, queue, handle=echo, **options):
    """Start a worker, and give it a first job, after which its take stands."""
    worker = beside(queue.work(handle, **options))
    await (await queue.put(0))
    await pause(1)
    return worker


@with_and_without_bug
def test_workers_that_start_later_get_their_share(is_injected, monkeypatch):
    turn_of, done = job_queue.Stage.turn_of, Counter()
    if is_injected:  # a new waiter does not join the list until a job is ready
        monkeypatch.setattr(
            job_queue.Stage, "turn_of", lambda s, id_: turn_of(s, id_) if s.available else (None, 0)
        )

    @on_three_hosts
    async def scenario(cluster, beside):
        a, b, c = (host.queue("q") for host in cluster.hosts.values())

        async def late(_):
            done["late"] += 1

        async def by_hand():
            async for job in c.take():
                done["by hand"] += 1
                await job.done()

        await start_idle(beside, a, concurrency=64)
        beside(b.work(late))
        beside(by_hand())
        for number in range(12):
            await pause(0.05)
            await (await a.put(number))

    scenario()
    with fails_if(is_injected):
        assert done == {"late": 4, "by hand": 4}


@with_and_without_bug
def test_offers_respect_priorities_key_limits_and_concurrency(is_injected, monkeypatch):
    if is_injected:
        monkeypatch.setattr(job_queue.Queue, "has_room", lambda *_: True)
    with fails_if(is_injected):
        on_three_hosts(put_jobs_with_options)()


async def put_jobs_with_options(cluster, beside):
    queue, starts, running = cluster.hosts["a"].queue("q", key_limit=1), [], set()
    overlaps = []

    async def handle(value):
        starts.append(value)
        running.add(value)
        overlaps.append(len(running) > 2 or {"k1", "k2"} <= running)
        await pause(0.05)
        running.remove(value)

    await start_idle(beside, cluster.hosts["b"].queue("q"), handle, concurrency=2)
    puts = {"later": {"delay": 1}, "k1": {"key": "k"}, "k2": {"key": "k"}}
    puts |= {"low": {"priority": "low"}, "high": {"priority": "high"}}
    jobs = await asyncio.gather(*(queue.put(value, **how) for value, how in puts.items()))
    await asyncio.gather(*jobs)
    assert starts[1:] == ["high", "k1", "k2", "low", "later"] and not any(overlaps)
    await pause(1)
    await asyncio.gather(*await asyncio.gather(queue.put("k1", key="k"), queue.put("k2", key="k")))
    assert starts[-2:] == ["k1", "k2"] and not any(overlaps)
    assert (await queue.describe())["failures_total"] == 0


@with_and_without_bug
@pytest.mark.parametrize("how", ["killed", "restarted", "cancelled", "disconnected"])
def test_an_absent_worker_delays_no_job(how, is_injected, monkeypatch):
    took_s = []
    if is_injected:
        monkeypatch.setattr(Waits, "_withdraw", lambda *_: None)
        monkeypatch.setattr(machine_jobs.JobApplier, "_end_offer", lambda *_: None)
    if how == "disconnected":  # like a client, which does not leave the list itself

        async def vanish(self):
            self._is_listed = False

        monkeypatch.setattr(fetcher.JobFetcher, "_leave_list", vanish)

    @on_three_hosts
    async def scenario(cluster, beside):
        leader, absent, other = await roles(cluster)
        queue, worker = leader.queue("q"), await start_idle(beside, absent.queue("q"))
        beside(other.queue("q").work(echo))
        await pause(1)
        if how in ("killed", "restarted"):
            await cluster.kill(absent.id)
            await (cluster.restart(absent.id) if how == "restarted" else pause(0))
            await pause(1)
        else:
            worker.cancel()  # the put below is committed before the worker has left the list
        began = now()
        assert await (job := await queue.put(1)) == 1 and job.attempts == 0
        took_s.append(now() - began)

    scenario()
    with fails_if(is_injected):
        assert took_s[0] < 0.5


@with_and_without_bug
def test_a_frozen_worker_with_a_long_ttl_holds_no_job(is_injected, monkeypatch):
    took_s = []
    if is_injected:
        monkeypatch.setattr(handler_runner, "OFFER_TTL_MAX_S", 60)

    @on_three_hosts
    async def scenario(cluster, beside):
        leader, frozen, other = await roles(cluster)
        await start_idle(beside, frozen.queue("q"), ttl=40)
        beside(other.queue("q").work(echo))
        await pause(1)
        cluster.world.machines[frozen.id].pause()
        began = now()
        await (await leader.queue("q").put(1))
        took_s.append(now() - began)
        cluster.world.machines[frozen.id].resume()
        await pause(2)

    scenario()
    with fails_if(is_injected):
        assert took_s[0] < 1


@with_and_without_bug
def test_a_frozen_worker_holds_one_job_for_its_ttl_and_costs_no_attempt(is_injected, monkeypatch):
    if is_injected:  # an offer counts as an attempt
        expired = JobRow.expired
        monkeypatch.setattr(
            JobRow, "expired", lambda row, *a: expired(row._replace(is_unconfirmed=False), *a)
        )
    starts, took_s, attempts = [], [], []

    async def frozen_handler(value):
        starts.append(value)

    @on_three_hosts
    async def scenario(cluster, beside):
        leader, frozen, other = await roles(cluster)
        await start_idle(beside, frozen.queue("q"), frozen_handler, concurrency=8, ttl=2)
        beside(other.queue("q").work(echo))
        await pause(1)
        cluster.world.machines[frozen.id].pause()

        async def call(number):
            await pause(0.02 * number)
            began = now()
            await (job := await leader.queue("q").put(number))
            took_s.append(now() - began)
            attempts.append(job.attempts)

        await asyncio.gather(*map(call, range(1, 7)))
        cluster.world.machines[frozen.id].resume()
        await pause(2)

    scenario()
    with fails_if(is_injected):
        assert attempts == [0] * 6 and starts == [0]
        assert took_s[-2] < 0.5 and 2 <= took_s[-1] < 3


async def crash_workers(cluster, beside, *, tries, after_s, crashes):
    """Put a job that kills its idle worker. Return how often it started, and the job."""
    leader, victim, _ = await roles(cluster)
    name, starts = victim.id, asyncio.Queue()

    async def handle(value):
        if value and len(seen) < crashes:
            await pause(after_s)
            starts.put_nowait(value)
            await pause(100)

    seen = []
    await start_idle(beside, victim.queue("q", retry=tries), handle, ttl=1)
    job = await leader.queue("q").put(1)
    while True:
        try:
            seen.append(await asyncio.wait_for(starts.get(), 8))
        except TimeoutError:
            return len(seen), await leader.queue("q").get(job.id)
        await cluster.kill(name)
        beside((await cluster.restart(name)).queue("q").work(handle, ttl=1))


@pytest.mark.parametrize(("tries", "is_injected"), [(1, False), (3, False), (3, True)])
def test_a_job_that_kills_its_worker_at_once_gets_no_extra_start(tries, is_injected, monkeypatch):
    expired, found = JobRow.expired, []
    if is_injected:  # an expired offer is forgotten
        monkeypatch.setattr(JobRow, "expired", lambda row, *a: expired(row._replace(process=0), *a))

    @on_three_hosts
    async def scenario(cluster, beside):
        starts, job = await crash_workers(cluster, beside, tries=tries, after_s=0, crashes=9)
        found.extend((starts, job.status, job.attempts, len(job.errors)))

    scenario()
    with fails_if(is_injected):
        assert found == [tries, "failed", tries, tries]


@with_and_without_bug
def test_a_crash_after_the_confirmation_counts_at_once(is_injected, monkeypatch):
    found = []
    if is_injected:
        monkeypatch.setattr(fetcher, "CONFIRM_S", 100)

    @on_three_hosts
    async def scenario(cluster, beside):
        _, job = await crash_workers(cluster, beside, tries=5, after_s=0.2, crashes=1)
        found.extend((job.status, job.attempts))

    scenario()
    with fails_if(is_injected):
        assert found == ["done", 1]
