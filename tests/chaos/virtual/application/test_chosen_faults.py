"""A virtual test injects faults with the methods of a chaos test."""

import asyncio
import inspect
from contextlib import nullcontext

import pytest

import quorate
from quorate.chaos.application.cluster_fixture import VirtualRun
from quorate.chaos.pytest_plugin import ChaosCluster

pytestmark = pytest.mark.slow

virtual = pytest.mark.quorate(hosts=3, virtual=True)


@pytest.mark.parametrize(
    "name", ["partition", "cut", "latency", "pause", "heal", "kill", "stop", "start"]
)
def test_both_kinds_of_test_take_the_same_arguments(name):
    signatures = [inspect.signature(getattr(kind, name)) for kind in (ChaosCluster, VirtualRun)]
    assert list(signatures[0].parameters) == list(signatures[1].parameters)


@pytest.mark.quorate(hosts=3, virtual=True, nemesis="flap", per_s=2)
def test_a_partition_outlasts_random_repairs_and_its_run(quorate_cluster):
    async def is_refused():
        for _ in range(3):
            with pytest.raises(quorate.Unavailable):
                await quorate_cluster.hosts["b"].kv.put("key", 1, timeout=1)

    async def is_healed():
        await quorate_cluster.hosts["b"].ready()
        await quorate_cluster.hosts["b"].kv.put("key", 2)

    quorate_cluster.run(quorate_cluster.partition("b"), faults=False)
    quorate_cluster.run(is_refused())
    quorate_cluster.run(is_refused())
    quorate_cluster.run(quorate_cluster.heal(), faults=False)
    quorate_cluster.run(is_healed(), faults=False)


@virtual
async def test_a_cut_has_one_direction_and_a_latency_replaces_it(quorate_cluster):
    links, loop = quorate_cluster.cluster.world.network.links, asyncio.get_running_loop()
    await quorate_cluster.cut("a", "b")
    await asyncio.sleep(1.1)
    assert [pair for pair, link in links.items() if not link.up] == [("a", "b")]
    for pair in ("ab", "ac", "bc"):
        await quorate_cluster.latency(*pair, ms=40)
    await asyncio.sleep(1)
    assert links["a", "b"].up
    began = loop.time()
    await quorate_cluster.hosts["a"].kv.put("key", 1)
    assert loop.time() - began >= 0.08


@virtual
async def test_a_paused_host_continues_after_heal_and_can_be_left_paused(quorate_cluster):
    sleeper = quorate_cluster.spawn("b", asyncio.sleep(0.1))
    await quorate_cluster.pause("b")
    await asyncio.sleep(1)
    assert not sleeper.done()
    await quorate_cluster.heal()
    await sleeper
    await quorate_cluster.pause("b")


@virtual
@pytest.mark.parametrize("pause_s", [0.5, 3])
async def test_a_block_that_ends_at_once_after_a_pause_reports_its_loss(quorate_cluster, pause_s):
    async def export():
        with pytest.raises(quorate.LockLost) if pause_s > 2 else nullcontext():
            async with quorate_cluster.hosts["b"].lock("export", ttl=2):
                await quorate_cluster.pause("b")
                await asyncio.sleep(0)

    holder = quorate_cluster.spawn("b", export())
    await asyncio.sleep(pause_s)
    await quorate_cluster.heal()
    await holder


@virtual
@pytest.mark.parametrize(("verb", "cleans_up"), [("kill", False), ("stop", True)])
def test_a_host_stays_down_until_start_or_calm(quorate_cluster, verb, cleans_up):
    cleaned = []

    async def program(host):
        try:
            await asyncio.Event().wait()
        finally:
            cleaned.append(host.id)

    async def end():
        await asyncio.sleep(0.1)
        for host in "bbc":
            await getattr(quorate_cluster, verb)(host)
        await quorate_cluster.heal()

    quorate_cluster.on_start(program)
    quorate_cluster.run(end())
    quorate_cluster.run(asyncio.sleep(0.5))
    assert list(quorate_cluster.hosts) == ["a"]
    assert cleaned == (["b", "c"] if cleans_up else [])
    quorate_cluster.run(quorate_cluster.start("b"))
    assert list(quorate_cluster.hosts) == ["a", "b"]
    quorate_cluster.run(quorate_cluster.calm())
    assert len(quorate_cluster.hosts) == 3


@virtual
async def test_mistakes_are_refused(quorate_cluster):
    for call, text in (
        (quorate_cluster.kill("z"), "no host 'z'"),
        (quorate_cluster.cut("a", "a"), "no link"),
        (quorate_cluster.partition(["a", "b", "c"]), "invalid partition"),
        (quorate_cluster.latency("a", "b", ms=0), "at least 1"),
    ):
        with pytest.raises(quorate.UsageError, match=text):
            await call
