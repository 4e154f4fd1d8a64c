"""A transaction finishes a job together with its writes, in virtual time."""

import asyncio

import pytest

import quorate
from quorate import Else, If, Then, exists, finish_job, put
from quorate.core.machine import ops
from quorate.core.machine.jobs.jobs import JobApplier
from quorate.core.machine.jobs.queue import Stage
from quorate.hosts.queues import fetcher
from tests.hosts.queues.support import fails_if, on_three_hosts, roles, with_and_without_bug
from tests.hosts.runs.hosts import pause


async def running_job(queue):
    await queue.put(0)
    return await anext(queue.take(ttl=60))


@with_and_without_bug
def test_a_job_is_done_only_if_the_writes_are_stored(is_injected, monkeypatch):
    guarding, found = JobApplier.guarding, []

    def finish_first(jobs, run):
        def handler(command):
            for operation in command[3]:
                if operation[0] == ops.JOB_FINISH:
                    jobs._finish(*operation[1:])
            return guarding(jobs, run)(command)

        return handler

    if is_injected:
        monkeypatch.setattr(JobApplier, "guarding", finish_first)

    @on_three_hosts
    async def scenario(cluster, _):
        kv, queue = cluster.hosts["a"].kv, cluster.hosts["a"].queue("q")
        job = await running_job(queue)
        finish = finish_job("q", job.id)

        async def look():
            found.append(((await queue.get(job.id)).status, await kv.get("result")))

        await kv.txn(If(exists("missing")), Then(put("result", 1), finish))
        await look()
        with pytest.raises(quorate.LeaseExpired):
            await kv.txn(Then(finish, put("result", 2, lease=12345)))
        await look()
        done = await kv.txn(If(exists("missing")), Else(put("result", 3), finish))
        await look()
        found.append(done.results)

    scenario()
    with fails_if(is_injected):
        assert found == [("running", None), ("running", None), ("done", 3), [1, True]]


@on_three_hosts
async def test_only_a_running_job_outside_a_pipeline_is_finished(cluster, beside):
    host = cluster.hosts["a"]

    async def finish(queue, id_):
        return (await host.kv.txn(Then(finish_job(queue, id_)))).results[0]

    job = await running_job(host.queue("q"))
    waiting = await host.queue("q").put(1)
    assert [await finish("q", one) for one in (waiting.id, "unknown")] == [False, False]
    assert [await finish("q", job.id), await finish("q", job.id)] == [True, False]
    assert await job is None
    await job.done("ignored")
    assert await job is None
    beside(host.pipeline("stages", asyncio.sleep, asyncio.sleep).work())
    staged = await host.queue("stages").put(5)
    await pause(1)
    assert not await finish("stages", staged.id)
    with pytest.raises(quorate.UsageError, match="name of a queue"):
        await finish("*", "id")


@pytest.mark.parametrize("has_token", [False, True])
def test_a_token_stops_a_worker_that_has_lost_its_job(has_token):
    @on_three_hosts
    async def scenario(cluster, _):
        kv, queue = cluster.hosts["a"].kv, cluster.hosts["a"].queue("q")

        def finish(job):
            token = job.token if has_token else None
            then = Then(put("result", job.token), finish_job("q", job.id, token=token))
            return kv.txn(then, request_id=str(job.token))

        await queue.put(0)
        lost = await anext(queue.take(ttl=2))
        current = await anext(cluster.hosts["b"].queue("q").take(ttl=60))
        if has_token:
            with pytest.raises(quorate.JobLost):
                await finish(lost)
        winner = current if has_token else lost
        for _ in range(2):  # a retry gets the first result
            assert (await finish(winner)).results == [1, True]
        assert await kv.get("result") == winner.token
        with pytest.raises(quorate.UsageError, match="token"):
            await kv.txn(Then(finish_job("q", lost.id, token="1")))

    scenario()


@with_and_without_bug
def test_a_job_that_a_transaction_finishes_is_two_entries(is_injected, monkeypatch):
    wait, found = Stage.wait, []
    monkeypatch.setattr(fetcher, "CONFIRM_S", 0.5)  # longer than one job, and shorter than all

    def keep_the_offer(stage, id_, waiter, **options):
        if options or waiter.offered:
            wait(stage, id_, waiter, **options)

    if is_injected:
        monkeypatch.setattr(Stage, "wait", keep_the_offer)

    @on_three_hosts
    async def scenario(cluster, beside):
        leader, follower, _ = await roles(cluster)

        async def finish_without_a_report(_):
            id_ = quorate.request_id.get()
            await follower.kv.txn(Then(put(id_, 1), finish_job("q", id_)))
            await asyncio.Event().wait()

        beside(follower.queue("q").work(finish_without_a_report, concurrency=32, grace=0))
        await (await leader.queue("q").put(0))
        await pause(1)
        apply, commands = leader.runtime.group.machine._apply_batch, []
        monkeypatch.setattr(
            type(leader.runtime.group.machine),
            "_apply_batch",
            lambda machine, *args: (
                machine is leader.runtime.group.machine
                and commands.extend(one[1] for one in args[2]),
                apply.__func__(machine, *args),
            ),
        )
        for number in range(10):
            await (await leader.queue("q").put(number))
            await pause(0.1)
        found.extend(op for op in commands if op != ops.TICK)

    scenario()
    with fails_if(is_injected):
        assert found == [ops.JOBS_PUT, ops.TXN] * 10
