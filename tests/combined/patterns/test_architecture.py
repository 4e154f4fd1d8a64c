"""An architecture for distributed agents, block by block: calls, state, places, partitions."""

import asyncio

import pytest

import quorate
from tests.hosts.runs.hosts import one_on_b, pause
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow


class Worker(quorate.Agent):
    mood = "fresh"

    async def add(self, amount, takes_s=0):
        await pause(takes_s)
        await self.state.update("sum", lambda total: total + amount, default=0)
        return await self.total()

    async def total(self):
        return await self.state.get("sum", default=0)

    async def fill(self):
        self.mood = "busy"
        self.state.local.put("draft", 1)
        await self.state.shared.put("seen", 2)
        await self.state.persistent(consistency="eventual", wait_for=2).put("order", 3)

    async def layers(self):
        state = self.state
        kept = [await state.get("seen"), await state.get("order")]
        return [self.mood, state.local.get("draft"), *kept]

    async def computed_on(self):
        async def compute():
            return self.host_id

        return await self.state.cached("places", ttl=60).get_or_compute("first", compute)

    async def on_checkpoint(self):
        return self.mood

    async def on_restore(self, value):
        self.mood = value

    async def asked_for(self):
        return quorate.correlation_id.get()


class Degraded(Worker):
    partition = "degraded"


class SplitBrain(Worker):
    partition = "split_brain"


def run_with_worker(scenario, cls=Worker):
    """Run a scenario with a cluster, its hosts, and the agent "one", which lives on b."""

    async def whole():
        async with one_on_b(cls) as (cluster, worker):
            await scenario(cluster, *cluster.hosts.values(), worker)

    run_scenario(whole())


async def cut_off_b(cluster):
    """Gives what heals it."""
    network = cluster.world.network
    for link in network.links.values():
        if "b" in (link.source, link.target):
            network.block(link, 0)
    await pause(5)
    return network.heal


@pytest.mark.runner(run=run_with_worker)
async def test_an_agent_is_called_alike_here_elsewhere_and_on_the_move(cluster, a, b, c, worker, /):
    calls = [host.agents.get("one").add(1, 0.01) for host in (a, b, c) * 3]
    place, *sums = await asyncio.gather(a.agents.move("one", "c"), *calls)
    assert place.host == "c" and sorted(sums) == list(range(1, 10))


@pytest.mark.runner(run=run_with_worker)
async def test_fire_and_forget_a_future_and_a_call_with_a_timeout(cluster, a, b, c, worker, /):
    worker.tell.add(1)
    future = worker.ask.add(2)
    assert not future.done() and await future == 3
    with pytest.raises(TimeoutError):
        await worker.options(timeout=0.1).add(1, takes_s=1)


@pytest.mark.parametrize(
    ("delivery", "total"), [("at_most_once", 0), ("at_least_once", 1), ("exactly_once", 1)]
)
@pytest.mark.runner(run=run_with_worker)
async def test_delivery_when_the_host_dies_in_the_turn(
    cluster, a, b, c, worker, /, delivery, total
):
    worker.options(delivery=delivery).tell.add(1, takes_s=1)
    await pause(0.5)
    await cluster.kill(b)
    await pause(6)
    assert await worker.total() == total


@pytest.mark.runner(run=run_with_worker)
async def test_consistency_is_chosen_for_each_update(cluster, a, b, c, worker, /):
    here, there = a.store("state", consistency="eventual"), c.store("state", consistency="eventual")
    await here.put("strong", 1, consistency="strong")
    assert await there.get("strong", level="linearizable") == 1
    async with a.session() as session:
        await here.put("session", 2, session=session)
        assert await there.get("session", session=c.session(session.token)) == 2
    assert (await here.put("eventual", 3)).replicas == ("a",)
    await pause(0.5)
    assert await there.get("eventual") == 3


@pytest.mark.parametrize(
    ("strategy", "memory"),
    [
        ("checkpoint_restore", ["busy", 1]),
        ("state_transfer", ["busy", 1]),
        ("cold_start", ["fresh", None]),
    ],
)
@pytest.mark.runner(run=run_with_worker)
async def test_a_move_keeps_the_state_that_its_strategy_covers(
    cluster, a, b, c, worker, /, strategy, memory
):
    await worker.fill()
    assert (await a.agents.move("one", "c", strategy)).host == "c"
    assert await worker.layers() == [*memory, 2, 3]


@pytest.mark.runner(run=run_with_worker)
async def test_all_layers_but_the_local_one_outlive_their_host(cluster, a, b, c, worker, /):
    assert await worker.computed_on() == "b"
    await worker.fill()
    await cluster.kill(b)
    assert await worker.options(retry=9, timeout=20).layers() == ["fresh", None, 2, 3]
    assert await worker.computed_on() == "b"


@pytest.mark.runner(run=run_with_worker)
async def test_state_is_rebuilt_from_events(cluster, a, b, c, worker, /):
    def apply(total, event):
        return total + event.value

    quorate.correlation_id.set("audit-1")
    log = a.store("audit", consistency="eventual").events("one")
    first = (await log.append(5, consistency="strong")).event
    await log.append(7, consistency="strong")
    assert (first.host, first.correlation_id) == ("a", "audit-1")
    assert [await log.rebuild(apply, 0, at=at) for at in (first.stamp, None)] == [5, 12]


@pytest.mark.runner(run=run_with_worker)
async def test_crdts_merge_what_both_sides_of_a_cut_did(cluster, a, b, c, worker, /):
    stores = {host.id: host.store("merged", consistency="eventual") for host in (a, b)}
    await stores["a"].put("known", True, wait_for=3)
    heal = await cut_off_b(cluster)
    for name, store in stores.items():
        await store.g_counter("count").increment(2)
        await store.g_set("set").add(name)
        await store.or_map("map")[name].set(1)
    heal()
    await pause(5)
    for store in stores.values():
        assert await store.g_counter("count").value() == 4
        assert sorted(await store.g_set("set").value()) == ["a", "b"]
        assert await store.or_map("map").value() == {"a": 1, "b": 1}


@pytest.mark.parametrize("cls", [Worker, Degraded, SplitBrain])
@pytest.mark.runner(run=run_with_worker, forward=["cls"])
async def test_a_minority_pauses_degrades_or_goes_on(cluster, a, b, c, worker, /, cls):
    await worker.add(1)
    await pause(0.2)
    await cut_off_b(cluster)
    assert await worker.add(10) == 11
    apart = b.agents.get("one")
    read = apart.ask.total()
    if cls is Worker:
        with pytest.raises(quorate.Partitioned):
            await read
    else:
        assert await read == 1 and read.degraded
    if cls is SplitBrain:
        assert await apart.add(1) == 2


@pytest.mark.runner(run=run_with_worker)
async def test_an_agent_goes_where_there_is_what_it_needs(cluster, a, b, c, worker, /):
    await cluster.stop_host(c)
    c = await cluster.restart("c", capacity={"gpu": 1})
    c.agents.register(Worker)
    await c.agents.ready()
    await pause(1)
    await a.agents.start(Worker, "trainer", resources={"gpu": 1})
    assert (await a.agents.whereis("trainer")).host == "c"
    with pytest.raises(quorate.ClusterAtCapacity):
        await a.agents.start(Worker, "another", resources={"gpu": 1})


@pytest.mark.runner(run=run_with_worker)
async def test_telemetry_names_the_request_and_counts_time_and_errors(cluster, a, b, c, worker, /):
    quorate.correlation_id.set("request-1")
    assert await worker.asked_for() == "request-1"
    with pytest.raises(TypeError):
        await worker.add("one", takes_s=0.3)
    add, _ = b.statistics()["agents"]["methods"]
    assert (add["failed"], add["buckets"]["0.25"], add["buckets"]["0.5"]) == (1, 0, 1)
