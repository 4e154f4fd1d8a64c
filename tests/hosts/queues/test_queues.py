"""The lifecycle of jobs on three hosts."""

import asyncio
from dataclasses import dataclass
from unittest.mock import patch

import pytest

import quorate
from quorate.core.machine.jobs import migration
from quorate.core.machine.machine import Machine
from tests.hosts.queues.support import on_three_hosts
from tests.hosts.runs.hosts import pause, set_clocks


@dataclass
class Page:
    text: str


@on_three_hosts
async def test_order_priority_delay_and_ids(cluster, _):
    queue = cluster.hosts["a"].queue("q")
    await queue.put("later", delay=5, priority="high")
    await queue.put("low", priority="low")
    await asyncio.gather(*(queue.put(n % 40, request_id=str(n % 40)) for n in range(80)))
    await queue.put("high", priority="high")
    await pause(1)
    shown = await queue.describe()
    assert shown["depth"] == 43 and 1 <= shown["oldest_s"] < 2
    jobs = cluster.hosts["b"].queue("q").take()
    got = [(await anext(jobs)).value for _ in range(43)]
    assert got == ["high", *range(29), "low", *range(29, 40), "later"]
    assert len([job async for job in queue.list(status="running", limit=10)]) == 43


@on_three_hosts
async def test_a_late_worker_is_fenced(cluster, _):
    a, b, c = (host.queue("q", type=Page) for host in cluster.hosts.values())
    job = await a.put(Page("x"))
    slow = await anext(b.take(ttl=1))
    for _ in range(3):
        await pause(0.9)
        await slow.extend()
    quick = await anext(c.take())
    assert (quick.value, quick.errors) == (Page("x"), ["its taker was not heard of for 1 s"])
    assert quick.token > slow.token
    with pytest.raises(quorate.JobLost):
        await slow.done("slow")
    await quick.done("quick")
    await quick.done("again")
    assert await job == "quick"


@on_three_hosts
async def test_a_job_that_always_fails_is_dead_lettered_and_blocks_no_other(cluster, beside):
    queue, mended = cluster.hosts["a"].queue("q", retry=2, jobs_max=4, ttl=5), []

    async def work(value):
        if value == "hang":
            await pause(100)
        return {"good": 1, "odd": work, **dict(mended)}[value]

    bad, hang, odd, good = [await queue.put(one) for one in ("bad", "hang", "odd", "good")]
    with pytest.raises(quorate.Overloaded, match="is full"):
        await cluster.hosts["c"].queue("q").put("more")
    beside(cluster.hosts["b"].queue("q").work(work, timeout=1))
    assert await good == 1
    for job, text, tries in (
        (bad, "KeyError", 2),
        (hang, "than 1 s", 2),
        (odd, "not supported", 1),
    ):
        with pytest.raises(quorate.JobFailed, match=text):
            await job
        assert len(job.errors) == tries
    assert (await queue.describe()).items() >= {"failed": 3, "failures_total": 5}.items()
    mended.append(("bad", 2))
    await bad.retry()
    assert await bad == 2
    async for job in queue.list(status="failed"):
        await job.cancel()
    await pause(6)
    assert (await queue.describe()).items() >= {"failed": 0, "depth": 0}.items()
    machine = cluster.hosts["a"].runtime.group.machine
    assert not machine.jobs.rows("q", "", 1) and not machine.jobs.takes()
    assert not any(machine.kv_range(ns=ns) for ns in migration.NAMESPACES[:4])


@on_three_hosts
async def test_a_worker_keeps_gives_back_and_loses_its_job(cluster, beside):
    queue, running = cluster.hosts["a"].queue("q"), []

    async def work(_):
        running.append(quorate.request_id.get())
        try:
            await pause(100)
        finally:
            running.pop()

    job, worker = await queue.put(1), beside(queue.work(work, ttl=1, concurrency=2))
    await pause(5)
    assert running == [job.id]
    worker.cancel()
    await pause(0.1)
    for moment in range(12):  # at any point of a take
        taking = beside(anext(queue.take()))
        await pause(moment / 2000)
        if not taking.cancel():
            await taking.result().release()
        await pause(0.1)
        now = await queue.get(job.id)
        assert (now.status, now.errors, running) == ("waiting", [], [])
    worker = beside(cluster.hosts["b"].queue("q").work(work, ttl=1))
    await pause(1)
    await job.cancel()
    await pause(1)
    assert not running
    await cluster.hosts["b"].stop()
    with pytest.raises(quorate.Stopped):
        await worker


@on_three_hosts
async def test_a_pipeline_goes_on_where_it_was(cluster, beside):
    done = []

    def line(name):
        async def fetch(url):
            done.append(f"fetch {name}")
            return Page(url)

        async def parse(page: Page):
            await pause(1)
            done.append(f"parse {name}")
            return int(page.text)

        return cluster.hosts[name].pipeline("p", fetch, quorate.Stage(parse, retry=2))

    job, _ = await line("a").put("7"), beside(line("b").work(ttl=1))
    await pause(0.5)
    await cluster.kill("b")
    beside(line("c").work())
    assert await job == 7 and done == ["fetch b", "parse c"]
    with pytest.raises(quorate.JobFailed, match="ValueError"):
        await (await line("a").put("seven"))
    (failed,) = await line("a").list(status="failed")
    assert (failed.stage, failed.value, len(failed.errors)) == (1, {"text": "seven"}, 2)


@on_three_hosts
async def test_misuse_of_queues_raises_a_descriptive_error(cluster, _):
    host = cluster.hosts["a"]
    queue = host.queue("q")
    job = await queue.put(1)
    for text, mistake in {
        "without a star": lambda: host.queue("a*"),
        "number of stages": lambda: host.pipeline("p"),
        "must be a function": lambda: host.pipeline("p", 1),
        "high, normal, low": lambda: queue.put(1, priority=1),
        "delay= must be a number of seconds": lambda: queue.put(1, delay=float("nan")),
        "the limit is 33619968": lambda: queue.put("x" * (33 << 20)),
        "is not a valid Page": lambda: host.queue("q", type=Page).put(1),
        "takes a function": queue.work,
        "not taken here": job.done,
        "only a failed job": job.retry,
    }.items():
        with pytest.raises(quorate.QuorateError, match=text):
            await mistake()
    longest = host.queue("q" * 128)
    await longest.put("x" * 999_000, request_id="i" * 256, delay=0.1)
    await (await anext(longest.take())).done()
    assert (await queue.describe())["put_total"] == 1


@on_three_hosts
async def test_a_delay_keeps_its_duration_though_a_clock_is_an_hour_ahead(cluster, _):
    host = cluster.hosts["a"]
    set_clocks(cluster, 3600)
    queue, now = host.queue("q"), asyncio.get_running_loop().time
    began = now()
    await queue.put("soon", delay=3)
    set_clocks(cluster, -3600)
    job = await asyncio.wait_for(anext(queue.take()), 5)
    assert now() - began >= 3
    await job.fail("once")
    set_clocks(cluster, -600)
    await asyncio.wait_for(anext(queue.take()), 2)
    assert not host.runtime.group.machine.kv_range(ns=migration.DELAYED, limit=1)


@on_three_hosts
async def test_a_finished_job_is_retained_though_all_clocks_jump(cluster, _):
    queue = cluster.hosts["a"].queue("q", ttl=10)
    await queue.put("once", request_id="one")
    await (await anext(queue.take())).done("first")
    set_clocks(cluster, 3600)
    await pause(9)
    assert await asyncio.wait_for(await queue.put("once", request_id="one"), 0.5) == "first"
    await pause(3)
    with pytest.raises(quorate.NotFound):
        await queue.get("one")


@on_three_hosts
async def test_an_idle_leader_does_not_look_for_jobs_until_there_is_one(cluster, _):
    await pause(5)
    with patch.object(Machine, "kv_range", autospec=True, side_effect=Machine.kv_range) as looks:
        await pause(5)
    assert migration.LATER not in [look.kwargs.get("ns") for look in looks.call_args_list]
    queue = cluster.hosts["a"].queue("q")
    await queue.put("later", delay=2)
    assert (await asyncio.wait_for(anext(queue.take()), 3)).value == "later"


@on_three_hosts
async def test_put_many_names_the_index_of_a_wrong_value(cluster, _):
    queue = cluster.hosts["a"].queue("numbers", type=int)
    with pytest.raises(quorate.WrongType, match=r"values\[2\] for queue 'numbers' is not a valid"):
        await queue.put_many([1, 2, "three"])
