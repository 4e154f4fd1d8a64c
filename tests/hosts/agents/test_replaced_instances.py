"""The tasks of an instance that has been replaced change nothing, and all other code still does."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.coordination import txn as dsl
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.activation.outbox import Outbox

pytestmark = pytest.mark.slow

sleep = asyncio.sleep  # tidy-ok: in virtual time
hosts, events, actions = {}, {}, {}
received, tasks = [], []

WRITES = {
    "kv.put": lambda host: host.kv.put("key", 1),
    "kv.put with a TTL": lambda host: host.kv.put("key", 1, ttl=60),
    "kv.cas": lambda host: host.kv.cas("new", 1, version=0),
    "kv.delete": lambda host: host.kv.delete("key"),
    "kv.delete_prefix": lambda host: host.kv.delete_prefix("k"),
    "kv.update": lambda host: host.kv.update("number", lambda _: 1),
    "kv.increment": lambda host: host.kv.increment("number"),
    "kv.txn": lambda host: host.kv.txn(dsl.Then(dsl.put("key", 1))),
    "store.put": lambda host: host.store("data", consistency="eventual").put("key", 1),
    "store.delete": lambda host: host.store("data", consistency="eventual").delete("key"),
    "counter": lambda host: (
        host.store("data", consistency="eventual").pn_counter("count").increment()
    ),
    "event": lambda host: host.store("data", consistency="eventual").events("log").append(1),
    "job": lambda host: host.queue("jobs").put(1),
    "jobs": lambda host: host.queue("jobs").put_many([1]),
    "publish": lambda host: host.topic("news").publish("subject", 1),
    "guaranteed tell": lambda host: tell_shelf(host.agents),
}


async def tell_shelf(agents, price=1):
    agents.get("shelf").options(delivery="at_least_once").tell.show(price)


async def refused_writes(host):
    refused = []
    for name, write in WRITES.items():
        try:
            await write(host)
        except quorate.Fenced:
            refused.append(name)
    return refused


class Shelf(quorate.Agent):
    async def show(self, price):
        received.append(price)


class Writer(quorate.Agent):
    idle_after_s = 5

    async def later(self, event_name):
        async def wait_and_act():
            await events[event_name].wait()
            return await actions[event_name](hosts[self.host_id])

        tasks.append(asyncio.create_task(wait_and_act()))

    async def work(self, source):
        host = hosts[self.host_id]

        async def consume(message):
            received.append(await refused_writes(host))

        if source == "queue":
            tasks.append(asyncio.create_task(host.queue("work").work(consume)))
        else:
            tasks.append(asyncio.create_task(host.topic("work").watch(group="all").work(consume)))

    async def set_price(self, price, delay_s):
        await sleep(delay_s)
        await tell_shelf(self.agents, price)
        await self.state.put("price", price)

    async def on_stop(self, reason):
        await hosts[self.host_id].kv.put("stopped", reason)


class SplitWriter(Writer):
    partition = "split_brain"


@asynccontextmanager
async def started(cls=Writer):
    """Yield the cluster, the leader, a follower, and a writer on that follower."""
    received.clear()
    tasks.clear()
    async with VirtualCluster.local(3) as cluster:
        hosts.update(cluster.hosts)
        for host in hosts.values():
            host.agents.register(cls)
            host.agents.register(Shelf)
            await host.agents.ready(30)
        leader = await cluster.leader()
        old = next(host for host in cluster.hosts.values() if host is not leader)
        await leader.agents.start(Shelf, "shelf", hints={"host": leader.id})
        writer = await leader.agents.start(cls, "writer", hints={"host": old.id})
        yield cluster, leader, old, writer


async def in_task_of(writer, action):
    """Start a task in the writer, and return a function that lets it do `action(its host)`."""
    events["go"], actions["go"] = asyncio.Event(), action
    await writer.later("go")

    async def finish():
        events["go"].set()
        return await tasks.pop()

    return finish


async def cut_off(cluster, host, seconds):
    network = cluster.world.network
    network.block_all(network.of(host.id), 1.0)
    await sleep(seconds)
    network.heal()
    await sleep(5)


@pytest.mark.parametrize(
    ("change", "is_replaced"),
    [
        ("none", False),
        ("passivation", False),
        ("stop", False),
        ("short outage", False),
        ("move", True),
        ("failover", True),
        ("replace", True),
    ],
)
async def test_only_a_replaced_instance_is_refused(change, is_replaced):
    async with started() as (cluster, leader, old, writer):
        finish = await in_task_of(writer, refused_writes)
        if change == "passivation":
            await sleep(10)
            assert "writer" not in old.runtime.agents.live
        elif change == "stop":
            await leader.agents.stop("writer")
        elif change == "move":
            await leader.agents.move("writer", leader.id)
        elif change == "replace":
            await leader.agents.start(Writer, "writer", on_conflict="replace")
        elif change != "none":
            await cut_off(cluster, old, 8 if change == "failover" else 0.5)
        await sleep(0.5)
        assert await finish() == (list(WRITES) if is_replaced else [])
        await sleep(0.5)
        assert received == ([] if is_replaced else [1])
        assert (await leader.kv.get("stopped") is not None) == (change in ("stop", "replace"))


async def test_a_replaced_instance_can_release_its_lock():
    async with started() as (_, leader, old, writer):
        lock = old.lock("lock")
        await lock.acquire()
        finish = await in_task_of(writer, lambda host: lock.release())
        await leader.agents.move("writer", leader.id)
        await finish()
        assert not await leader.lock("lock").holders()


@pytest.mark.parametrize("source", ["queue", "topic"])
async def test_a_worker_that_an_agent_started_goes_on_after_its_move(source):
    async with started() as (_, leader, _, writer):
        await writer.work(source)
        await sleep(1)
        await leader.agents.move("writer", leader.id)
        await leader.queue("work").put(0)
        await leader.topic("work").publish("subject", 0)
        await sleep(2)
        assert [refused for refused in received if refused != 1] == [[]]
        tasks[0].cancel()
        await asyncio.wait(tasks)


async def test_a_split_brain_instance_keeps_writing():
    async with started(SplitWriter) as (cluster, _, old, writer):
        await old.store("data", consistency="eventual").put("key", 0)
        finish = await in_task_of(writer, WRITES["store.put"])
        await cut_off(cluster, old, 8)
        await finish()
        assert await old.store("data", consistency="eventual").get("key") == 1


async def test_a_guaranteed_tell_after_the_lease_is_a_dead_letter():
    async with started() as (cluster, _, old, writer):
        stale = old.agents.get("writer").options(timeout=30).ask.set_price(100, 2)
        await sleep(0.1)
        outage = asyncio.create_task(cut_off(cluster, old, 8))
        await sleep(4)
        await writer.options(timeout=20, retry=5).set_price(200, 0)
        await outage
        with pytest.raises(quorate.Fenced):
            await stale
        await sleep(10)
        assert received == [200]
        assert [letter.args for letter in old.agents.dead_letters()] == [(100,)]


@pytest.mark.parametrize("change", ["move", "failover"])
async def test_a_guaranteed_tell_of_a_committed_turn_arrives(change):
    async with started() as (cluster, leader, old, writer):
        await leader.agents.stop("shelf")
        await writer.set_price(100, 0)
        if change == "move":
            await leader.agents.move("writer", leader.id)
        else:
            await cut_off(cluster, old, 8)
        await leader.agents.start(Shelf, "shelf")
        await sleep(10)
        assert received == [100]


async def test_injected_bug_a_replaced_instance_does_not_know_it(monkeypatch):
    monkeypatch.setattr(Activation, "is_replaced", False)
    with pytest.raises(AssertionError):
        await test_only_a_replaced_instance_is_refused("move", is_replaced=True)


async def test_injected_bug_a_guaranteed_tell_passes_the_outbox(monkeypatch):
    monkeypatch.setattr(Outbox, "must_wait", lambda *_: False)
    with pytest.raises(AssertionError):
        await test_a_guaranteed_tell_after_the_lease_is_a_dead_letter()
