"""A host that waits hears of a commit at once, and a learner that does not gets batches."""

import asyncio

import pytest

from quorate.core.raft.config import RaftConfig
from quorate.core.values import codec
from quorate.hosts.node.runtime.runtime import Runtime
from tests.chaos.virtual.support import sent_by_leader, started

pytestmark = pytest.mark.slow

HOP_MAX_S = 0.0007
WRITES = 200


@pytest.fixture
def make_world():
    worlds = []

    def make(voters, learners=0):
        world = started(voters + learners, learners)
        for machine in world.machines.values():
            machine.disk.model.latency_min_s = machine.disk.model.latency_max_s = 0.0001
        world.go(2)
        worlds.append(world)
        return world

    yield make
    for world in worlds:
        assert not world.findings
        world.end()


def run(world, machine, work):
    results = []

    async def call():
        results.append(await work(machine.host))

    machine.spawn(call())
    assert world.go_until(lambda: bool(results), 30)
    return results[0]


async def write(host):
    for number in range(WRITES):
        await host.kv.put("key", number)


async def watch(host, seen):
    async for _ in host.kv.watch("key"):
        seen()


async def subscribe(host, seen):
    async for _ in host.topic("key").watch():
        seen()


def longest_delay_s(world, waiter, listen=watch):
    """Return the longest time from a commit on the leader until the waiter has the change."""
    committed, seen = [], []
    waiter.spawn(listen(waiter.host, lambda: seen.append(world.now)))
    world.go(0.5)

    async def write_rarely(host):
        for number in range(20):
            await (host.kv.put("key", number) if listen is watch else publish(host, number))
            committed.append(world.now)
            await asyncio.sleep(0.013)

    def publish(host, number):
        return host.topic("key").publish("subject", number, consistency="strong")

    run(world, world.leader(), write_rarely)
    world.go(0.1)
    return max(after - before for before, after in zip(committed, seen, strict=True))


@pytest.mark.parametrize("is_injected", [False, True], ids=["correct", "never says that it waits"])
@pytest.mark.parametrize("listen", [watch, subscribe])
@pytest.mark.parametrize(("voters", "learners"), [(3, 0), (5, 0), (1, 1), (3, 2)])
def test_a_waiting_host_hears_of_a_commit_without_a_fixed_wait(
    make_world, voters, learners, listen, is_injected, monkeypatch
):
    if is_injected:
        monkeypatch.setattr(Runtime, "has_waiters", lambda _: False)
    world = make_world(voters, learners)
    waiter = [machine for machine in world.machines.values() if machine is not world.leader()][-1]
    delay_s = longest_delay_s(world, waiter, listen)
    assert (delay_s >= RaftConfig().commit_notice_s) == is_injected


def test_idle_voters_get_no_notices_between_consecutive_writes(make_world):
    world = make_world(3)
    before = sent_by_leader(world)
    run(world, world.leader(), write)
    assert max((sent_by_leader(world) - before).values()) < 1.2 * WRITES


@pytest.mark.heavy_if(lambda voters: voters == 5)
@pytest.mark.parametrize("voters", [1, 3, 5])
def test_an_idle_learner_gets_batches_and_catches_up(make_world, voters):
    world = make_world(voters, 2)
    learner, before = world.machines[f"h{voters}"], sent_by_leader(world)
    run(world, world.leader(), write)
    world.go(RaftConfig().learner_batch_s * 2)
    assert (sent_by_leader(world) - before)[learner.id] < WRITES / 5
    local = run(world, learner, lambda host: host.kv.get("key", level="local"))
    assert local == WRITES - 1


def test_calls_on_an_idle_learner_do_not_wait_for_its_batch(make_world):
    world = make_world(3, 1)
    leader, learner = world.leader(), world.machines["h3"]
    leader.spawn(write(leader.host))

    async def slowest_call_s(host):
        slowest_s = 0.0
        for call in [lambda: host.kv.put("own", 1), lambda: host.kv.get("key")] * 5:
            await asyncio.sleep(0.007)
            began = world.now
            await call()
            slowest_s = max(slowest_s, world.now - began)
        return slowest_s

    assert run(world, learner, slowest_call_s) < 10 * HOP_MAX_S


@pytest.mark.parametrize("size_bytes", [10, 300_000])
def test_a_waiting_learner_keeps_up_with_few_acknowledgements(make_world, size_bytes):
    world, seen, writes = make_world(3, 1), [], 60
    leader, learner = world.leader(), world.machines["h3"]
    learner.spawn(watch(learner.host, lambda: seen.append(world.now)))
    world.go(0.5)
    link = world.network.links["h3", leader.id]
    before = link.messages

    async def write_values(host):
        for _ in range(writes):
            await host.kv.put("key", bytes(size_bytes))

    run(world, leader, write_values)
    world.go(0.1)
    assert len(seen) == writes
    assert size_bytes > 10 or link.messages - before < writes / 4


def test_a_learner_with_a_slow_disk_does_not_wait_for_a_heartbeat(make_world):
    world, committed, seen = make_world(3, 1), [], []
    learner = world.machines["h3"]
    learner.disk.model.latency_min_s = learner.disk.model.latency_max_s = 0.03
    learner.spawn(watch(learner.host, lambda: seen.append(world.now)))
    world.go(0.5)

    async def write_and_record(host):
        for number in range(WRITES):
            await host.kv.put("key", number)
            committed.append(world.now)

    run(world, world.leader(), write_and_record)
    world.go(1)
    delays_s = [after - before for before, after in zip(committed, seen, strict=True)]
    assert max(delays_s) < RaftConfig().heartbeat_s


def test_an_entry_is_encoded_once_for_all_followers(make_world, monkeypatch):
    world, dumps, appends = make_world(5), codec.dumps, []

    def counting(value):
        if isinstance(value, dict) and value.get("type") == "append" and value["entries"]:
            appends.append(value)
        return dumps(value)

    monkeypatch.setattr(codec, "dumps", counting)
    run(world, world.leader(), write)
    assert WRITES <= len(appends) < 1.1 * WRITES
