"""`keep_registered` and `registry.follow` on hosts with default settings, in virtual time.

The model: the registry lists exactly the names whose processes run. Each injected bug at the end
must fail the test of its guarantee.
"""

import asyncio
from functools import wraps
from random import Random

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.coordination import mirror
from quorate.core.coordination.leases import Leases
from quorate.core.coordination.name_keeper import HOLDERS, NameKeeper
from quorate.core.group.task_set import TaskSet
from quorate.core.group.watch import Watch
from quorate.core.machine import commands
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


def on_three(test):
    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            await test(cluster, *cluster.hosts.values())

    check = wraps(test)(lambda: run(scenario()))
    del check.__wrapped__  # pytest would take its parameters for fixtures
    return check


async def binding(host, name="svc"):
    return await host.registry.whereis(name, level="linearizable", timeout=20)


async def value(host, name="svc"):
    registered = await binding(host, name)
    return registered and registered.value


async def freeze(cluster, host_id, seconds):
    machine = cluster.world.machines[host_id]
    machine.pause()
    await pause(seconds)
    machine.resume()


async def outage(cluster, host_ids, seconds):
    for host_id in host_ids:
        await cluster.kill(host_id)
    await pause(seconds)
    return [await cluster.restart(host_id) for host_id in host_ids]


@on_three
async def test_an_outage_leaves_the_binding_untouched(cluster, a, b, c):
    first = await a.registry.keep_registered("svc", "a:1")
    await outage(cluster, "bc", 15)
    await pause(15)
    assert await binding(a) == first
    assert (await a.health()).level == "ok"


@on_three
async def test_a_name_returns_after_a_pause_with_its_latest_metadata(cluster, a, b, c):
    members = await a.registry.follow("s")
    first = await b.registry.keep_registered("svc", "b:1", {"load": 1})
    await a.registry.update_meta("svc", {"load": 2})
    await pause(1)
    assert members == {"svc": "b:1"}
    frozen = asyncio.ensure_future(freeze(cluster, "b", 15))
    await pause(14)
    assert members == {}
    await frozen
    await pause(3)
    assert members == {"svc": "b:1"}
    second = await binding(a)
    assert second.epoch > first.epoch and second.meta == {"load": 2}


@on_three
async def test_a_restarted_host_takes_its_name_over_at_once(cluster, a, b, c):
    await c.registry.keep_registered("svc", "c:1")
    await cluster.kill("c")
    c = await cluster.restart("c")
    await c.ready(30)
    assert await value(a) == "c:1"
    await c.registry.keep_registered("svc", "c:2", timeout=1)
    await pause(13)
    assert await value(a) == "c:2"


@on_three
async def test_a_different_holder_keeps_the_name_until_it_dies(cluster, a, b, c):
    first = await b.registry.keep_registered("svc", "same")
    await a.registry.register("permanent", 1, lease=0)
    for name in ("svc", "permanent"):
        with pytest.raises(quorate.NameTaken):
            await a.registry.keep_registered(name, "same", timeout=12)
    assert await binding(a) == first
    await cluster.kill("b")
    assert (await a.registry.keep_registered("svc", "a:1")).value == "a:1"


@on_three
async def test_a_returning_holder_waits_for_its_successor(cluster, a, b, c):
    await b.registry.keep_registered("svc", "b:1")
    frozen = asyncio.ensure_future(freeze(cluster, "b", 15))
    successor = await a.registry.keep_registered("svc", "a:1")
    await frozen
    await pause(25)
    assert await binding(a) == successor
    assert "registration of the name 'svc'" in str((await a.health()).problems)
    assert await a.registry.unregister("svc")
    await pause(0.5)
    assert await value(a) == "b:1"


@on_three
async def test_two_live_processes_with_one_identity_settle(cluster, a, b, c):
    await a.registry.keep_registered("svc", "old", holder="pod-1")
    newer = await b.registry.keep_registered("svc", "new", holder="pod-1", timeout=1)
    await pause(2)
    assert await binding(c) == newer
    await pause(20)
    assert not await a.registry.unregister("svc")
    assert await binding(c) == newer


@on_three
async def test_a_graceful_stop_releases_the_name_before_it_drains(cluster, a, b, c):
    await b.registry.keep_registered("svc", "b:1")
    worker = asyncio.ensure_future(b.queue("slow").work(pause))
    await a.queue("slow").put(5)
    await pause(1)
    stopping = asyncio.ensure_future(cluster.stop_host("b"))
    await pause(0.5)
    assert await value(a) is None and not stopping.done()
    await stopping
    await asyncio.gather(worker, return_exceptions=True)
    assert await value(a) is None
    with pytest.raises(quorate.Stopped):
        await b.registry.keep_registered("svc", "b:1")


@on_three
async def test_only_its_own_process_unregisters_a_kept_name_for_good(cluster, a, b, c):
    await a.registry.keep_registered("svc", "a:1")
    with pytest.raises(quorate.UsageError, match="already keeps"):
        await a.registry.keep_registered("svc", "a:2")
    assert not await b.registry.unregister("svc")
    assert await a.request("names.unregister", name="other") == {"removed": False}
    await pause(0.5)
    assert await a.request("names.unregister", name="svc") == {"removed": True}
    await pause(0.5)
    assert await value(b) == "a:1"
    assert await a.registry.unregister("svc")
    assert await value(b) is None
    await pause(12)
    assert await value(b) is None
    assert await a.kv.namespace(HOLDERS).range() == []


@on_three
async def test_a_cancelled_call_leaves_nothing_behind(cluster, a, b, c):
    cancelled = 0
    for step in range(40):
        call = asyncio.ensure_future(b.registry.keep_registered(f"svc/{step}", 1))
        await pause(step * 0.002)
        if call.cancel():
            cancelled += 1
        else:
            await b.registry.unregister(f"svc/{step}")
    await pause(1)
    assert 1 < cancelled < 40
    assert await a.registry.count() == 0 and b.leases.statistics()["held"] == 0


@on_three
async def test_a_call_that_cannot_succeed_says_why(cluster, a, b, c):
    async with asyncio.timeout(1):
        for name, address in (("", 1), ("n" * 5000, 1), (7, 1), ("svc", object())):
            with pytest.raises(quorate.UsageError):
                await a.registry.keep_registered(name, address)
    await cluster.kill("b")
    await cluster.kill("c")
    with pytest.raises(quorate.Unavailable):
        await a.registry.keep_registered("svc", 1)
    await cluster.restart("b")
    await pause(5)
    assert await a.registry.count(level="linearizable") == 0


def test_a_follower_converts_values_and_reloads_after_compaction(monkeypatch):
    take_page = Watch.take_page

    async def compacted(watch):
        await take_page(watch)
        raise quorate.Compacted("gone")

    @on_three
    async def check(cluster, a, b, c):
        for number in range(5):
            await a.registry.register(f"s/{number}", number)
        members = await b.registry.follow("s/", type=int)
        await a.registry.unregister("s/0")
        await a.registry.register("s/1", "text", on_conflict="replace")
        await pause(1)
        assert list(members) == ["s/1", "s/2", "s/3", "s/4"] and members["s/4"] == 4
        with pytest.raises(quorate.WrongType):
            members["s/1"]

    monkeypatch.setattr(mirror, "PAGE_KEYS", 2)
    monkeypatch.setattr(Watch, "take_page", compacted)
    check()


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [1, 3, 5])
def test_every_view_lists_the_running_processes(count):
    async def scenario():
        rng, expected, views = Random(count), {}, {}

        async def start(host, step):
            await host.ready(60)
            expected[f"svc/{host.id}"] = step
            await host.registry.keep_registered(f"svc/{host.id}", step)
            views[host.id] = await host.registry.follow("svc/")

        async with VirtualCluster.local(count) as cluster:
            host_ids = list(cluster.hosts)
            for host in cluster.hosts.values():
                await start(host, 0)
            for step, fault in enumerate(rng.sample(["pause", "crash", "deploy", "outage"], 4), 1):
                host_id = rng.choice(host_ids)
                if fault == "pause":
                    await freeze(cluster, host_id, 13)
                elif fault == "deploy":
                    await start(await cluster.restart(host_id), step)
                else:
                    down = [host_id] if fault == "crash" else rng.sample(host_ids, count // 2 + 1)
                    for host in await outage(cluster, down, 0 if fault == "crash" else 12):
                        await start(host, step)
                for wait_s in (3, 10):  # soon, and after every earlier lease has expired
                    await pause(wait_s)
                    assert views == dict.fromkeys(host_ids, expected), fault

    run(scenario())


async def _nothing(*args):
    pass


@on_three
async def test_a_repeated_unregister_spares_the_next_holder(cluster, a, b, c):
    await a.registry.keep_registered("svc", "a")
    assert await a.registry.unregister("svc", request_id="once")
    await b.registry.keep_registered("svc", "b")
    epoch = (await binding(c)).epoch
    assert await a.registry.unregister("svc", request_id="once")
    assert (await binding(c)).epoch == epoch


async def _never_again(keeper, what, check=NameKeeper._check_and_watch):
    await (asyncio.Event().wait() if keeper._first.done() else check(keeper, what))


async def remove_any_holder(keeper, name, timeout):
    await keeper._propose(commands.name_unregister(name), timeout)


async def _take_over_again(keeper, kept, lease, bind=NameKeeper._bind):
    await keeper.remove_predecessor(kept.binding.name, None)
    return await bind(keeper, kept, lease)


BUGS = [
    (Leases, "resume", _nothing, test_an_outage_leaves_the_binding_untouched),
    (
        NameKeeper,
        "_check_and_watch",
        _never_again,
        test_a_name_returns_after_a_pause_with_its_latest_metadata,
    ),
    (
        NameKeeper,
        "remove_predecessor",
        _nothing,
        test_a_restarted_host_takes_its_name_over_at_once,
    ),
    (
        NameKeeper,
        "remove_predecessor",
        remove_any_holder,
        test_a_different_holder_keeps_the_name_until_it_dies,
    ),
    (NameKeeper, "_bind", _take_over_again, test_two_live_processes_with_one_identity_settle),
    (TaskSet, "cancel", lambda _: None, test_a_graceful_stop_releases_the_name_before_it_drains),
    (Leases, "drop", lambda *_: None, test_a_cancelled_call_leaves_nothing_behind),
]


@pytest.mark.parametrize(
    ("cls", "method", "bug", "test"), BUGS, ids=[bug[3].__name__ for bug in BUGS]
)
def test_an_injected_bug_is_caught(monkeypatch, cls, method, bug, test):
    monkeypatch.setattr(cls, method, bug)
    with pytest.raises((AssertionError, quorate.NameTaken, pytest.fail.Exception)):
        test()
