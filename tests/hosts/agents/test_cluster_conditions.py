"""Child runs, job order, pauses and links hold in any cluster, on slow disks and under overload."""

import asyncio
import random
from contextlib import suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.faults import slow_disk
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow

FAULT_S = 8.0
LINK_BYTES_PER_S = 300_000
VALUE_BYTES = 30_000
STEPS: list[str] = []


async def note(label):
    STEPS.append(label)
    return label


class Order(quorate.Agent):
    @quorate.durable
    async def place(self):
        depot = self.agents.get(Depot, "depot")
        parts = await asyncio.gather(depot.pack("left", 1), depot.pack("right", 0))
        return [*parts, await depot.pack("last", 0)]

    @quorate.durable
    async def wait(self):
        await self.agents.get(Depot, "depot").pack("cancelled", 1000)


class Depot(quorate.Agent):
    @quorate.durable
    async def pack(self, label, seconds):
        packed = await quorate.step("pack", note, label)
        await quorate.sleep(seconds)
        return packed

    @quorate.durable
    async def tick(self):
        pass


async def answered(call):
    """Repeat an idempotent call until the cluster answers."""
    while True:
        with suppress(quorate.Unavailable):
            return await call()
        await pause(0.3)


async def child_runs(host, other):
    order = host.agents.get(Order, "order")
    run = await answered(lambda: host.runs.start(order.place(), request_id="place"))
    waiting = await answered(lambda: host.runs.start(order.wait(), request_id="wait"))
    while "cancelled" not in STEPS:
        await pause(0.2)
    await answered(waiting.cancel)
    assert await run == ["left", "right", "last"]
    with pytest.raises(quorate.Cancelled):
        await waiting
    assert sorted(STEPS) == ["cancelled", "last", "left", "right"]
    runs = [one.describe() for one in await answered(host.runs.list)]
    statuses = [one["status"] for one in runs if one["method"] == "pack"]
    assert sorted(statuses) == ["cancelled", "done", "done", "done"]


async def job_order(host, other):
    started = []

    async def handle(number):
        started.append(number)
        await pause(0.1)
        if number == 1 and started.count(1) == 1:
            raise ValueError("the first attempt fails")

    queues = [one.queue("jobs", key_limit=1, retry=5) for one in (host, other)]
    workers = [asyncio.ensure_future(queue.work(handle, concurrency=2)) for queue in queues]
    for number in range(5):
        job = await answered(lambda n=number: queues[0].put(n, key="k", request_id=f"job {n}"))
    await job
    for worker in workers:
        worker.cancel()
    await asyncio.wait(workers)
    assert started == sorted(started) and set(started) == set(range(5)) and started.count(1) > 1


async def paused_schedule(host, other):
    async def ticks():
        await answered(lambda: host.kv.get("any"))  # catch up with the leader
        return len(await answered(lambda: host.runs.list("tick@*")))

    depot = host.agents.get(Depot, "depot")
    await answered(lambda: host.runs.schedule("tick", depot.tick(), every=1))
    await answered(lambda: other.runs.pause_schedule("tick"))
    before = await ticks()
    while not (await answered(host.runs.schedules))[0].skipped >= 2:
        await pause(0.5)
    assert await ticks() == before
    await answered(lambda: other.runs.resume_schedule("tick"))
    while await ticks() == before:
        await pause(0.5)
    await answered(lambda: host.runs.forget("tick"))


async def owner_link(host, other):
    def start(session):
        return host.agents.start(
            Depot, "cart", owner=session, link=True, on_conflict="use_existing"
        )

    with pytest.raises(quorate.AgentLost, match="checked out"):
        async with host.session() as session:
            await answered(lambda: start(session))
            await pause(1)
            await answered(lambda: other.agents.stop("cart", "checked out"))
            await pause(60)
    async with host.session() as session:
        await answered(lambda: start(session))
    while other.agents.look("cart") or host.agents.look("cart"):
        await pause(0.2)


async def slow_disks(cluster, rng):
    for _ in range(int(FAULT_S / 0.5)):
        slow_disk(cluster.nemesis, rng)
        await pause(0.5)


async def overload(cluster, rng):
    """The hosts write about three times what the links carry, and syncs are slow."""

    async def write(host):
        with suppress(quorate.Unavailable):
            await host.kv.put("load", bytes(VALUE_BYTES), timeout=2)

    for link in cluster.world.network.links.values():
        link.fault.bytes_per_s = LINK_BYTES_PER_S
    for machine in cluster.world.machines.values():
        machine.disk.model.latency_max_s = 0.1
    per_s = 3 * LINK_BYTES_PER_S / VALUE_BYTES
    async with asyncio.TaskGroup() as writes:
        for _ in range(int(FAULT_S * per_s)):
            writes.create_task(write(rng.choice(list(cluster.hosts.values()))))
            await pause(1 / per_s)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("fault", [slow_disks, overload])
@pytest.mark.parametrize("hosts", [1, 5])
async def test_runs_jobs_schedules_and_owners_work_under_faults(hosts, fault, seed=0):
    STEPS.clear()
    loop, rng = asyncio.get_running_loop(), random.Random(seed)
    async with VirtualCluster(hosts, {}, seed=seed, loop=loop) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Order)
            host.agents.register(Depot)
            await host.agents.ready(30)
        pair = rng.choices(list(cluster.hosts.values()), k=2)
        users = [use(*pair) for use in (child_runs, job_order, paused_schedule, owner_link)]
        await asyncio.gather(fault(cluster, rng), *users)
