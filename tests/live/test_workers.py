"""Workers on clients whose connections or hosts go away, and worker processes that get signals."""

import asyncio
import math
import signal
import sys
from collections import Counter

import aiohttp
import pytest

import quorate
from quorate.hosts.client.queues import RemoteJobs
from quorate.hosts.queues.fetcher import JobFetcher
from quorate.hosts.queues.job_service import Jobs
from quorate.hosts.queues.waits import Waits
from quorate.hosts.server.rpc.queues import SILENT_WORKER_S
from tests.hosts.client.cluster_support import (
    PATIENT,
    Line,
    connected,
    hosts,
    ports,
    scenario,
    served,
    until,
)

pytestmark = pytest.mark.processes

WAIT_S = 60


async def echo(value):
    return value


async def end(task):
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


@scenario
async def test_a_dead_connection_costs_no_attempt_and_delays_a_job_once():
    async with hosts() as cluster, Line(host := cluster.hosts["a"]) as line:
        queue = host.queue("q", retry=1)
        async with quorate.connect(line.address, **PATIENT) as client:
            dead = asyncio.create_task(client.queue("q").work(echo, concurrency=200, ttl=1))
            await until(lambda: served())
            line.back.clear()
            alive = asyncio.create_task(queue.work(echo))
            assert await asyncio.wait_for(await queue.put(1), WAIT_S) == 1
            line.back.set()
            await end(alive)
            assert await (await queue.put(2)) == 2
            await end(dead)


async def until_standing(host, count):
    """Wait until this many takes of queue "q" stand, with no offer."""
    waiters = lambda: host.runtime.group.machine.jobs.waiters("q", 0).values()  # noqa: E731
    await until(lambda: sum(bool(one.host and not one.offered) for one in waiters()) == count)


async def until_waiting(host):
    """Wait until the only worker's take stands, and it has asked for its turn."""
    await until_standing(host, 1)
    await until(lambda: host.runtime.queues._waits._turns)


@scenario
async def test_workers_on_clients_and_hosts_get_their_jobs_with_the_put(monkeypatch):
    accept, offers, done = JobFetcher._accept, [], Counter()
    monkeypatch.setattr(JobFetcher, "_accept", lambda *args: offers.append(accept(*args)))

    def work(name, where):
        async def handle(_):
            done[name] += 1

        return asyncio.create_task(where.queue("q").work(handle, concurrency=4))

    async with connected() as (host, client):
        workers = [work("host", host)]
        await (await host.queue("q").put(0))
        workers.append(work("client", client))
        for number in range(8):
            await until_standing(host, 2)
            await (await client.queue("q").put(number))
        assert done == {"host": 5, "client": 4} and len(offers) == 8
        for worker in workers:
            await end(worker)


@pytest.mark.parametrize("is_closed", [False, True])
@scenario
async def test_an_offer_to_a_dead_connection_costs_no_attempt(is_closed):
    async with hosts() as cluster, Line(host := cluster.hosts["a"]) as line:
        queue = host.queue("q")
        async with quorate.connect(line.address, **PATIENT) as client:
            dead = asyncio.create_task(client.queue("q").work(echo, ttl=30 if is_closed else 1))
            await (await queue.put(0))
            await until_waiting(host)
            alive = asyncio.create_task(queue.work(echo))
            await until_standing(host, 2)
            line.back.clear()
            if is_closed:
                await line.cut()
                await until_standing(host, 1)
            job = await queue.put(1)
            assert await asyncio.wait_for(job, 15) == 1 and job.attempts == 0
            line.back.set()
            await end(alive)
            await end(dead)


@pytest.mark.parametrize("fault", ["silent", "closed", "closed before the answer"])
@scenario
async def test_a_client_that_vanishes_before_it_asks_for_its_turn_loses_it(fault, monkeypatch):
    exchange = Jobs.exchange

    async def exchange_without_answer(*args):
        monkeypatch.undo()
        line.back.clear()
        jobs = await exchange(*args)
        if fault == "closed before the answer":
            await asyncio.Event().wait()
        return jobs

    async def handle(_):
        monkeypatch.setattr(Jobs, "exchange", exchange_without_answer)

    async with hosts() as cluster, Line(host := cluster.hosts["a"]) as line:
        queue = host.queue("q")
        async with quorate.connect(line.address, **PATIENT) as client:
            worker = asyncio.create_task(client.queue("q").work(handle, ttl=30))
            await (await queue.put(0))
            await until_standing(host, 1)
            line.there.clear()
            if fault != "silent":
                await line.drop_connections()
            await asyncio.wait_for(until_standing(host, 0), WAIT_S)
            job = await queue.put(1)
            assert (await queue.get(job.id)).status == "waiting"
            await job.cancel()
            line.there.set()
            line.back.set()
            await end(worker)


@scenario
async def test_a_take_that_commits_long_after_its_client_vanished_is_withdrawn(monkeypatch):
    send, proposals = Jobs._send, asyncio.Queue()

    async def hold_proposal(*args):
        monkeypatch.undo()
        proposals.put_nowait(args)
        await asyncio.Event().wait()

    async def handle(_):
        monkeypatch.setattr(Jobs, "_send", hold_proposal)

    async with hosts() as cluster, Line(host := cluster.hosts["a"]) as line:
        await host.queue("q").put(0)
        async with quorate.connect(line.address, **PATIENT) as client:
            worker = asyncio.create_task(client.queue("q").work(handle, ttl=30))
            proposal = await proposals.get()
            line.there.clear()
            await line.drop_connections()
            await asyncio.sleep(1.5 * SILENT_WORKER_S)  # tidy-ok: the commit takes this long
            await send(*proposal)
            await until_standing(host, 1)
            await asyncio.wait_for(until_standing(host, 0), WAIT_S)
            line.there.set()
            await end(worker)


@pytest.mark.parametrize("previous_host", [None, "a", "b"])
@scenario
async def test_an_idle_client_keeps_its_turn(previous_host, monkeypatch):
    withdrawals = []
    async with hosts(2) as cluster:
        host = cluster.hosts["a"]
        async with quorate.connect(host.admin_address, discover=False, **PATIENT) as client:
            worker = asyncio.create_task(client.queue("q").work(echo))
            await (await host.queue("q").put(0))
            await until_waiting(host)
            await until_standing(cluster.hosts["b"], 1)
            monkeypatch.setattr(Waits, "_withdraw", lambda *args: withdrawals.append(args))
            if previous_host:  # a call on its previous connection ends only now
                (waiter,) = host.runtime.group.machine.jobs.waiters("q", 0)
                queues = cluster.hosts[previous_host].runtime.queues
                queues.expect_waiter("q", 0, waiter, SILENT_WORKER_S)
            await asyncio.sleep(2 * SILENT_WORKER_S)  # tidy-ok: nothing may happen
            assert not withdrawals
            await end(worker)


@scenario
async def test_an_offer_that_is_lost_with_a_connection_does_not_wait_for_its_ttl():
    async with hosts() as cluster, Line(host := cluster.hosts["a"]) as line:
        queue = host.queue("q")
        async with quorate.connect(line.address, discover=False, **PATIENT) as client:
            worker = asyncio.create_task(client.queue("q").work(echo, ttl=30, concurrency=4))
            await (await queue.put(0))
            await until_standing(host, 1)
            await asyncio.sleep(0.3)  # tidy-ok: until the worker waits for its turn
            line.back.clear()
            job = await queue.put(1)
            await line.drop_connections()
            line.back.set()
            assert await asyncio.wait_for(job, 15) == 1 and job.attempts == 0
            await end(worker)


@scenario
async def test_a_silent_client_loses_its_turn_and_gets_it_back():
    async with hosts() as cluster, Line(host := cluster.hosts["a"]) as line:
        queue = host.queue("q")
        async with quorate.connect(line.address, **PATIENT) as client:
            worker = asyncio.create_task(client.queue("q").work(echo))
            await (await queue.put(0))
            await until_waiting(host)
            line.there.clear()
            await until_standing(host, 0)
            line.there.set()
            await until_standing(host, 1)
            assert await (await queue.put(1)) == 1
            await end(worker)


@pytest.mark.parametrize("is_injected", [False, True])
@scenario
async def test_a_client_does_not_start_an_offer_that_arrives_late(is_injected, monkeypatch):
    late = []

    async def handle(value):
        late.append(value)

    if is_injected:
        monkeypatch.setattr(RemoteJobs, "fresh_since", math.inf)
    async with hosts() as cluster, Line(host := cluster.hosts["a"]) as line:
        queue = host.queue("q")
        async with quorate.connect(line.address, **PATIENT) as client:
            worker = asyncio.create_task(client.queue("q").work(handle, ttl=3))
            await (await queue.put(0))
            await until_waiting(host)
            line.back.clear()
            job = await queue.put(1)
            other = asyncio.create_task(queue.work(echo))
            assert await asyncio.wait_for(job, WAIT_S) == 1
            await end(other)
            line.back.set()
            await asyncio.wait_for(await queue.put(2), WAIT_S)
            assert late == ([0, 1, 2] if is_injected else [0, 2])
            await end(worker)


@pytest.mark.parametrize("is_expired", [False, True])
@scenario
async def test_a_claim_whose_answer_is_lost_costs_no_attempt(monkeypatch, is_expired):
    claim = Jobs.exchange

    async def claim_and_go_silent(*args):
        monkeypatch.undo()
        line.back.clear()
        return await claim(*args)

    async with hosts() as cluster, Line(host := cluster.hosts["a"]) as line:
        queue = host.queue("q", retry=1)
        async with quorate.connect(f"{line.address},{ports(cluster)}", **PATIENT) as client:
            job = await queue.put(1)
            monkeypatch.setattr(Jobs, "exchange", claim_and_go_silent)
            worker = asyncio.create_task(client.queue("q").work(echo, ttl=1 if is_expired else 600))
            await status(queue, job, "failed" if is_expired else "running")
            await line.cut()
            assert (await status(queue, job, "done")).attempts == 0
            await end(worker)


async def status(queue, job, wanted):
    while (found := await queue.get(job.id)).status != wanted:  # noqa: ASYNC110
        await asyncio.sleep(0.02)
    return found


@scenario
async def test_a_result_arrives_although_its_take_expired_with_the_connection():
    starts = []

    async def handle(value):
        starts.append(value)
        line.there.clear()
        return value

    async with hosts() as cluster, Line(host := cluster.hosts["a"]) as line:
        queue = host.queue("q", retry=1)
        async with quorate.connect(f"{line.address},{ports(cluster)}", **PATIENT) as client:
            job = await queue.put(7)
            worker = asyncio.create_task(client.queue("q").work(handle, ttl=0.5))
            await status(queue, job, "failed")
            await line.cut()
            assert (await status(queue, job, "done")).value == 7 and starts == [7]
            assert (await queue.describe()).items() >= {"depth": 0, "failed": 0}.items()
            await end(worker)


@pytest.mark.parametrize("how", ["stop", "remove"])
@scenario
async def test_a_worker_outlives_its_host(how):
    began, go_on = asyncio.Event(), asyncio.Event()

    async def handle(value):
        began.set()
        await go_on.wait()
        return value

    async with hosts(3) as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        assert client.statistics()["host"] == "a"
        queue = cluster.hosts["b"].queue("q", retry=1)
        worker = asyncio.create_task(client.queue("q").work(handle, concurrency=2, ttl=WAIT_S))
        job = await queue.put(1)
        await began.wait()
        await (cluster.stop_host("a") if how == "stop" else cluster.hosts["b"].members.remove("a"))
        go_on.set()
        assert [await job, await (await queue.put(2, retry=20))] == [1, 2] and not worker.done()
        await end(worker)


@scenario
async def test_closing_a_client_finishes_or_hands_back_its_jobs():
    began = []

    async def handle(seconds):
        began.append(seconds)
        await asyncio.sleep(seconds)

    async with connected() as (host, client):
        queue = host.queue("q", retry=1)
        for seconds in (0, 600, 0.2):
            await queue.put(seconds, request_id=str(seconds))
        await anext(client.queue("q").take(ttl=600))
        worker = asyncio.create_task(client.queue("q").work(handle, concurrency=2, grace=1))
        await until(lambda: len(began) == 2)
        await client.stop()
        found = {job.id: (job.status, job.attempts) for job in await queue.list()}
        assert found == {"0": ("waiting", 0), "600": ("waiting", 0), "0.2": ("done", 0)}
        with pytest.raises(quorate.Stopped):
            await worker


@scenario
async def test_a_client_names_its_stages():
    async with connected() as (host, client):
        orders = client.pipeline("p", echo, str)
        worker = asyncio.create_task(orders.work())
        assert await (await orders.put(1, request_id="j")) == "1"
        await end(worker)
        names = host.runtime.group.machine.jobs.row("p", "j").stage_names
        assert list(names) == ["stages *echo *str"]


@scenario
async def test_an_http_take_counts_once_it_is_confirmed():
    async with hosts() as cluster, aiohttp.ClientSession(f"http://{ports(cluster)}") as http:

        async def post(path, **body):
            async with http.post(f"/v1/queues/q/jobs{path}?timeout=60", json=body) as answer:
                assert answer.status == 200, await answer.text()
                return (await answer.json()).get("job")

        job = await cluster.hosts["a"].queue("q", retry=3).put(1, request_id="j")
        await post(":take", ttl=0.1, confirm=True)
        taken = await post(":take", ttl=600)
        await post("/j/release", token=taken["token"], delay=0.1)
        taken = await post(":take", ttl=2, confirm=True)
        assert taken["attempts"] == 0
        await post("/j/extend", token=taken["token"])
        taken = await post(":take", ttl=600)
        assert taken["attempts"] == 1
        await post("/j/fail", token=taken["token"], reason="no use", again=False)
        with pytest.raises(quorate.JobFailed, match="no use"):
            await job


HANDLERS = """
import asyncio, signal, sys, threading, time
import quorate, quorate.sync
signal.signal(signal.SIGINT, signal.default_int_handler)

def plain(seconds):
    sys.stdout.write("begun\\n")
    sys.stdout.flush()
    time.sleep(seconds)

async def handle(seconds):
    plain(0)
    await asyncio.sleep(seconds)

async def main():
    async with quorate.connect(sys.argv[1], timeout=60, silence=60) as client:
        await client.queue("q").work(handle, concurrency=2, grace=2, ttl=600)

def sync():
    client = quorate.sync.connect(sys.argv[1], timeout=60, silence=60)
    client.queue("q").work(plain, concurrency=2, grace=2, ttl=600)
"""


@pytest.mark.parametrize(
    ("program", "number", "code"),
    [
        ("sync()", signal.SIGINT, -signal.SIGINT),
        ("sync()", signal.SIGTERM, -signal.SIGTERM),
        ("asyncio.run(main())", signal.SIGINT, -signal.SIGINT),
        ("asyncio.run(main())", signal.SIGTERM, -signal.SIGTERM),
        ("quorate.run(main())", signal.SIGTERM, 0),
    ],
)
@scenario
async def test_a_signal_finishes_or_hands_back_jobs(program, number, code):
    async with hosts() as cluster:
        queue = cluster.hosts["a"].queue("q", retry=1)
        for seconds in (600, 1):
            await queue.put(seconds, request_id=str(seconds))
        worker = await asyncio.create_subprocess_exec(
            sys.executable, "-c", HANDLERS + program, ports(cluster), stdout=asyncio.subprocess.PIPE
        )
        try:
            async with asyncio.timeout(WAIT_S):
                await worker.stdout.readexactly(len("begun\n") * 2)
                worker.send_signal(number)
                assert await worker.wait() == code
        finally:
            if worker.returncode is None:
                worker.kill()
        found = {job.id: (job.status, job.attempts) for job in await queue.list()}
        assert found == {"1": ("done", 0), "600": ("waiting", 0)}


SHARDS_IN_A_THREAD = """
import os, signal, sys, threading, time
import quorate.sync

def work(shard, stop):
    started.set()
    stop.wait()
    print("handed over", flush=True)

started = threading.Event()
client = quorate.sync.connect(sys.argv[1], timeout=60, silence=60)
threading.Thread(target=lambda: client.shards("s", 1, work, ttl=600), daemon=True).start()
started.wait()
if not (child := os.fork()):
    os.kill(os.getpid(), signal.SIGTERM)  # which must not reach the parent
    os._exit(0)
print(os.waitpid(child, 0)[1], flush=True)
os.kill(os.getpid(), signal.SIGTERM)
time.sleep(60)
"""


@scenario
async def test_sigterm_hands_over_the_shards_of_another_thread():
    async with hosts() as cluster:
        command = sys.executable, "-c", SHARDS_IN_A_THREAD, ports(cluster)
        member = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        assert (await member.communicate())[0] == b"15\nhanded over\n"
        assert member.returncode == -signal.SIGTERM
        assert (await cluster.hosts["a"].request("shards.list"))["groups"] == []


FORK_DURING_A_DRAIN = """
import os, signal, sys, threading, time
import quorate.sync

def work(shard, stop):
    os.kill(os.getpid(), signal.SIGTERM)
    stop.wait()
    if not os.fork():
        os._exit(0)
    print("forked", flush=True)
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(5)
    print("survived", flush=True)

client = quorate.sync.connect(sys.argv[1], timeout=60, silence=60)
threading.Thread(target=lambda: client.shards("s", 1, work, ttl=600), daemon=True).start()
time.sleep(60)
"""


@scenario
async def test_a_second_sigterm_ends_a_process_that_forked_during_its_drain():
    async with hosts() as cluster:
        command = sys.executable, "-c", FORK_DURING_A_DRAIN, ports(cluster)
        member = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        assert (await member.communicate())[0] == b"forked\n"
        assert member.returncode == -signal.SIGTERM


@scenario
async def test_a_client_stores_retry_on():
    async def fail(value):
        raise KeyError(value)

    async with hosts() as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        queue = client.queue("q", retry=quorate.Retry(2, on=OSError))
        job = await queue.put(1)
        worker = asyncio.create_task(client.queue("q").work(fail))
        with pytest.raises(quorate.JobFailed):
            await job
        await end(worker)
        assert job.attempts == 1
