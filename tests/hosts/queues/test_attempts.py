"""Which attempts of a job count, in virtual time."""

import asyncio
from collections import Counter
from dataclasses import dataclass

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.machine.jobs import job_rows
from quorate.hosts.queues import handler_runner
from quorate.hosts.queues.writes import Writes
from tests.combined.attempts.support import handle_a_failed_task_group
from tests.hosts.queues.support import now, on_three_hosts
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow


@on_three_hosts
async def test_the_kind_of_error_decides_how_a_job_is_retried(cluster, beside):
    queue, starts = cluster.hosts["a"].queue("q", retry=3), {}
    errors = {
        "own": lambda: KeyError("x"),
        "cancelled": lambda: asyncio.CancelledError("x"),
        "unavailable": lambda: quorate.NoLeader("x"),
        "named": lambda: quorate.OutcomeUnknown("x", request_id="r"),
        "unnamed": lambda: quorate.OutcomeUnknown("x"),
        "usage": lambda: quorate.UsageError("x"),
        "breaker": lambda: quorate.BreakerOpen("x", retry_after=2),
    }

    async def handle(kind):
        starts.setdefault(kind, []).append(now())
        if kind in errors and len(starts[kind]) <= 5:
            raise errors[kind]()
        return "x" * (33 << 20) if kind == "large" else None

    beside(cluster.hosts["b"].queue("q").work(handle, concurrency=4))
    jobs = [await queue.put(kind, request_id=kind) for kind in (*errors, "large")]
    await asyncio.gather(*jobs, return_exceptions=True)
    assert {job.id: (job.status, job.attempts) for job in await queue.list()} == {
        **dict.fromkeys(("own", "cancelled", "unavailable", "named"), ("failed", 3)),
        **dict.fromkeys(("unnamed", "usage", "large"), ("failed", 1)),
        "breaker": ("done", 0),
    }
    assert 10 <= starts["breaker"][-1] - starts["breaker"][0] < 13


@on_three_hosts
async def test_a_rate_limit_postpones_jobs(cluster, beside):
    host = cluster.hosts["b"]
    queue, limit = host.queue("q", retry=1), host.limit("api", 1, per=2)

    async def handle(number):
        await limit.take(wait=False)
        return number

    beside(queue.work(handle, concurrency=4))
    assert await asyncio.gather(*[await queue.put(n) for n in range(4)]) == [0, 1, 2, 3]
    assert (await queue.describe())["failures_total"] == 0


@dataclass
class Old:
    width: int


@on_three_hosts
async def test_a_worker_that_cannot_read_a_job_leaves_it_to_another(cluster, beside):
    async def old(size: Old):
        return size.width

    async def new(size):
        return size

    leader = await cluster.leader()
    other = next(host for host in cluster.hosts.values() if host is not leader)
    queue = leader.queue("q", retry=1)
    beside(queue.work(old))
    job = await queue.put("wide")
    assert await (await queue.put({"width": 3})) == 3
    await pause(20)
    waiting = await queue.get(job.id)
    assert (waiting.attempts, len(waiting.errors)) == (0, 1) and waiting.status != "failed"
    beside(other.queue("q").work(new))
    assert await asyncio.wait_for(job, 11) == "wide"


def test_a_job_that_no_worker_can_read_is_dead_lettered(monkeypatch):
    monkeypatch.setattr(job_rows, "DECLINES_MAX", 5)

    @on_three_hosts
    async def scenario(cluster, beside):
        beside(cluster.hosts["b"].queue("q", type=Old).work(print))
        job = await cluster.hosts["a"].queue("q").put("wide")
        with pytest.raises(quorate.JobFailed, match="is not a valid Old"):
            await job
        assert job.attempts == 0

    scenario()


async def poison_among(innocents, *, hosts, tries, by_hand=False):
    """Restart the one worker host whenever the poison job starts. Return the starts and ends."""
    starts, died = Counter(), asyncio.Event()

    async def handle(name):
        starts[name] += 1
        await pause(0.02)
        if name == "poison":
            died.set()
        await pause(0.03 if by_hand else 0.5)

    async def take(queue):
        async for job in queue.take(ttl=3):
            await handle(job.value)
            await job.done()

    async with VirtualCluster.local(hosts, **FAST) as cluster:
        queues = [cluster.hosts["a"].queue(name, retry=tries) for name in ("p", "q")]
        names = ["poison", *map(str, range(innocents))]
        for at, name in enumerate(names):
            await queues[at % 2].put(name, request_id=name)
        while True:
            both = [cluster.hosts["a"].queue(name) for name in ("p", "q")]
            if by_hand:
                calls = [take(queue) for queue in both * 4]
            else:  # the takes of one process expire at different times
                calls = [both[0].work(handle, concurrency=4, ttl=1), both[1].work(handle, ttl=2)]
            tasks = [asyncio.ensure_future(call) for call in calls]
            try:
                await asyncio.wait_for(died.wait(), 10)
                await cluster.kill("a")
            except TimeoutError:
                jobs = [job for queue in both for job in await queue.list()]
                return starts, {job.id: job.status for job in jobs}
            finally:
                for task in tasks:
                    task.cancel()
                await asyncio.gather(*tasks, return_exceptions=True)
            died.clear()
            await (await cluster.restart("a")).ready()


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize(
    ("innocents", "hosts", "tries", "by_hand", "poison_starts"),
    [
        (0, 1, 1, False, 1),
        (0, 3, 3, False, 3),
        (5, 3, 1, False, 2),
        (5, 5, 5, False, 5),
        (5, 1, 1, True, 2),
    ],
)
def test_only_the_job_that_kills_its_worker_is_dead_lettered(
    innocents, hosts, tries, by_hand, poison_starts
):
    starts, ends = run_scenario(poison_among(innocents, hosts=hosts, tries=tries, by_hand=by_hand))
    assert ends == {"poison": "failed", **{str(n): "done" for n in range(innocents)}}
    assert starts["poison"] == poison_starts


@pytest.mark.parametrize("bug", ["no isolation", "no shared blame"])
def test_injected_bugs_dead_letter_innocent_jobs(bug, monkeypatch):
    if bug == "no isolation":
        monkeypatch.setattr(job_rows.JobRow, "is_suspect", lambda *_: False)
        monkeypatch.setattr(job_rows, "EXTRA_ATTEMPTS_MAX", 1)
    else:
        monkeypatch.setattr(job_rows, "EXTRA_ATTEMPTS_MAX", 0)
    _, ends = run_scenario(poison_among(5, hosts=1, tries=1))
    assert list(ends.values()).count("failed") > 1


def test_a_suspect_that_waits_for_another_job_does_not_deadlock(monkeypatch):
    monkeypatch.setattr(handler_runner, "ALONE_S", 5)

    @on_three_hosts
    async def scenario(cluster, beside):
        queue = cluster.hosts["a"].queue("q", retry=2)

        async def handle(kind):
            return "leaf" if kind == "child" else await (await queue.put("child"))

        job = await queue.put("parent")
        await anext(queue.take(ttl=0.5))
        began = now()
        beside(cluster.hosts["b"].queue("q").work(handle, concurrency=2))
        assert await job == "leaf" and 5 < now() - began < 8

    scenario()


@on_three_hosts
async def test_delays_takes_and_retention_end_while_leaders_keep_changing(cluster, beside):
    queue = cluster.hosts["a"].queue("q", ttl=8)
    await queue.put("finished", request_id="finished")
    await (await anext(queue.take())).done()
    await queue.put("lost", request_id="lost")
    await anext(queue.take(ttl=8))
    await queue.put("later", delay=8)

    async def change_leaders():
        while True:
            await pause(3)
            await (await cluster.leader()).transfer_leadership()

    beside(change_leaders())
    await pause(7.5)
    assert {job.status for job in await queue.list()} == {"done", "running", "waiting"}
    async with asyncio.timeout(6):
        assert {(await anext(queue.take())).value for _ in range(2)} == {"lost", "later"}
    with pytest.raises(quorate.NotFound):
        await queue.get("finished")


def test_maintenance_reports_a_lasting_error(monkeypatch):
    async def refuse(*_):
        raise quorate.StorageFull("no room")

    @on_three_hosts
    async def scenario(cluster, _):
        leader = await cluster.leader()
        await leader.queue("q").put(1, delay=1)
        with monkeypatch.context() as patch:
            patch.setattr(Writes, "sweep", refuse)
            await pause(12)
        assert "of the queues" in leader.runtime.group.error_log.current()[0]["what"]
        await pause(1)
        assert not leader.runtime.group.error_log.current()

    scenario()


def test_a_stage_can_be_called_directly():
    async def double(number: float) -> float:
        return 2 * number

    assert asyncio.run(quorate.Stage(double).call(2)) == 4.0


@on_three_hosts
async def test_a_handler_times_out_after_it_has_handled_a_failed_task_group(cluster, beside):
    async def hang(_):
        await handle_a_failed_task_group()
        await pause(100)

    queue = cluster.hosts["a"].queue("q", retry=1)
    beside(queue.work(hang, timeout=1))
    with pytest.raises(quorate.QuorateError, match="took longer than 1 s"):
        await (await queue.put(1))
