"""At the reserve, new data is refused, and accepted work drains or waits."""

import asyncio

import pytest

import quorate
from quorate import StorageFull
from quorate.chaos.virtual.cluster import VirtualCluster
from tests.hosts.agents.runs.hosts import pause
from tests.hosts.queues.support import on_three_hosts
from tests.scenarios import FAST, run_scenario

GIB = 1 << 30
FULL, AMPLE = GIB // 10, 5 * GIB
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
    store, notes = host.store("s"), host.agents.get(Notes, "n")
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
