"""Jobs that leave with the commit of an agent's turn, in virtual time."""

import asyncio
from contextlib import asynccontextmanager, suppress
from unittest.mock import patch

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.machine.jobs import job_commands, jobs
from quorate.hosts.queues.outbox import JobOutbox
from quorate.hosts.queues.writes import read_job
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow

ONCE = {"delivery": "exactly_once"}
HANDLES = {}


class Shop(quorate.Agent):
    async def order(self, values, fails=False, takes_s=0, **options):
        put = await self.agents.queue("q").put_many(values, **ONCE, **options)
        HANDLES["jobs"] = put
        await pause(takes_s)
        assert not fails
        return [job.id for job in put]

    async def order_at_once(self, value):
        await self.agents.queue("q").put(value, delivery="at_most_once")
        raise ValueError("rolled back")

    async def misuse(self):
        queue = self.agents.queue("q")
        job = await queue.put("kept", **ONCE)
        for call, kind, words in (
            (job, quorate.UsageError, "until its turn commits"),
            (job.cancel(), quorate.UsageError, "until its turn commits"),
            (queue.put(1, delivery="twice"), quorate.UsageError, "delivery="),
            (queue.put(1, priority="top", **ONCE), quorate.UsageError, "priority="),
            (HANDLES["other"].put(1, **ONCE), quorate.UsageError, "own host"),
            (queue.put_many(range(30_000), **ONCE), quorate.LimitExceeded, "30000 strong writes"),
        ):
            with pytest.raises(kind, match=words):
                await call


@asynccontextmanager
async def shop_on(size):
    """Yield the cluster, a host that is not the agent's if there is one, and the agent's host."""
    async with VirtualCluster.local(size, **FAST, agent_lease_s=1.0) as cluster:
        home = await cluster.leader()
        home.agents.register(Shop)
        await home.agents.ready()
        await home.agents.start(Shop, "shop")
        others = [host for host in cluster.hosts.values() if host is not home]
        for host in others:
            host.agents.register(Shop)
        yield cluster, (*others, home)[0], home


async def listed(host):
    await pause(1)
    return [job.value async for job in host.queue("q").list()]


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize("size", [1, 3, 5])
async def test_jobs_leave_in_order_and_only_with_the_commit(size):
    async with shop_on(size) as (_, host, _):
        shop, queue = host.agents.get("shop"), host.queue("q")
        with pytest.raises(quorate.AgentError):
            await shop.order(["rolled back"], fails=True)
        with pytest.raises(quorate.NotFound):
            await HANDLES["jobs"][0]
        ids = await shop.order(list(range(40)), key="k")
        assert (await queue.get(ids[0])).key == "k"
        with pytest.raises(quorate.AgentError):
            await shop.order_at_once("at once")
        await queue.put("outside", key="k", **ONCE)
        await pause(0.1)
        taken = [job async for job in queue.take(wait=False)]
        assert [job.value for job in taken if job.key] == [*range(40), "outside"]
        assert [job.value for job in taken if not job.key] == ["at once"]
        await next(job for job in taken if job.id == ids[0]).done("result")
        assert await HANDLES["jobs"][0] == "result"


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize("size", [3, 5])
async def test_the_next_leader_enqueues_what_was_committed_and_nothing_that_was_fenced(size):
    async with shop_on(size) as (cluster, host, home):
        home.runtime.agents.parts.job_outbox._send = lambda queue: pause(60)
        await home.agents.get("shop").order(["committed"])
        late = asyncio.ensure_future(home.agents.get("shop").order(["fenced"], takes_s=5))
        await pause(0.1)
        for link in cluster.world.network.of(home.id):
            cluster.world.network.block(link, 0.1)
        await pause(4.5)
        cluster.world.network.heal()
        with suppress(quorate.QuorateError):
            await late
        assert late.exception() and await listed(host) == ["committed"]


async def repeat_a_delivery():
    """Return the jobs that exist after a delivery is repeated for a job that is gone."""
    async with shop_on(3) as (_, host, home):
        with patch.object(JobOutbox, "_first", lambda *_: []):
            await home.agents.get("shop").order([1])
            rows = home.runtime.group.machine.kv_range(ns=job_commands.OUTBOX)
        assert await listed(host) == [1] and await host.queue("q").purge() == 1
        await host.runtime.queues.deliver(5, "q", [read_job(row) for row in rows])
        return await listed(host)


def test_a_late_repetition_of_a_delivery_adds_no_job():
    assert run_scenario(repeat_a_delivery()) == []


def test_injected_bug_a_delivery_that_ignores_the_outbox(monkeypatch):
    deliver = jobs.JobApplier.deliver
    monkeypatch.setattr(
        jobs.JobApplier, "deliver", lambda self, c: self.put([*c, None]) and deliver(self, c)
    )
    assert run_scenario(repeat_a_delivery()) == [1]


@pytest.mark.parametrize("size", [1, 3])
async def test_jobs_wait_in_the_outbox_while_the_queue_is_full(size):
    async with shop_on(size) as (_, host, _):
        shop, queue = host.agents.get("shop"), host.queue("q", jobs_max=3)
        ordering = asyncio.ensure_future(shop.order(["a", "b", "c"], takes_s=1))
        await pause(0.5)
        await queue.put_many([1, 2, 3])
        held = [await queue.get(id_) for id_ in await ordering]
        results = asyncio.gather(*held, return_exceptions=True)
        assert await listed(host) == [1, 2, 3]
        with pytest.raises(quorate.QuorateError, match="is full"):
            await shop.order(["refused"])
        await held[1].cancel()
        worker = asyncio.ensure_future(queue.work(str))
        first, cancelled, last = await results
        assert (first, type(cancelled), last) == ("a", quorate.NotFound, "c")
        worker.cancel()
        await asyncio.wait([worker])
        assert not host.runtime.group.machine.kv_range(ns=job_commands.OUTBOX)


async def test_a_refused_put_leaves_the_turn_as_it_was():
    async with shop_on(3) as (_, host, _):
        HANDLES["other"] = host.queue("q")
        await host.agents.get("shop").misuse()
        assert await listed(host) == ["kept"]


async def test_an_anonymous_agent_cannot_commit_a_job():
    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        shop = await host.agents.spawn(Shop)
        with pytest.raises(quorate.UsageError, match="give the agent a name"):
            await shop.order(["refused"])
        assert (await host.queue("q").describe())["put_total"] == 0
