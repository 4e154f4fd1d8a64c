"""A host with an empty or copied folder answers only from data that it has."""

import asyncio
import random
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.merkle.exchange import Exchange
from quorate.consistency.replica.outgoing import UpdateSender
from quorate.hosts.node.health.readiness import not_ready_reason
from tests.chaos.virtual.owners import KEYS, block, increment
from tests.consistency.store.sides import isolate, key_owned, rejoin, running
from tests.scenarios import FAST, run_scenario

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=run_scenario)]
LEVELS = ("local", "session", quorate.bounded(ms=500), "latest")


class Tally(quorate.Agent):
    consistency = "eventual"

    async def add(self) -> int:
        await self.state.put("n", total := await self.state.get("n", default=0) + 1, wait_for=2)
        return total


def store_of(host):
    return host.store("s", consistency="eventual")


async def replace_disks(cluster, *names):
    for name in names:
        await cluster.kill(name)
        cluster.world.machines[name].disk.wipe(random.Random(name))


@asynccontextmanager
async def filled(size, **options):
    async with running(size, **options) as (cluster, stores):
        for key in KEYS:
            await stores["a"].put(key, 100)
        await stores["a"].pn_counter("visits").increment(100)
        await asyncio.sleep(10)  # every owner has the updates, and the logs are trimmed
        yield cluster


@pytest.fixture
def slow_copies(monkeypatch):
    """Hold back all exchanges until the returned function is called."""

    def hold():
        monkeypatch.setattr(Exchange, "start", lambda *_: False)
        return monkeypatch.undo

    return hold


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize("size", [3, 5])
async def test_every_level_is_right_during_a_refill_and_a_restart(size, slow_copies):
    async with filled(size) as cluster:
        await store_of(cluster.hosts["c"]).update("k0", increment, request_id="once", wait_for=2)
        await store_of(cluster.hosts["a"]).events("audit").append(1, wait_for=2)
        await asyncio.sleep(5)
        await replace_disks(cluster, "c")
        resume = slow_copies()
        host = await cluster.restart("c")
        await host.ready(20)
        await asyncio.sleep(3)
        await cluster.kill("c")
        host = await cluster.restart("c")
        await host.ready(20)
        assert "catching up" in not_ready_reason(host.status())

        store = store_of(host)
        await store.update("k0", increment, default=0, request_id="once")
        assert await store.get("k0") == 101
        for peer in cluster.hosts.values():  # those that do not own a key may ask c
            reader = store_of(peer)
            for level in LEVELS:
                options = {"level": level, "session": peer.session()}
                assert {await reader.get(key, **options) for key in KEYS[1:]} == {100}
            assert await reader.pn_counter("visits").value() == 100
            assert set(await reader.keys("k")) == set(KEYS)
        assert [event.value for event in await store.events("audit").read()] == [1]
        for key, level in zip(KEYS[1:], ("eventual", "session", "strong") * 5, strict=True):
            await store.update(key, increment, default=0, consistency=level)
        assert await store.delete("k0")

        resume()
        await asyncio.sleep(5)
        assert not_ready_reason(host.status()) is None
        await isolate(cluster, "c")
        owned = [key for key in KEYS[1:] if host.runtime.stores.replica.owns("s", key)]
        assert {await store.get(key) for key in owned} == {101}


async def test_an_agent_on_a_refilling_host_continues_from_its_state(slow_copies):
    async with running(3) as (cluster, _):
        for host in cluster.hosts.values():
            host.agents.register(Tally)
        tally = cluster.hosts["a"].agents.get(Tally, "t")
        assert await tally.add() == 1
        await cluster.hosts["a"].agents.move("t", "a")
        await asyncio.sleep(10)
        await replace_disks(cluster, "c")
        slow_copies()
        host = await cluster.restart("c")
        host.agents.register(Tally)
        await host.agents.ready(20)
        await cluster.kill("a")
        await cluster.restart("a")  # without the class
        await cluster.hosts["b"].agents.drain("b")
        assert await host.agents.get(Tally, "t").options(timeout=30).add() == 2


async def test_an_empty_host_that_reaches_nobody_says_what_to_do():
    async with filled(3) as cluster:
        await cluster.hosts["a"].kv.put("key", 1)
        await replace_disks(cluster, "c")
        block(cluster, "c")
        host = await cluster.restart("c")
        store = store_of(host)
        for call in (store.get("k0"), store.update("k0", increment, default=0), store.keys()):
            with pytest.raises(quorate.StaleReplica, match="quorate recover"):
                await call
        with pytest.raises(quorate.Unavailable):
            await host.kv.get("key", level="local")
        with pytest.raises(quorate.Unavailable):
            await host.registry.whereis("name")
        await rejoin(cluster)
        assert (await host.kv.get("key", level="local"), await store.get("k0")) == (1, 100)
        await cluster.kill("c")
        block(cluster, "c")
        host = await cluster.restart("c")
        assert (await host.kv.get("key", level="local"), await store_of(host).get("k0")) == (1, 100)


@pytest.mark.parametrize("returns", [True, False])
async def test_two_empty_owners_do_not_vouch_for_each_other(returns):
    async with filled(7) as cluster:
        key = key_owned(cluster, by="efg")
        await store_of(cluster.hosts["e"]).put(key, 100, wait_for=3)
        await asyncio.sleep(10)
        await cluster.kill("e")
        await replace_disks(cluster, "f", "g")
        hosts = [await cluster.restart(name) for name in "fg"]
        for wait_s in (5, 70):  # before and after e loses its keys to other owners
            await asyncio.sleep(wait_s)
            for host in (*hosts, cluster.hosts["a"]):
                with pytest.raises(quorate.StaleReplica):
                    await store_of(host).get(key, timeout=1)
        with pytest.raises(quorate.StaleReplica, match="member remove"):
            await store_of(hosts[0]).get(key)
        assert await hosts[0].store("later", consistency="eventual").get(key) is None
        if returns:
            await cluster.restart("e")
        else:
            await cluster.hosts["a"].members.remove("e", force=True, timeout=30)
        await asyncio.sleep(15)
        assert await store_of(hosts[0]).get(key) == (100 if returns else None)
        assert not_ready_reason(hosts[0].status()) is None


async def test_the_loss_of_the_only_copy_is_reported():
    async with filled(3, replicas=1) as cluster:
        await replace_disks(cluster, "c")
        host = await cluster.restart("c")
        assert await store_of(host).get(key_owned(cluster, by="c")) is None
        assert any("stores s: " in text for text in host.runtime.stores.problems)


async def test_an_older_copy_does_not_update_from_its_old_value(slow_copies):
    async with filled(3) as cluster:
        await cluster.kill("c")
        await store_of(cluster.hosts["a"]).put("k0", 200, wait_for=2)
        slow_copies()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(UpdateSender, "pump", lambda *_: False)
            host = await cluster.restart("c", restored=True)
            await store_of(host).update("k0", increment)
            assert await store_of(host).get("k0", level="latest") == 201
        await isolate(cluster, "c")
        assert await store_of(host).get("k1") == 100


async def test_a_new_cluster_needs_no_refill():
    async with VirtualCluster.local(3, **FAST) as cluster:
        await isolate(cluster, "c")
        host = cluster.hosts["c"]
        assert await host.kv.get("key", level="local", timeout=0) is None
        await store_of(host).update("k", increment, default=0)
        assert await store_of(host).get("k") == 1


async def test_a_watch_on_an_empty_host_starts_now():
    async with VirtualCluster.local(3, **FAST) as cluster:

        async def write(value):
            await cluster.hosts["a"].kv.put("k", value)
            await cluster.hosts["a"].topic("t").publish("k", value)

        await write("old")
        await replace_disks(cluster, "c")
        host = await cluster.restart("c")
        with pytest.raises(quorate.StaleReplica):
            host.runs.get("any").describe()
        watches = host.kv.watch("k"), host.topic("t").watch(), host.topic("t").watch(group="g")
        await host.ready()
        await asyncio.sleep(1)
        await write("new")
        assert [(await anext(watch)).value for watch in watches] == ["new"] * 3
        with pytest.raises(quorate.NotFound):
            host.runs.get("any").describe()


@pytest.mark.parametrize("call", ["get", "update"])
async def test_a_call_waits_for_the_only_owner_to_end_its_refill(call, slow_copies):
    async with running(3, replicas=1) as (cluster, stores):
        await stores["a"].put("defined", 1)
        key = key_owned(cluster, by="c")
        await asyncio.sleep(5)
        await replace_disks(cluster, "c")
        resume = slow_copies()
        await (await cluster.restart("c")).ready(20)
        with pytest.raises(quorate.StaleReplica, match="has not fetched its keys"):
            await stores["a"].get(key, timeout=1)
        asyncio.get_running_loop().call_later(1, resume)
        if call == "update":
            await stores["a"].update(key, increment, default=0, timeout=20)
        assert await stores["a"].get(key, default=0, timeout=20) == (call == "update")
