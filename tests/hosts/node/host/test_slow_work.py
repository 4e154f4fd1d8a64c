"""Slow disks and stalled hosts cost no attempts of jobs, messages and supervised starts."""

import asyncio

import pytest

import quorate
from quorate.chaos.virtual.cluster import run
from quorate.hosts.topics.remote_groups import ConsumerGroupId
from tests.hosts.node.host.support import busy_cluster, disk_of, set_sync_time, wait

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=run)]


class Work:
    """A handler that records where it starts, and runs until it is released."""

    def __init__(self):
        self.starts, self.release = [], asyncio.Event()

    def on(self, host_id):
        async def handle(_):
            self.starts.append(host_id)
            await self.release.wait()

        return handle


class Child(quorate.Agent):
    kind = "slow_work.Child"
    turn_timeout_s = None
    work: Work

    async def on_start(self):
        await Child.work.on(self.host_id)(None)


class Subscriber(quorate.Agent):
    kind = "slow_work.Subscriber"
    turn_timeout_s = None
    work: Work

    @quorate.on("orders", "*")
    async def handle(self, message):
        await Subscriber.work.on(self.host_id)(message)


def consume(host, handle):
    return asyncio.create_task(host.topic("orders").watch(group="g", after=0, retry=1).work(handle))


async def cancel(tasks):
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)


async def interrupt(cluster, host_id, fault, seconds):
    machine = cluster.world.machines[host_id]
    if fault == "stall":
        machine.disk.model.hung = True
        await wait(seconds)
        machine.disk.model.hung = False
    else:
        cluster.world.queue.after(0, machine.pause)
        cluster.world.queue.after(seconds, machine.resume)
        await wait(seconds)
    await wait(15)


@pytest.mark.parametrize("changes_leader", [False, True])
async def test_equally_slow_disks_interrupt_no_job_and_no_message(changes_leader):
    async with busy_cluster() as (cluster, leader, follower):
        job, message, Subscriber.work = Work(), Work(), Work()
        follower.agents.register(Subscriber)
        await follower.agents.start(Subscriber, "subscriber")
        tasks = [
            asyncio.create_task(follower.queue("mail").work(job.on(follower.id))),
            consume(follower, message.on(follower.id)),
        ]
        queued = await leader.queue("mail").put(0)
        await leader.topic("orders").publish("new", 0)
        await wait(1)
        for host in cluster.hosts.values():
            set_sync_time(cluster, host, 2.0 if changes_leader else 10.0)
        await wait(30)
        if changes_leader:
            await cluster.kill(leader)
        await wait(30)
        for host in cluster.hosts.values():
            set_sync_time(cluster, host, 0.001)
        await wait(30)
        assert (await follower.queue("mail").get(queued.id)).attempts == 0
        if not changes_leader:  # a slow election can outlast a lease
            assert message.starts == Subscriber.work.starts == [follower.id]
        assert not await follower.topic("orders").dead_letters()
        Subscriber.work.release.set()
        await cancel(tasks)


@pytest.mark.heavy_if(lambda sync_s: sync_s < 3)
@pytest.mark.parametrize("sync_s", [1.5, 3.0])
async def test_a_job_whose_ttl_is_shorter_than_a_sync_keeps_its_worker(sync_s):
    async with busy_cluster() as (cluster, leader, follower):
        job = Work()
        worker = asyncio.create_task(follower.queue("mail").work(job.on(follower.id), ttl=0.5))
        queued = await leader.queue("mail").put(0)
        await wait(1)
        for host in cluster.hosts.values():
            set_sync_time(cluster, host, sync_s * (1.3 if host is follower else 1))
        await wait(60)
        assert leader.runtime.group.machine.jobs.get("mail", queued.id)[0].failures == 0
        await cancel([worker])


async def test_the_job_of_a_dead_worker_expires_while_all_disks_are_slow():
    async with busy_cluster(5) as (cluster, leader, follower):
        queued = await leader.queue("mail").put(0)
        await anext(aiter(follower.queue("mail").take(ttl=10)))
        await cluster.kill(follower)
        for host in cluster.hosts.values():
            set_sync_time(cluster, host, 10.0)
        await wait(70)
        assert leader.runtime.group.machine.jobs.get("mail", queued.id)[0].deaths == 1


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("joins_after_fault", [False, True])
@pytest.mark.parametrize(("fault", "dead_letters"), [("stall", 0), ("freeze", 1)])
async def test_a_consumer_group_counts_a_freeze_but_not_a_stall(
    fault, dead_letters, joins_after_fault
):
    async with busy_cluster() as (cluster, leader, follower):
        work = Work()
        tasks = [consume(follower, work.on(follower.id))]
        await leader.topic("orders").publish("new", 0)
        await wait(1)
        for successor in [host for host in cluster.hosts.values() if host is not follower]:
            interruption = asyncio.create_task(interrupt(cluster, work.starts[-1], fault, 20))
            if joins_after_fault:  # even a frozen host could then report in time
                await interruption
            tasks.append(consume(successor, work.on(successor.id)))
            await interruption
            await wait(10)
        assert len(await leader.topic("orders").dead_letters()) == dead_letters
        assert len(work.starts) == 3 - dead_letters
        await cancel(tasks)


async def test_consumers_on_a_stalled_host_take_no_messages_until_it_has_recovered():
    async with busy_cluster() as (cluster, leader, follower):
        work = Work()
        work.release.set()
        slow, fast = (consume(host, work.on(host.id)) for host in (follower, leader))
        await wait(1)
        set_sync_time(cluster, follower, 1.0)
        await wait(10)
        assert follower.runtime.group.stalled
        for number in range(20):
            await leader.topic("orders").publish("new", number)
            await wait(0.5)
        assert work.starts == [leader.id] * 20

        await cancel([fast])
        await leader.topic("orders").publish("new", 20)
        await wait(10)
        assert len(work.starts) == 20
        set_sync_time(cluster, follower, 0.001)
        await wait(15)
        assert work.starts[20:] == [follower.id]
        await cancel([slow])


async def test_a_stalled_host_still_claims_messages_for_another_process():
    async with busy_cluster() as (cluster, leader, follower):
        lease = await leader.leases.grant(60)
        await leader.topic("orders").publish("new", 0)
        set_sync_time(cluster, follower, 1.0)
        await wait(10)
        assert follower.runtime.group.stalled
        topics = follower.runtime.topics
        state = {"lease": lease.id, "asking": 1, "first": 0}
        with topics.delegated(ConsumerGroupId("orders", "g", "*"), state) as share:
            taken, _ = await share.run(30)
        assert len(taken) == 1


@pytest.mark.parametrize(("fault", "survives"), [("stall", True), ("freeze", False)])
async def test_a_supervisor_counts_a_freeze_during_a_start_but_not_a_stall(fault, survives):
    async with busy_cluster() as (cluster, leader, _):
        work = Child.work = Work()
        for host in cluster.hosts.values():
            host.agents.register(Child)
        work.release.set()
        await leader.agents.start(quorate.Supervisor({"db": Child}, retry=1), "shop")
        work.release.clear()
        await leader.agents.stop("shop/db")
        await wait(2)
        for _ in range(4):
            await interrupt(cluster, work.starts[-1], fault, 8)
        work.release.set()
        await wait(5)
        child = leader.agents.look("shop/db")
        assert (child is not None and child.status == "placed") == survives


async def test_a_lease_that_the_leader_has_not_applied_delays_no_older_lease():
    async with busy_cluster() as (cluster, leader, follower):
        leader.runtime.raft.node.transfer.resign = lambda why: None
        older = await follower.leases.grant(3)
        await wait(1.05)
        disk_of(cluster, leader).hung = True
        for _ in range(5):
            await follower.leases.grant(3)
            await wait(0.2)
        await wait(8)
        assert follower.leader == leader.id
        assert not older.lost
