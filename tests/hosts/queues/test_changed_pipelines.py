"""A job continues at the function that it was waiting for, whatever a deploy does to the stages."""

import asyncio
import random
from functools import partial
from itertools import cycle, islice

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.errors import UsageError
from quorate.core.machine.jobs import job_commands, jobs, stage_names
from quorate.core.machine.jobs.job_reads import JobReads
from quorate.core.machine.jobs.job_rows import JobRow
from quorate.hosts.queues import queue
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


def stages(names, calls, seconds=0):
    """Return a function for each letter. "L" is a lambda."""

    def stage(name):
        async def call(order):
            calls.append(f"{name} {quorate.request_id.get()}")
            await pause(seconds)
            return order

        call.__name__ = "<lambda>" if name == "L" else name
        return call

    return [stage(name) for name in names]


def work(host, functions, positions=None):
    """Start one worker for all stages, or one for each of the positions."""
    pipeline = host.pipeline("p", *functions)
    worked = [None] if positions is None else [functions[at] for at in positions]
    return [asyncio.create_task(pipeline.work(fn, grace=5)) for fn in worked]


async def stop(workers):
    for worker in workers:
        worker.cancel()
    await asyncio.gather(*workers, return_exceptions=True)


async def problems(host):
    return [problem.text for problem in (await host.health()).problems]


async def deploy(old, done, new, *, was_worked=False, size=3, **settings):
    """Return the calls after `done` old stages, the problems, and the calls after a rollback."""
    calls = []
    async with VirtualCluster.local(size, **settings) as cluster:
        a, b, c = islice(cycle(cluster.hosts.values()), 3)
        if was_worked:
            workers = work(a, stages(old, calls))
            await pause(1)
            await stop(workers)
        workers = work(a, stages(old, calls), range(done))
        await pause(1)
        job = await c.queue("p").put("tea", request_id="7")
        await pause(2)
        await stop(workers)
        calls.clear()
        workers = work(b, stages(new, calls))
        await pause(100)
        deployed, reported = list(calls), await problems(c)
        calls.clear()
        workers += work(a, stages(old, calls))
        async with asyncio.timeout(600):
            assert await job == "tea"
        await pause(60)
        assert not await problems(c)
        await stop(workers)
    return deployed, reported, calls


@pytest.mark.heavy_if(lambda size, new: size == 3 and new != "xabc")
@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize(
    ("old", "done", "new", "expected"),
    [
        ("abc", 1, "xabc", ["b 7/1", "c 7/2"]),
        ("abc", 1, "bc", ["b 7/1", "c 7/2"]),
        ("abc", 2, "bc", ["c 7/2"]),
        ("ab", 1, "bc", ["b 7/1", "c 7/2"]),
        ("abc", 1, "abcd", ["b 7/1", "c 7/2", "d 7/3"]),
        ("abc", 1, "axbc", ["x 7/1", "b 7/2", "c 7/3"]),
        ("abc", 1, "axy", ["x 7/1", "y 7/2"]),
        ("abc", 1, "axcd", ["x 7/1", "c 7/2", "d 7/3"]),
        ("LLL", 1, "LLL", ["L 7/1", "L 7/2"]),
        ("aL", 1, "Lb", ["b 7/1"]),
        ("aab", 1, "xaab", ["a 7/1", "b 7/2"]),
        ("ab", 1, "bb", ["b 7/1"]),
    ],
)
def test_a_job_finds_its_stage(old, done, new, expected, size):
    assert run(deploy(old, done, new, size=size)) == (expected, [], [])


@pytest.mark.parametrize("new", ["ac", "acb", "a"])
def test_a_job_whose_stage_is_gone_waits_for_an_old_worker(new):
    deployed, reported, later = run(deploy("abc", 1, new, was_worked=True))
    assert not deployed and later == ["b 7/1", "c 7/2"]
    assert len(reported) == 1 and "stage 'b'" in reported[0]


async def old_worker_beside_new_ones(new_workers):
    """Jobs wait for a removed stage. Then an old worker starts, and more jobs arrive."""
    calls = []
    async with VirtualCluster.local(3) as cluster:
        a, b, _ = cluster.hosts.values()
        workers = work(a, stages("abc", calls))
        await pause(1)
        await stop(workers)
        workers = work(a, stages("abc", calls), [0])
        waiting = [await a.queue("p").put(n, request_id=f"{n:02}") for n in range(40)]
        await pause(2)
        await stop(workers)
        workers = [worker for _ in range(new_workers) for worker in work(a, stages("ac", calls))]
        await pause(60)
        workers += work(b, stages("abc", calls, 0.02))
        async with asyncio.timeout(10):
            await asyncio.gather(*waiting)
            pipeline = b.pipeline("p", *stages("abc", calls))
            await asyncio.gather(*[await pipeline.put(n, request_id=str(n)) for n in range(40, 80)])
        await stop(workers)
    for n in range(80):
        ran = "".join(call[0] for call in calls if call[2:4] == f"{n:02}")
        assert ran == "abc" or (ran == "ac" and n >= 40)


@pytest.mark.heavy_if(lambda new_workers: new_workers == 1)
@pytest.mark.parametrize("new_workers", [1, 3])
def test_new_workers_do_not_keep_jobs_from_an_old_worker(new_workers):
    run(old_worker_beside_new_ones(new_workers))


def test_jobs_that_stay_delayed_for_an_old_worker_are_caught(monkeypatch):
    monkeypatch.setattr(JobRow, "is_misplaced", False)
    with pytest.raises(TimeoutError):
        run(old_worker_beside_new_ones(1))


async def test_a_job_without_names_keeps_its_position(monkeypatch):
    """The workers of 0.3.0 send no names."""
    calls = []
    async with VirtualCluster.local(1) as cluster:
        host, functions = cluster.hosts["a"], stages("abc", calls)
        job = await host.pipeline("p", *functions).put(1, request_id="7")
        for at in range(3):
            with monkeypatch.context() as patch:
                if at != 1:
                    patch.setattr(queue, "list_stages", lambda *_: "")
                workers = work(host, functions, [at])
                await pause(1)
            await stop(workers)
        assert await job == 1 and calls == ["a 7", "b 7/1", "c 7/2"]


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("b", "xb", ["b 7", "b 7"]),
        ("ab", "b", ["a 7", "b 7/1", "b 7/1"]),
        ("ab", "axb", ["a 7", "b 7/1", "b 7/1"]),
    ],
)
async def test_a_retry_keeps_its_key(old, new, expected):
    calls = []

    async def b(order):
        calls.append(f"b {quorate.request_id.get()}")
        raise ConnectionError

    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        orders = host.queue("p", retry=quorate.Retry(3, delay=10))
        await orders.put(0, delay=600)  # this declares the policy
        workers = work(host, [*stages(old[:-1], calls), b])
        await pause(1)
        job = await orders.put(1, request_id="7")
        await pause(1)
        await stop(workers)
        workers = work(host, stages(new, calls))
        assert await job == 1 and calls == expected
        await stop(workers)


async def test_a_finished_stage_that_returns_is_not_repeated():
    calls = []
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        await host.queue("p").put(1, request_id="7")
        for names, positions in (("abc", [0]), ("bc", [0, 1]), ("bca", None)):
            functions = stages(names, calls)
            if names == "bc":
                functions[1] = quorate.Stage(postponed, retry=9)
            workers = work(host, functions, None if names == "bc" else positions)
            await pause(5)
            await stop(workers)
        assert calls == ["a 7", "b 7/1"] and "stage 'c'" in (await problems(host))[0]


async def postponed(order):
    raise quorate.BreakerOpen("open", retry_after=1)


postponed.__name__ = "c"


class Nameless:
    def __init__(self, fn):
        self.fn = fn

    async def __call__(self, order):
        return await self.fn(order)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("wrap", [lambda fn: fn, partial, Nameless])
@pytest.mark.parametrize(
    "lists",
    [
        ["as", "sb"],
        ["ass", "sbs", "ssc"],
        ["axy", "zbx", "yzc"],
        ["as", "sa"],
        ["ax", "ya"],
        ["aL", "Lb"],
        ["LLL", "LLL", "LLL"],
        ["ass", "sbs", "sss"],
        ["ab", "ab"],
    ],
    ids=" ".join,
)
async def test_workers_that_use_stubs_are_not_delayed(lists, wrap, monkeypatch):
    """Each process works the stage at its own position."""
    monkeypatch.delattr(JobRow, "misplaced")
    calls, workers = [], []
    async with VirtualCluster.local(3) as cluster:
        hosts = list(cluster.hosts.values())
        for at, names in enumerate(lists):
            workers += work(hosts[at], list(map(wrap, stages(names, calls))), [at])
        await pause(1)
        async with asyncio.timeout(1):
            assert await (await hosts[0].queue("p").put(1, request_id="7")) == 1
        assert not await problems(hosts[0])
        await stop(workers)
    assert calls == [f"{names[at]} 7/{at}".removesuffix("/0") for at, names in enumerate(lists)]


async def test_old_and_new_stages_can_be_worked_in_one_process():
    calls = []
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        workers = work(host, stages("bc", calls)) + work(host, stages("abc", calls))
        await pause(1)
        await asyncio.gather(*[await host.queue("p").put(n, request_id=str(n)) for n in range(9)])
        await stop(workers)
    assert {"".join(call[0] for call in calls if call[2] == str(n)) for n in range(9)} <= {
        "bc",
        "abc",
    }


async def test_a_queue_records_a_limited_number_of_lists(monkeypatch):
    monkeypatch.setattr(jobs, "LISTS_MAX", 4)
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        for names in "abcdefgh":
            workers = work(host, stages(names, []))
            await pause(1)
            await stop(workers)
        named = host.runtime.group.machine.jobs._table.queue("p").named
        assert len(named) <= 4 and {"stages", "stages *h"} <= {*named}


@pytest.mark.parametrize("listed", ["", "tries", 3, "stages " + "a" * 20_000])
def test_an_invalid_list_is_refused(listed):
    with pytest.raises((UsageError, quorate.LimitExceeded)):
        job_commands._take(job_commands.Take(0, 1, 1, 1, stage_names=listed))


def test_any_name_fits_a_list():
    names = ["", "a *b", "\ud800", *["\U00020000" * 99] * (job_commands.limits.JOB_STAGES_MAX - 3)]
    functions = [Nameless(None) for _ in names]
    for fn, name in zip(functions, names, strict=True):
        fn.__name__ = name
    listed = stage_names.list_stages(map(quorate.Stage, functions), range(len(names)))
    job_commands._take(job_commands.Take(0, 1, 1, 1, stage_names=listed))
    assert len({*stage_names.names_of(listed)}) == len(names)


async def generated_deploy(seed):
    """Deploy a changed list under load, and check what each job has run."""
    rng, calls = random.Random(seed), []
    old = rng.sample("abcd", rng.randint(1, 4))
    new = [name for name in old if rng.random() < 0.75]
    for name in rng.sample("xy", rng.randint(not new, 2)):
        new.insert(rng.randint(0, len(new)), name)
    if rng.random() < 0.2:
        rng.shuffle(new)

    async def start(host, names):
        functions, workers = stages(names, calls, rng.choice([0.1, 0.5])), []
        if rng.random() < 0.5:
            return work(host, functions)
        for at in rng.sample(range(len(names)), len(names)):
            workers += work(host, functions, [at])
            await pause(rng.random())
        return workers

    async def produce(orders):
        for n in range(20):
            await orders.put(n, request_id=str(n))
            await pause(rng.random() / 2)

    async with VirtualCluster.local(3) as cluster:
        a, b, c = cluster.hosts.values()
        old_workers = await start(a, old)
        await pause(1)
        producer = asyncio.create_task(produce(c.queue("p")))
        await pause(2)
        starting = asyncio.create_task(start(b, new))
        for worker in rng.sample(old_workers, len(old_workers)):
            await pause(rng.choice([0, 2]))
            await stop([worker])
        workers = await starting
        await producer
        await pause(100)
        statuses = {job.id: job.status for job in await c.queue("p").list()}
        reported = await problems(c)
        await stop(workers)

    shared = {*old} & {*new}
    for id_, status in statuses.items():
        own = [call.split() for call in calls if call[2:].partition("/")[0] == id_]
        ran, what = [name for name, _ in own], (old, new, own)
        assert len({*ran}) == len({key for _, key in own}) == len(own), what
        assert status == "waiting" or (status == "done" and shared <= {*ran}), what
    is_waiting = "waiting" in statuses.values()
    assert is_waiting == bool(reported), (old, new, reported)
    assert not is_waiting or [name for name in new if name in old] != old, (old, new)


@pytest.mark.heavy_if(lambda seed: seed > 0)
@pytest.mark.parametrize("seed", range(30))
def test_a_generated_deploy_repeats_and_skips_no_stage(seed):
    run(generated_deploy(seed))


@pytest.mark.parametrize(
    ("owner", "name", "bug"),
    [
        (jobs, "placed", lambda row, listed, recorded: row),
        (stage_names, "_worked", lambda own, recorded: set()),
        (JobReads, "missing_stages", lambda reads, now_ms: []),
    ],
)
def test_the_model_detects_a_bug(owner, name, bug, monkeypatch):
    monkeypatch.setattr(owner, name, bug)
    first = 8 if name == "missing_stages" else 0  # the first seed in which a job has to wait
    with pytest.raises(AssertionError):
        for seed in range(first, 30):
            run(generated_deploy(seed))
