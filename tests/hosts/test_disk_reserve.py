"""At the reserve, new data is refused, and accepted work drains or waits."""

import asyncio
from itertools import count

import pytest

import quorate
from quorate import StorageFull
from quorate.chaos.virtual.cluster import VirtualCluster
from tests.hosts.queues.support import on_three_hosts, run_on_three_hosts
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow

GIB = 1 << 30
CRITICAL, FULL, AMPLE = GIB // 10, GIB // 5, 5 * GIB
STARTED = []


async def set_free(cluster, free_bytes, names=None):
    for name in names or cluster.hosts:
        cluster.world.machines[name].disk.model.space = free_bytes, 1000 * GIB
        cluster.hosts[name].runtime.reserve.check()
    await pause(0.5)


async def slow(name):
    STARTED.append(name)
    await pause(2)


class Notes(quorate.Agent):
    async def write(self, key, level="strong"):
        await self.state.put(key, "text", consistency=level)

    async def erase(self, key, level):
        await self.state.delete(key, consistency=level)

    @quorate.durable
    async def child(self):
        return "done"

    @quorate.durable
    async def work(self, kind):
        if kind == "step":
            await quorate.step("slow", slow, kind, retry=1)
        await quorate.sleep(2)
        other = self.agents.get(Notes, "other")
        if kind == "call":
            await other.write("key")
        elif kind == "turn":
            await quorate.step("turn", self.write, "key", retry=1)
        elif kind == "child":
            await other.child()
        return kind


@on_three_hosts
async def test_every_kind_of_new_data_is_refused_and_deletes_work(cluster, beside):
    host = cluster.hosts["a"]
    store, notes = host.store("s", consistency="eventual"), host.agents.get(Notes, "n")
    members = store.or_set("set")
    writes = [
        lambda key: host.kv.put(key, 1),
        lambda key: host.kv.put(key, bytes(2 << 20), request_id=key),
        host.queue("q").put,
        lambda key: host.runs.start(notes.child(), request_id=key),
        lambda key: members.add(key),
    ]
    for level in ("strong", "eventual"):
        writes += [
            lambda key, level=level: store.put(key + level, 1, consistency=level),
            lambda key, level=level: notes.write(key + level, level),
            lambda key, level=level: host.topic("t").publish("s", key, consistency=level),
        ]
    for write in writes:
        await write("old")
    await set_free(cluster, FULL)
    for write in writes:
        with pytest.raises(StorageFull, match="delete data"):
            await write("new")
    async with host.lock("lock"):
        await pause(30)
        await host.kv.delete("old")
    await members.remove("old")
    await host.runs.get("old").delete()
    for level in ("strong", "eventual"):
        await store.delete("old" + level, consistency=level)
        await notes.erase("old" + level, level)
    await set_free(cluster, AMPLE)
    for write in writes:
        await write("new")


@on_three_hosts
async def test_jobs_drain_and_those_that_write_wait(cluster, beside):
    async def handle(name):
        await slow(name)
        if name == "writes":
            await host.kv.put(name, 1)

    STARTED.clear()
    host = cluster.hosts["a"]
    queue = host.queue("q", retry=1)
    reads, writes = await queue.put("reads"), await queue.put("writes")
    await set_free(cluster, FULL)
    beside(queue.work(handle))
    await reads
    await pause(20)
    await set_free(cluster, AMPLE)
    await writes
    assert STARTED == ["reads", "writes"]


@on_three_hosts
async def test_accepted_runs_wait(cluster, beside):
    STARTED.clear()
    host, kinds = cluster.hosts["a"], ["step", "call", "turn", "child"]
    runs = [await host.runs.start(host.agents.get(Notes, kind).work(kind)) for kind in kinds]
    await pause(1)
    await set_free(cluster, FULL)
    await pause(90)
    await set_free(cluster, AMPLE)
    assert await asyncio.gather(*runs) == kinds
    assert STARTED == ["step"]


@pytest.mark.parametrize("names", ["a", "abc", "abcde"])
@pytest.mark.runner(run=run_scenario)
async def test_writes_are_refused_only_without_a_majority_that_has_room(names):
    async with VirtualCluster.local(len(names), **FAST) as cluster:
        await set_free(cluster, AMPLE)  # 99.5% full
        for name in names[: len(names) // 2 + 1]:
            for host in cluster.hosts.values():
                await host.kv.put("key", bytes(100_000))
            await set_free(cluster, FULL, name)
        for host in cluster.hosts.values():
            with pytest.raises(StorageFull):
                await host.kv.put("key", 1)
            assert (await host.health()).problems[0].kind == "no_space"


@on_three_hosts
async def test_a_sleeping_run_can_be_cancelled(cluster, beside):
    host = cluster.hosts["a"]
    run = await host.runs.start(host.agents.get(Notes, "n").work("sleep"))
    await pause(0.5)
    await set_free(cluster, FULL)
    await run.cancel()
    await pause(10)
    assert run.status == "cancelled"


class Sized(quorate.Agent):
    async def on_activate(self):
        await pause(2 if self.name == "result" else 0)

    @quorate.durable
    async def work(self, kind, size_bytes, padding):
        if kind == "result":
            return bytes(size_bytes)
        undo = undo_produce if kind == "undo" else None
        await quorate.step(
            "produce", self.note if kind == "turn" else produce, size_bytes, undo=undo
        )
        return None

    async def note(self, name):
        await slow(name)
        await self.state.put("note", name)

    async def read(self):
        return await self.state.get("note")

    async def plan(self, data):
        await self.remind("r", after=2, data=data)

    async def on_reminder(self, id, data):
        await self.note(data)

    @quorate.on("reserve-news", "*", agent="handler")
    async def on_news(self, message):
        await self.note("handler")


async def produce(size_bytes):
    await slow(size_bytes)
    return bytes(size_bytes)


async def undo_produce(*_):
    STARTED.append("undo")


@on_three_hosts
async def test_results_that_add_data_wait_and_others_drain(cluster, beside):
    STARTED.clear()
    host = cluster.hosts["a"]
    queue = host.queue("q", retry=1)
    values = [[100_000], [2 << 20], [10], [20], [50_000, bytes(60_000)]]
    jobs = [await queue.put(value) for value in values]
    await set_free(cluster, FULL)

    async def handle(value):
        return await produce(value[0])

    beside(queue.work(handle, concurrency=3, ttl=3))
    results = [beside(job) for job in jobs]
    await pause(20)
    assert [result.done() for result in results] == [False, False, True, True, True]
    await set_free(cluster, AMPLE)
    assert [len(await result) for result in results] == [value[0] for value in values]
    assert len(STARTED) == len(jobs)


@on_three_hosts
async def test_small_results_cannot_use_up_the_reserve(cluster, beside):
    STARTED.clear()
    host = cluster.hosts["a"]
    growing, shrinking = host.queue("growing", retry=1), host.queue("shrinking", retry=1)
    results = [beside(await growing.put(3000)) for _ in range(6)]
    drained = await shrinking.put("a payload that is larger than its result")
    agent = host.agents.get(Sized, "result")
    run, cancelled = [await host.runs.start(agent.work("result", 3000, b"")) for _ in range(2)]
    await set_free(cluster, CRITICAL)
    delays_s = count()

    async def staggered(size_bytes):
        await pause(next(delays_s))
        return await produce(size_bytes)

    beside(growing.work(staggered, concurrency=3, ttl=3))
    beside(shrinking.work(slow))
    await drained
    await pause(30)
    assert not any(result.done() for result in results)
    assert run.status == "running"
    await cancelled.cancel()
    await pause(10)
    await cancelled.delete()
    await set_free(cluster, AMPLE)
    assert [len(await result) for result in [*results, run]] == [3000] * 7
    assert STARTED.count(3000) == 6


@on_three_hosts
async def test_repeating_a_refused_result_keeps_the_job(cluster, beside):
    queue = cluster.hosts["a"].queue("q", retry=1)
    await queue.put(1)
    job = await anext(queue.take(ttl=3))
    await set_free(cluster, FULL)
    for _ in range(10):
        with pytest.raises(StorageFull):
            await job.done(bytes(100_000))
        await pause(1)
    await job.done()


@on_three_hosts
async def test_large_values_in_internal_records_are_charged(cluster, beside):
    host, large = cluster.hosts["a"], bytes(10_000)
    agent = host.agents.get(Sized, "s")
    await set_free(cluster, FULL)
    for write in (
        agent.plan,
        lambda value: host.agents.start(Sized, "new", args={"value": value}),
    ):
        with pytest.raises(StorageFull):
            await write(large)
        await write(b"small")


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("size_bytes", [10, 100_000, 2 << 20])
@pytest.mark.parametrize("kind", ["step", "undo", "turn", "result"])
@pytest.mark.runner(run=run_on_three_hosts)
async def test_a_run_that_waits_for_space_can_be_deleted(cluster, beside, /, kind, size_bytes):
    STARTED.clear()
    host = cluster.hosts["a"]
    run = await host.runs.start(host.agents.get(Sized, kind).work(kind, size_bytes, bytes(50_000)))
    await pause(0.5)
    await set_free(cluster, FULL)
    await pause(8)
    if (kind, size_bytes) != ("result", 10):
        assert run.status == "running"
        await run.cancel()
    await pause(10)
    await run.delete()
    assert {"undo": [size_bytes, "undo"], "result": []}.get(kind, [size_bytes]) == STARTED


@on_three_hosts
async def test_refused_deliveries_are_held(cluster, beside):
    STARTED.clear()
    host, names = cluster.hosts["a"], ["handler", "reminder", "tell"]
    await host.agents.get(Sized, "reminder").plan("reminder")
    host.agents.get(Sized, "tell").options(delivery="exactly_once").tell.note("tell")
    await host.topic("reserve-news").publish("s", 1, consistency="eventual")
    await pause(1)
    await set_free(cluster, FULL)
    await pause(30)
    assert sorted(STARTED) == names
    await set_free(cluster, AMPLE)
    await pause(10)
    assert [await host.agents.get(Sized, name).read() for name in names] == names


@on_three_hosts
async def test_a_cache_miss_is_computed_and_not_stored(cluster, beside):
    async def compute(value):
        return await cache.get_or_compute("key", lambda: value)

    cache, queue = cluster.hosts["a"].cache("c"), cluster.hosts["a"].queue("q", retry=1)
    job = await queue.put(2)
    await set_free(cluster, FULL)
    assert await compute(1) == 1
    beside(queue.work(compute))
    assert await asyncio.wait_for(job, 3) == 2


@on_three_hosts
async def test_health_names_the_disks_while_a_burst_is_refused(cluster, beside):
    async def problems():
        return [problem.kind for problem in (await cluster.hosts["b"].health()).problems]

    await set_free(cluster, 258 << 20)
    assert "no_space" not in await problems()
    puts = (cluster.hosts["a"].kv.put("key", bytes(100_000)) for _ in range(10))
    assert StorageFull in map(type, await asyncio.gather(*puts, return_exceptions=True))
    await pause(2)
    assert "no_space" in await problems()
    await set_free(cluster, 400 << 20)
    await pause(10)
    assert "no_space" not in await problems()


@on_three_hosts
async def test_an_empty_small_disk_is_not_low(cluster, beside):
    for free_mib, is_low in ((159, False), (70, True)):
        cluster.world.machines["a"].disk.model.space = free_mib << 20, 160 << 20
        await pause(5)
        problems = (await cluster.hosts["a"].health()).problems
        assert any(problem.kind == "disk_low" for problem in problems) == is_low


@on_three_hosts
async def test_consumer_groups_and_retention_continue(cluster, beside):
    async def consume(message):
        sizes.append(len(message.value))

    host, sizes = cluster.hosts["a"], []
    topic = host.topic("t", ttl=15)
    for _ in range(3):
        await topic.publish("s", bytes(50_000), consistency="strong")
    run = await host.runs.start(host.agents.get(Notes, "n").child())
    await run
    await set_free(cluster, FULL)
    await host.runs.set_retention(60)
    beside(topic.watch("*", group="g", after=0, retry=1).work(consume))
    await pause(100)
    assert sizes == [50_000] * 3
    assert (await topic.info())["messages"] == 0
    with pytest.raises(quorate.NotFound):
        await host.request("runs.get", id=run.id)


@pytest.mark.parametrize("size_bytes", [3000, 50_000, 2 << 20])
@pytest.mark.runner(run=run_on_three_hosts)
async def test_a_stop_releases_a_job_whose_result_is_refused(cluster, beside, /, size_bytes):
    stopping, queue = cluster.hosts["a"], cluster.hosts["b"].queue("q", retry=1)
    job = await queue.put(size_bytes)
    beside(stopping.queue("q", retry=1).work(produce, ttl=3))
    await pause(0.5)
    await set_free(cluster, CRITICAL)
    await pause(4)
    await stopping.stop()
    await pause(10)
    await set_free(cluster, AMPLE, "bc")
    beside(queue.work(produce))
    assert len(await job) == size_bytes


@on_three_hosts
async def test_a_host_logs_when_it_begins_and_ceases_to_refuse(cluster, beside):
    def logged():
        events = host.runtime.host_log.recent()
        return [event["kind"] for event in events if event["kind"].startswith("disk.")]

    host = cluster.hosts["a"]
    await set_free(cluster, GIB)
    await host.kv.put("key", 1)
    assert logged() == []
    await set_free(cluster, FULL)
    for _ in range(2):
        with pytest.raises(StorageFull):
            await host.kv.put("key", 2)
        await pause(12)
        assert logged() == ["disk.refusing"]
    await set_free(cluster, AMPLE)
    assert logged() == ["disk.refusing", "disk.accepting"]
