"""Strong writes beyond the capacity are refused, and harm no other work."""

import asyncio
import gc
import math
from itertools import count

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.group import admission, proposer
from quorate.core.group.pending import Pending
from quorate.core.group.send_window import SendWindow
from quorate.core.wire import pacer
from quorate.hosts.node.stalls import leader_check
from tests.combined.overload.load import (
    Worker,
    at_once,
    cluster_of,
    counted,
    offer,
    outcome,
    slowest_s,
)
from tests.combined.overload.support import VALUE, on_follower

pytestmark = pytest.mark.slow

WRITES = {
    "kv": lambda host, name, value: host.kv.namespace(name).put("key", value),
    "store": lambda host, name, value: host.store(name, consistency="eventual").put(
        "key", value, consistency="strong"
    ),
    "job": lambda host, name, value: host.queue(name).put(value),
    "topic": lambda host, name, value: host.topic(name).publish("a", value, consistency="strong"),
}


def beside_a_light_flow(write, factor):
    async def scenario(host, cluster):
        def heavy():
            return write(host, "heavy", VALUE)

        await heavy()
        await write(host, "light", 1)
        term, lease = host.runtime.group.term, await host.leases.grant(ttl=2)
        light = asyncio.create_task(offer(lambda: write(host, "light", 1), 5, 8))
        burst = await offer(heavy, factor * 20, 8)
        await offer(heavy, 12, 3)
        after = await offer(heavy, 12, 3)
        assert (
            host.runtime.group.term == term
            and host.runtime.group.machine.lease(lease.id) is not None
        )
        return counted(await burst), counted(await after), await (await light)

    return scenario


@pytest.mark.heavy_if(lambda factor: factor == 2)
@pytest.mark.parametrize(("kind", "factor"), [*((kind, 10) for kind in WRITES), ("kv", 2)])
def test_goodput_holds_and_other_flows_stay_quick(kind, factor):
    burst, after, light = on_follower(beside_a_light_flow(WRITES[kind], factor))
    assert burst["ok"] >= 0.9 * 160
    assert burst["Overloaded"] >= 0.95 * (burst.total() - burst["ok"])
    assert after.keys() == counted(light).keys() == {"ok"}
    assert slowest_s(light, "ok") < 1.5


def test_injected_bug_one_line_for_all_delays_other_namespaces(monkeypatch):
    monkeypatch.setattr(admission, "flow_of", lambda command: None)
    _, _, light = on_follower(beside_a_light_flow(WRITES["kv"], 10))
    assert counted(light).keys() != {"ok"}


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize(
    ("hosts", "conditions", "calls"),
    [
        (3, {}, 80),
        (5, {}, 80),
        (1, {"sync_s": 0.5}, 200),
        (3, {"bytes_per_s": None, "sync_s": 0.4}, 200),
    ],
)
def test_a_burst_that_fits_its_deadline_is_not_refused(hosts, conditions, calls):
    def scenario(host, cluster):
        return at_once(lambda: host.kv.put("key", VALUE), calls)

    assert counted(on_follower(scenario, hosts, **conditions)) == {"ok": calls}


@pytest.mark.runner(run=on_follower, bytes_per_s=None)
async def test_disks_that_become_slow_under_load_keep_their_throughput(host, cluster, /):
    load = asyncio.create_task(offer(lambda: host.kv.put("key", VALUE), 40, 12))
    await asyncio.sleep(1)  # tidy-ok: virtual time
    for machine in cluster.world.machines.values():
        machine.disk.model.latency_min_s = machine.disk.model.latency_max_s = 0.25
    assert counted(await (await load)).keys() == {"ok"}


@pytest.mark.runner(run=on_follower)
async def test_refused_writes_are_not_applied_and_the_others_keep_their_order(host, cluster, /):
    keys = count()
    outcomes = await at_once(lambda: host.kv.put(f"{next(keys):03}", VALUE), 400)
    await asyncio.sleep(2)  # tidy-ok: virtual time
    rows = sorted(host.runtime.group.machine.kv_range(), key=lambda row: row.mod_revision)
    written = [int(row.key) for row in rows]
    assert written == [key for key, (name, _) in enumerate(outcomes) if name != "Overloaded"]
    assert len(written) >= 80  # the link carries 100 within the deadline
    assert counted(outcomes[120:]).keys() == {"Overloaded"}


def impatient(write):
    async def scenario(host, cluster):
        async def call():
            try:
                await asyncio.wait_for(write(host, "heavy", VALUE), 0.02)
            except TimeoutError:
                return

        await write(host, "heavy", 1)
        await (await offer(call, 200, 3))
        return await outcome(lambda: host.kv.put("next", 1))

    return scenario


@pytest.mark.parametrize("kind", WRITES)
def test_abandoned_writes_do_not_fill_the_link(kind):
    name, seconds = on_follower(impatient(WRITES[kind]))
    assert name == "ok" and seconds < 1


def test_injected_bug_abandoned_bytes_are_forgotten(monkeypatch):
    monkeypatch.setattr(SendWindow, "on_abandoned", lambda *_: None)
    assert on_follower(impatient(WRITES["kv"]))[0] != "ok"


@pytest.mark.runner(run=on_follower, waiting_ops_max=20)
async def test_a_flow_that_fills_the_limit_makes_room_for_others(host, cluster, /):
    patient = host.kv.namespace("heavy")
    load = asyncio.create_task(offer(lambda: patient.put("key", VALUE, timeout=60), 500, 2))
    await asyncio.sleep(0.5)  # tidy-ok: virtual time
    light = await offer(lambda: host.kv.put("key", 1), 20, 1)
    assert len(host.runtime.group.submitter.proposer.waiting) <= 20
    light = counted(await light)
    heavy = counted(await (await load))
    assert light == {"ok": 20}
    assert heavy.keys() == {"ok", "Overloaded"}


@pytest.mark.runner(run=run)
async def test_retry_waits_as_long_as_the_refusal_asks():
    times = []

    async def attempt():
        times.append(asyncio.get_running_loop().time())
        raise quorate.Overloaded("busy", retry_after=2)

    async with cluster_of(1):
        with pytest.raises(quorate.Overloaded):
            await quorate.Retry(2, delay=0.01).call(attempt)
    assert 2 <= times[1] - times[0] <= 3


def resends():
    async def scenario(host, cluster):
        for machine in cluster.world.machines.values():
            machine.disk.model.latency_min_s = machine.disk.model.latency_max_s = 0.7
        await at_once(lambda: host.kv.put("key", VALUE), 2)
        return host.runtime.group.submitter.proposer.counters.resent

    return on_follower(scenario, bytes_per_s=None)


def test_large_commands_are_not_sent_again_while_they_wait_for_a_slow_disk(monkeypatch):
    assert resends() == 0
    monkeypatch.setattr(proposer, "TRANSFER_MAX_S", 0)  # the injected bug
    assert resends() > 0


def leader_changes():
    async def scenario(host, cluster):
        leader, term = await cluster.leader(), host.runtime.group.term
        agent = await leader.agents.start(Worker, "worker", hints={"host": leader.id})
        await agent.quick()

        def call_from(caller):
            return offer(lambda: caller.agents.get("worker").quick(VALUE), 40, 6)

        followers = [one for one in cluster.hosts.values() if one is not leader]
        await asyncio.gather(*await asyncio.gather(*map(call_from, followers)))
        return host.runtime.group.term - term

    return on_follower(scenario, bytes_per_s=0.8e6)


def test_a_leader_whose_links_are_only_full_is_not_replaced(monkeypatch):
    monkeypatch.setattr(pacer, "QUEUEING_S", 100)  # as on hosts of earlier releases
    assert leader_changes() == 0
    monkeypatch.setattr(leader_check, "BUSY_BYTES_PER_S", math.inf)  # the injected bug
    assert leader_changes() > 0


@pytest.mark.runner(run=on_follower)
async def test_a_purge_does_not_overtake_the_waiting_puts_of_its_queue(host, cluster, /):
    queue = host.queue("q")
    await (await queue.put(1)).cancel()
    puts = at_once(lambda: queue.put(VALUE), 40)
    await asyncio.sleep(0.05)  # tidy-ok: virtual time
    assert (await queue.purge(), counted(await puts)) == (40, {"ok": 40})


@pytest.mark.runner(run=on_follower, hosts=1)
async def test_the_first_publishes_of_a_host_keep_their_order(host, cluster, /):
    topic, publishes = host.topic("first"), []
    for value in range(300):  # some arrive just as the store's definition does
        publishes.append(asyncio.create_task(topic.publish("a", value, consistency="strong")))
        await asyncio.sleep(0)
    await asyncio.gather(*publishes)
    messages = topic.watch(after=0)
    assert [(await anext(messages)).value for _ in range(300)] == list(range(300))


def test_refusals_leave_no_work_for_the_garbage_collector():
    def refusals_in_memory():
        return sum(issubclass(type(value), quorate.Overloaded) for value in gc.get_objects())

    async def scenario(host, _):
        before = refusals_in_memory()
        outcomes = await (await offer(lambda: host.kv.put("key", VALUE), 100, 8))
        return counted(outcomes)["Overloaded"], refusals_in_memory() - before

    gc.disable()
    try:
        refused, retained = on_follower(scenario)
    finally:
        gc.enable()
    assert refused > 400 and retained < 20


def test_a_follower_keeps_no_command_that_was_answered():
    def commands_in_memory():
        gc.collect()
        return sum(type(value) is Pending for value in gc.get_objects())

    async def scenario(host, _):
        before = commands_in_memory()
        await asyncio.gather(*(host.kv.put("key", number) for number in range(100)))
        return commands_in_memory() - before

    assert on_follower(scenario) < 10


LAST_WRITES = {
    "put": lambda kv, **options: kv.put("key", 2, **options),
    "cas": lambda kv, **options: kv.cas("key", 2, version=1, **options),
    "txn": lambda kv, **options: kv.txn(quorate.Then(quorate.put("key", 2)), **options),
}


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("request_id", [None, "once"])
@pytest.mark.parametrize("kind", LAST_WRITES)
@pytest.mark.parametrize("hosts", [1, 3, 5])
async def test_writes_of_one_namespace_keep_their_order_in_a_backlog(hosts, kind, request_id):
    async with VirtualCluster.local(hosts) as cluster:
        kv = cluster.hosts["a"].kv
        await kv.delete("key")
        earlier = [kv.put(str(number), bytes(100_000)) for number in range(5)]
        await asyncio.gather(
            *earlier, kv.put("key", 1), LAST_WRITES[kind](kv, request_id=request_id)
        )
        assert await kv.get("key") == 2
