"""An orderly stop finishes or hands back jobs without counting an attempt, in virtual time."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.queues.workers import REPORT_S, Workers
from tests.hosts.queues.support import now, on_three_hosts
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario


async def states(queue):
    return {job.id: (job.status, job.attempts) for job in await queue.list()}


async def stop_with_jobs(how, hosts):
    """Return how a short, a long, a hand-taken and a waiting job stand after the stop."""
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        host = cluster.hosts["a"]
        queue = host.queue("q", retry=1)

        async def handle(seconds):
            await pause(seconds)
            await host.kv.put("used", seconds)

        for name, seconds in {"hand": 0, "short": 2, "long": 100, "next": 0}.items():
            await queue.put(seconds, request_id=name)
        await anext(queue.take(ttl=5))
        worker = asyncio.ensure_future(queue.work(handle, concurrency=2, ttl=1, grace=3))
        await pause(0.5)
        began = now()
        if how == "cancel":
            worker.cancel()
            await asyncio.wait([worker])
        await (host.leave() if how == "leave" else cluster.stop_host("a"))
        took_s = now() - began
        with pytest.raises(asyncio.CancelledError if how == "cancel" else quorate.Stopped):
            await worker
        other = cluster.hosts["b"] if hosts > 1 else await cluster.restart("a")
        await pause(10)
        return took_s, await states(other.queue("q"))


@pytest.mark.parametrize(("how", "hosts"), [("stop", 1), ("stop", 5), ("leave", 3), ("cancel", 3)])
def test_jobs_finish_within_the_grace_period_or_are_handed_back(how, hosts):
    took_s, found = run_scenario(stop_with_jobs(how, hosts))
    assert found == {
        "short": ("done", 0),
        **dict.fromkeys(("hand", "long", "next"), ("waiting", 0)),
    }
    assert 3 <= took_s < 8


def test_injected_bug_a_stop_that_ignores_workers_costs_attempts(monkeypatch):
    monkeypatch.setattr(Workers, "drain", lambda _: pause(0))
    assert run_scenario(stop_with_jobs("stop", 3))[1]["long"] == ("waiting", 1)


@on_three_hosts
async def test_a_handler_that_returns_when_it_is_cancelled_keeps_its_result(cluster, beside):
    async def handle(_):
        try:
            await pause(100)
        except asyncio.CancelledError:
            return "finished"

    job = await cluster.hosts["a"].queue("q").put(1)
    worker = beside(cluster.hosts["b"].queue("q").work(handle))
    await pause(1)
    worker.cancel()
    assert await asyncio.wait_for(job, 1) == "finished"


@on_three_hosts
async def test_a_result_outlasts_a_lost_majority_and_a_cancellation(cluster, beside):
    queue = cluster.hosts["a"].queue("q", retry=1)
    job = await queue.put(2)
    worker = beside(queue.work(pause, grace=0))
    await pause(1)
    await cluster.kill("b")
    await cluster.kill("c")
    await pause(2)
    worker.cancel()
    await pause(REPORT_S + 10)
    assert worker.cancelled()
    await cluster.restart("b")
    assert await job is None


@on_three_hosts
async def test_a_stop_without_a_majority_is_bounded_and_a_kill_does_not_wait(cluster, beside):
    a, b = cluster.hosts["a"], cluster.hosts["b"]
    for host in (a, b):
        await host.queue("q").put(100)
        beside(host.queue("q").work(pause, grace=4))
        await pause(1)
    began = now()
    beside(b.stop())
    await pause(0.5)
    await cluster.kill("b")
    assert now() - began < 3.5
    await cluster.kill("c")
    began = now()
    await cluster.stop_host("a")
    assert now() - began < 4 + REPORT_S + a.settings.stop_timeout_s + 5


async def test_workers_go_on_when_leaving_fails():
    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        worker = asyncio.ensure_future(host.queue("q").work(pause))
        await pause(1)
        with pytest.raises(quorate.QuorateError):
            await host.leave(timeout=2)
        await (await host.queue("q").put(1))
        assert not worker.done()
    with pytest.raises(quorate.Stopped):
        await worker
