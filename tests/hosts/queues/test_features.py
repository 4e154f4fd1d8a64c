"""Keys, expiry, bulk puts, purging and deleting, in virtual time."""

import asyncio
from collections import Counter
from unittest.mock import patch

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group.fingerprints import first_write_wins
from quorate.core.machine.jobs import queue as job_queue
from quorate.core.raft.driver import RaftDriver
from quorate.hosts.queues.queue import purge_for_http
from quorate.hosts.queues.writes import Writes
from tests.hosts.queues.support import on_three_hosts
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario


async def run_tenants(hosts):
    """Return the most jobs that ran at once for each key, and the order of the starts."""
    running, most, starts = Counter(), Counter(), []

    async def handle(key):
        starts.append(key)
        running[key] += 1
        most[key] = max(most[key], running[key])
        await pause(0.1)
        running[key] -= 1

    async with VirtualCluster.local(hosts, **FAST) as cluster:
        queue = cluster.hosts["a"].queue("q", key_limit=2)
        jobs = [*await queue.put_many(["large"] * 30, key="large")]
        jobs += [await queue.put("small", key="small"), *await queue.put_many([None] * 6)]
        workers = [
            asyncio.ensure_future(host.queue("q").work(handle, concurrency=10 // hosts + 1))
            for host in cluster.hosts.values()
        ]
        await asyncio.gather(*jobs)
        for worker in workers:
            worker.cancel()
        await asyncio.wait(workers)
    return most, starts


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
def test_keys_take_turns_within_their_limit(hosts):
    most, starts = run_scenario(run_tenants(hosts))
    assert most == {"large": 2, "small": 1, None: 6} and starts.index("small") < 9


def test_injected_bug_a_limit_that_ignores_running_jobs(monkeypatch):
    running = property(lambda _: 0, lambda *_: None)
    monkeypatch.setattr(job_queue.KeyGroup, "running", running)
    assert run_scenario(run_tenants(3))[0]["large"] > 2


@on_three_hosts
async def test_a_job_that_is_not_started_in_time_fails(cluster, _):
    queue = cluster.hosts["a"].queue("q", ttl=5)
    started, late = [await queue.put(name, expires=2) for name in ("started", "late")]
    taken = await anext(queue.take())
    with pytest.raises(quorate.JobFailed, match="expired before"):
        await asyncio.wait_for(late, 3)
    await taken.done("in time")
    assert await started == "in time"
    await late.retry()
    await pause(10)
    assert [job.value async for job in queue.take(wait=False)] == ["late"]


@on_three_hosts
async def test_a_take_that_commits_after_the_deadline_starts_nothing(cluster, beside):
    host, propose, starts = cluster.hosts["a"], Writes._send, []

    async def slowly(*args):
        await pause(0.1)
        return await propose(*args)

    job = await host.queue("q").put(1, expires=0.05)
    with patch.object(Writes, "_send", slowly):
        beside(host.queue("q").work(starts.append))
        with pytest.raises(quorate.JobFailed, match="expired before"):
            await job
    assert not starts


@on_three_hosts
async def test_a_take_without_waiting_ends_at_an_empty_queue(cluster, _):
    a, b, _ = (host.queue("q") for host in cluster.hosts.values())
    assert [job async for job in b.take(wait=False)] == []
    await a.put_many(range(3))
    await a.put("later", delay=60)
    assert [job.value async for job in b.take(wait=False)] == [0, 1, 2]
    await cluster.kill("a")
    await cluster.kill("c")
    with pytest.raises(quorate.Unavailable):
        await anext(b.take(wait=False))
    await cluster.restart("a")


@on_three_hosts
async def test_put_many_keeps_the_order_and_can_be_repeated(cluster, _):
    queue = cluster.hosts["a"].queue("q", jobs_max=1100)
    values = ["x" * 900_000] * 3 + list(range(1100))
    with pytest.raises(quorate.Overloaded, match="is full") as raised:
        await queue.put_many(values, request_id="r", timeout=60)
    assert (raised.value.outcome, raised.value.request_id) == ("unknown", "r")
    jobs = await cluster.hosts["b"].queue("q", jobs_max=2000).put_many(values, request_id="r")
    assert [job.id for job in jobs] == [f"r:{at}" for at in range(1103)]
    assert (await queue.describe())["put_total"] == 1103
    assert [(await anext(queue.take())).value for _ in range(5)] == values[:5]
    assert await queue.put_many([]) == []


@on_three_hosts
async def test_purge_removes_jobs_and_delete_also_resets_the_rules(cluster, beside):
    host = cluster.hosts["a"]
    queue, other = host.queue("q", retry=1, jobs_max=700), host.queue("q2")
    jobs = await queue.put_many(range(600))
    await other.put("kept")
    await (await anext(queue.take())).fail("dead")
    running = await anext(queue.take())
    waiter = beside(jobs[-1])
    assert await cluster.hosts["b"].queue("q").purge() == 598
    with pytest.raises(quorate.NotFound):
        await waiter
    assert await queue.purge(status="failed") == 1
    await queue.delete()
    assert list(host.statistics()["agents"]["queues"]) == ["q2"]
    with pytest.raises(quorate.JobLost):
        await running.done()
    assert host.runtime.group.machine.jobs.rules("q").jobs_max == 1_000_000
    beside(cluster.hosts["c"].queue("q").work(str))
    assert (
        await (await queue.put(1)) == "1"
        and host.runtime.group.machine.jobs.rules("q").jobs_max == 700
    )


@on_three_hosts
async def test_a_bad_call_does_not_fail_the_calls_beside_it(cluster, _):
    host = cluster.hosts["a"]
    queue = host.queue("q")
    mistakes = {
        "the key of a job": lambda: queue.put(1, key=""),
        "must be a string": lambda: queue.put(1, key=7),
        "expires= must be": lambda: queue.put(1, expires=0),
        "longer than delay": lambda: queue.put(1, expires=1, delay=1),
        "a list of values": lambda: queue.put_many("text"),
        "cannot be stored": lambda: queue.put_many([1, print]),
        "the id of a job": lambda: queue.put_many([1], request_id="i" * 256),
        "status=": lambda: queue.purge(status="old"),
    }
    calls = [queue.put(1), *(mistake() for mistake in mistakes.values()), queue.put(2)]
    _, *errors, _ = await asyncio.gather(*calls, return_exceptions=True)
    for text, error in zip(mistakes, errors, strict=True):
        assert isinstance(error, quorate.UsageError) and text in str(error)
    assert (await queue.describe())["put_total"] == 2
    with pytest.raises(TypeError, match="dealy"):
        await queue.put(1, dealy=3)
    for limit in (-1, 1.5, False):
        with pytest.raises(quorate.UsageError, match="key_limit="):
            host.queue("q", key_limit=limit)


@on_three_hosts
async def test_calls_that_share_a_command_keep_their_own_ids_and_timeouts(cluster, _):
    queue, now = (await cluster.leader()).queue("q"), asyncio.get_running_loop().time
    await queue.put(0)
    for name, host in list(cluster.hosts.items()):
        if not host.runtime.group.leads:
            await cluster.kill(name)

    async def put(name, timeout):
        with pytest.raises(quorate.OutcomeUnknown) as raised:
            await queue.put(1, request_id=name, timeout=timeout)
        return raised.value.request_id, round(now() - began)

    began = now()
    assert await asyncio.gather(put("x", 1), put("y", 1), put("z", 4)) == [
        *(("x", 1), ("y", 1), ("z", 4))
    ]


@on_three_hosts
async def test_live_handles_restore_their_options_after_a_delete(cluster, beside):
    a, b, c = cluster.hosts.values()
    running = Counter()

    async def handle(_):
        running["now"] += 1
        running["most"] = max(running["most"], running["now"])
        await pause(0.1)
        running["now"] -= 1

    async def most_at_once():
        running.clear()
        await asyncio.gather(*await producer.put_many(range(4), key="k"))
        return running["most"]

    producer = a.queue("q", jobs_max=50)
    beside(b.queue("q", key_limit=1).work(handle, concurrency=4))
    assert await most_at_once() == 1
    await c.queue("q").delete()
    assert await most_at_once() == 1 and a.runtime.group.machine.jobs.rules("q").jobs_max == 50
    await c.queue("q", key_limit=0).put(0)  # a later choice wins, even if it is the default
    await pause(1)
    assert await most_at_once() == 4


@on_three_hosts
async def test_a_started_job_that_is_handed_back_does_not_expire(cluster, _):
    queue = cluster.hosts["a"].queue("q")
    await queue.put(1, expires=2)
    taken = await anext(queue.take())
    await pause(3)
    await taken.release()
    await pause(1)
    assert [job.value async for job in queue.take(wait=False)] == [1]


@on_three_hosts
async def test_a_host_that_catches_up_applies_few_jobs_in_one_turn(cluster, _):
    leader, rows, apply = await cluster.leader(), [], RaftDriver._apply
    name = next(name for name, host in cluster.hosts.items() if host is not leader)

    def counting(driver):
        before = driver.state.machine.jobs.figures("q", 0)["depth"]
        apply(driver)
        rows.append(abs(driver.state.machine.jobs.figures("q", 0)["depth"] - before))

    await cluster.kill(name)
    await leader.queue("q").put_many(range(6000), timeout=60)
    with patch.object(RaftDriver, "_apply", counting):
        await cluster.restart(name)
        assert (await cluster.hosts[name].queue("q").describe())["depth"] == 6000
    assert 0 < max(rows) <= 3072


@on_three_hosts
async def test_a_purge_does_not_chase_a_producer(cluster, _):
    queue, purge, pages = cluster.hosts["a"].queue("q"), Writes.purge, []

    async def with_a_producer(*args, **options):
        pages.append(await purge(*args, **options))
        if len(pages) < 5:
            await queue.put_many(range(500))
            await queue.put(0, request_id=f"m:99{len(pages)}")  # among the remaining IDs
            await queue.put_many(range(500), request_id=f"z{len(pages)}")
        return pages[-1]

    await queue.put_many(range(600), request_id="m")
    await queue.put(0, request_id="n")
    with patch.object(Writes, "purge", with_a_producer):
        assert await queue.purge() == 601
    assert len(pages) == 2 and (await queue.describe())["depth"] == 2002


@on_three_hosts
async def test_a_repeated_purge_or_delete_keeps_newer_jobs(cluster, _):
    a, b, _ = (host.queue("q") for host in cluster.hosts.values())
    for delete in (False, True):
        await a.put("old")
        assert await purge_for_http(a, "", f"r{delete}", delete=delete, timeout=5)
        await pause(0.1)
        await a.put("new", request_id="0")
        assert await purge_for_http(b, "", f"r{delete}", delete=delete, timeout=5) == 0
        assert [job.value for job in await b.list()] == ["new"]


async def put_again():
    """Return what a second put shows of jobs that are done, failed and waiting."""
    async with VirtualCluster.local(3, **FAST) as cluster:
        queue, other = cluster.hosts["a"].queue("q"), cluster.hosts["b"].queue("q")
        with first_write_wins():  # an ID without a fingerprint matches any put
            await queue.put_many([*"abc"], request_id="r", key="k")
        await (await anext(queue.take())).done("result")
        await (await anext(queue.take())).fail("no", again=False)
        jobs = [*await other.put_many([*"wxyz"], request_id="r")]
        jobs += await asyncio.gather(*(other.put(1, request_id="same") for _ in "12"))
        jobs.append(await other.put("v", request_id="r:1", retry=3))
        return [(job.status, job.value, job.key) for job in jobs]


def test_a_put_with_a_known_id_returns_the_stored_job():
    assert run_scenario(put_again()) == [
        *(("done", "result", "k"), ("failed", "b", "k"), ("waiting", "c", "k")),
        *(("waiting", "z", None), ("waiting", 1, None), ("waiting", 1, None), ("failed", "b", "k")),
    ]


def test_injected_bug_a_put_that_does_not_report_known_ids(monkeypatch):
    monkeypatch.setattr("quorate.core.machine.jobs.jobs.KNOWN_JOBS_VERSION", 1000)
    assert run_scenario(put_again())[0] == ("waiting", "w", None)
