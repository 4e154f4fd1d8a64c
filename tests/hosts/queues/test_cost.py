"""How many commands and reads jobs need, counted in virtual time."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.machine.jobs.job_reads import JobReads
from quorate.hosts.queues import job_service, waits
from quorate.hosts.queues.writes import Writes
from quorate.hosts.server import metrics
from tests.hosts.queues.support import now
from tests.hosts.runs.hosts import pause
from tests.inspection import exposition
from tests.scenarios import FAST


@asynccontextmanager
async def working(hosts, concurrency):
    """Yield the cluster, the jobs done by each host, and a mock that counts the job commands."""
    done = Counter()

    def handler(name):
        async def handle(value):
            done[name] += 1
            return value

        return handle

    async with VirtualCluster.local(hosts, **FAST) as cluster:
        workers = {
            name: asyncio.ensure_future(
                host.queue("q").work(handler(name), concurrency=concurrency)
            )
            for name, host in cluster.hosts.items()
        }
        await (await cluster.hosts["a"].queue("q").put(0))
        done.clear()
        await pause(1)
        with patch.object(Writes, "_send", autospec=True, side_effect=Writes._send) as sent:
            try:
                yield cluster, done, sent
            finally:
                for worker in workers.values():
                    worker.cancel()
                await asyncio.gather(*workers.values(), return_exceptions=True)


@pytest.mark.parametrize(("hosts", "concurrency"), [(1, 1), (3, 4), (5, 1)])
async def test_a_job_is_two_entries_and_idle_hosts_take_turns(hosts, concurrency):
    async with working(hosts, concurrency) as (cluster, done, sent):
        leader = await cluster.leader()
        before = leader.runtime.group.machine.applied_index
        for number, host in enumerate([*cluster.hosts.values()] * 4):
            assert await (await host.queue("q").put(number)) == number
        assert sent.call_count == 2 * 4 * hosts
        assert (
            leader.runtime.group.machine.applied_index - before <= 2 * 4 * hosts + 1
        )  # a tick of the time
        assert done == dict.fromkeys(cluster.hosts, 4)


async def test_only_the_next_idle_workers_need_each_commit_at_once(monkeypatch):
    monkeypatch.setattr(waits, "NEXT_WAITERS", 2)

    async with working(5, 1) as (cluster, done, _):
        everyone = {name: host.runtime.queues for name, host in cluster.hosts.items()}
        prompt = {name for name, own in everyone.items() if own.has_waiters}
        for number in range(2):
            await (await cluster.hosts["a"].queue("q").put(number))
        assert prompt == set(done) and len(done) == 2


async def test_concurrent_jobs_share_commands():
    async with working(3, 64) as (cluster, _, sent):

        async def call(host):
            for number in range(3):
                assert await (await host.queue("q").put(number)) == number

        await asyncio.gather(*(call(host) for host in [*cluster.hosts.values()] * 64))
        assert sent.call_count < 3 * 3 * 64 / 8


async def test_waiting_workers_and_callers_do_nothing():
    async with working(3, 8) as (cluster, _, sent):
        waiter = asyncio.ensure_future(await cluster.hosts["b"].queue("other").put(1))
        await pause(1)
        sent.reset_mock()
        with patch.object(JobReads, "turn") as turn, patch.object(JobReads, "get") as get:
            await cluster.hosts["a"].kv.put("unrelated", 1)
            await pause(10)
        assert not (sent.called or turn.called or get.called)
        waiter.cancel()


async def test_a_frozen_idle_host_delays_one_called_job_and_costs_no_attempt():
    async with working(3, 1) as (cluster, _, _):
        leader, delays = await cluster.leader(), []
        await (await leader.queue("q", retry=1).put(0))  # such a queue makes no offers
        frozen = cluster.world.machines[max(set(cluster.hosts) - {leader.id})]
        frozen.pause()
        for number in range(6):
            began = now()
            await (await leader.queue("q").put(number))
            delays.append(now() - began)
        frozen.resume()
        assert max(delays) < 0.5 and sum(delay > 0.09 for delay in delays) == 1
        assert (await leader.queue("q").describe())["failures_total"] == 0


async def test_the_figures_of_many_queues_are_read_and_rendered_in_pages(monkeypatch):
    monkeypatch.setattr(job_service, "CHECK_QUEUES", 2)
    monkeypatch.setattr(job_service, "STATISTICS_QUEUES_MAX", 5)
    monkeypatch.setattr(metrics, "RENDERED_QUEUES", 2)

    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        await asyncio.gather(*(host.queue(f'q"{n}').put(n) for n in range(7)))
        mine = host.runtime.queues
        with patch.object(JobReads, "queues", autospec=True, side_effect=JobReads.queues) as read:
            assert len(await mine.figures()) == 7
            queues = (await mine.gather_for(host.statistics))["agents"]["queues"]
        assert max(call.args[2] for call in read.call_args_list) == 2 and len(queues) == 5
        paged = (await metrics._queue_exposition(queues, "a")).splitlines()
        whole = exposition(host).splitlines()
        assert paged == [line for line in whole if b"quorate_agents_queues_" in line]


async def test_only_accepted_reports_are_counted():
    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        await host.queue("q").put(1)
        job, writes = await anext(host.queue("q").take()), host.runtime.queues.writes
        late, accepted = ((id_, job.token, "done", b"\xf6") for id_ in ("missing", job.id))
        assert await writes.exchange(5, "q", [late, accepted], None) == ([0], [])
        assert writes.reported["done"] == 1
