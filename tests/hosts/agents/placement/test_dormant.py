"""Dormant agents delay no failover, stop or rebalancing. Low limits make 150 of them many."""

import asyncio
import logging
from collections import Counter
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.directory import directory
from quorate.hosts.agents.migration import drain
from quorate.hosts.agents.placement import balancer, failover
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow

CARTS = [f"cart:{number:03}" for number in range(150)]
HAPPENED = {}
"""What happened -> the number of carts that still waited for a host at that time."""


@pytest.fixture(autouse=True)
def low_limits(monkeypatch):
    HAPPENED.clear()
    for module in (directory, failover):
        monkeypatch.setattr(module, "BATCH_AGENTS", 4)
    monkeypatch.setattr(drain, "PAGE_AGENTS", 4)
    monkeypatch.setattr(drain, "DORMANT_S", 0.02)
    monkeypatch.setattr(balancer, "SAMPLE_AGENTS", 16)


def backlog(agents):
    return len(agents.list(prefix="cart:", status="recovering"))


class Cart(quorate.Agent):
    idle_after_s = 1

    async def add(self) -> int:
        count = await self.state.get("count", default=0) + 1
        await self.state.put("count", count)
        return count

    async def where(self) -> str:
        return self.host_id

    async def note(self, what: str) -> None:
        HAPPENED.setdefault(what, backlog(self.agents))

    async def remind_in(self, seconds: float) -> None:
        await self.remind("reminder", after=seconds)

    async def on_reminder(self, id, data) -> None:
        await self.note(id)

    @quorate.durable
    async def work(self, what: str, seconds: float = 0) -> None:
        await quorate.sleep(seconds)
        await quorate.step("note", self.note, what)

    async def pass_on(self, name: str) -> None:
        self.agents.get(name).options(delivery="exactly_once").tell.note("stored tell")

    async def watch(self, name: str) -> None:
        await self.monitor(name)

    async def on_down(self, name, reason) -> None:
        await self.note("down")


class Ticker(quorate.Agent):
    eager = True

    async def on_activate(self) -> None:
        HAPPENED["eager"] = backlog(self.agents)


class Session(quorate.Agent):
    async def swap(self, value):
        earlier = self.state.local.get("value")
        self.state.local.put("value", value)
        return earlier


@asynccontextmanager
async def carts_on_one(size=3, *, on_leader=False, **start):
    """Yield a cluster, the host of the carts and another host."""
    async with VirtualCluster.local(size) as cluster:
        for host in cluster.hosts.values():
            for cls in (Cart, Ticker, Session):
                host.agents.register(cls)
            await host.agents.ready(30)
        await pause(1)
        leader = (await cluster.leader()).id
        victim = next(id_ for id_ in cluster.hosts if (id_ == leader) == on_leader)
        other = next(h for id_, h in cluster.hosts.items() if id_ not in (victim, leader))
        start |= {"hints": {"host": victim}, "timeout": 60}
        await asyncio.gather(*(other.agents.start(Cart, name, **start) for name in CARTS))
        yield cluster, victim, other


async def until(condition, seconds=60):
    async with asyncio.timeout(seconds):
        while not condition():
            await pause(0.01)


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize(("size", "on_leader"), [(3, False), (3, True), (5, False)])
async def test_agents_with_work_and_awaited_ones_fail_over_first(size, on_leader):
    async with carts_on_one(size, on_leader=on_leader) as (cluster, victim, other):
        agents, last = other.agents, [other.agents.get(Cart, name) for name in CARTS[-8:]]
        await agents.start(Ticker, "ticker", hints={"host": victim})
        helper = await agents.start(Cart, "helper", hints={"host": other.id})
        await agents.start(Cart, "watched", hints={"host": other.id})
        await last[0].watch("watched")
        await last[1].remind_in(3)
        await other.runs.start(last[2].work("open run", 3))
        await pause(2.5)
        epochs = {agent.name: agent.epoch for agent in await agents.list()}
        await cluster.kill(victim)
        calling = asyncio.ensure_future(last[3].options(timeout=60).note("call"))
        await until(lambda: "call" in HAPPENED)
        await asyncio.gather(
            other.runs.start(last[4].work("new run")),
            helper.pass_on(last[5].name),
            agents.stop("watched"),
            calling,
        )
        assert (await agents.whereis(last[6].name)).host != victim
        (listed,) = await agents.list(last[7].name)
        assert listed.host != victim and listed.status == "placed" and backlog(agents)
        await until(lambda: not backlog(agents))
        kinds = {"call", "eager", "reminder", "open run", "new run", "stored tell", "down"}
        assert {what for what, left in HAPPENED.items() if left > 50} == kinds, "they waited"
        for agent in await agents.list(prefix="cart:"):
            assert agent.host != victim and agent.epoch > epochs[agent.name]


def test_injected_bug_every_agent_counts_as_dormant(monkeypatch):
    monkeypatch.setattr(failover.FailoverPlacer, "_is_dormant", lambda *_: True)
    with pytest.raises(AssertionError, match="they waited"):
        run_test(test_agents_with_work_and_awaited_ones_fail_over_first, size=3, on_leader=False)


async def test_dormant_agents_keep_their_reservations():
    async with carts_on_one(resources={"memory_mb": 1}) as (cluster, victim, other):
        await cluster.kill(victim)
        await until(lambda: backlog(other.agents))
        await until(lambda: not backlog(other.agents))
        assert sum(host["reserved"]["memory_mb"] for host in other.agents.hosts()) == len(CARTS)


async def test_a_stop_moves_the_agents_in_use_and_serves_the_others_until_it_ends(caplog):
    async with carts_on_one() as (cluster, victim, other):
        session = await other.agents.start(Session, "session", hints={"host": victim})
        await session.swap("tea")
        carts = [other.agents.get(Cart, name) for name in reversed(CARTS)]
        await asyncio.gather(*(cart.add() for cart in carts))
        await pause(3)
        host = cluster.hosts[victim]
        counts, left, has_begun = [], [], asyncio.Event()

        async def handle(job):  # it keeps the host from stopping, and needs a dormant agent
            has_begun.set()
            await pause(1)
            counts.append(await host.agents.get(CARTS[100]).add())

        working = asyncio.ensure_future(host.queue("jobs").work(handle))
        await other.queue("jobs").put(0)
        await has_begun.wait()
        with caplog.at_level(logging.WARNING):
            stopping = asyncio.ensure_future(cluster.stop_host(victim))
            stopping.add_done_callback(lambda _: left.append(backlog(other.agents)))
            for cart in carts[:40]:
                counts.append(await cart.add())
                await pause(0.03)
            await stopping
            assert left[0] > 20, "it has moved them all"
            assert await session.swap(None) == "tea" and counts == [2] * 41
            await until(lambda: not backlog(other.agents))
        assert not caplog.records
        await asyncio.gather(working, return_exceptions=True)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("on_leader", [False, True])
@pytest.mark.parametrize("is_killed", [False, True])
async def test_only_a_crash_is_logged_as_a_failover(is_killed, on_leader):
    async with carts_on_one(on_leader=on_leader) as (cluster, victim, other):
        await pause(3)
        await (cluster.kill if is_killed else cluster.stop_host)(victim)
        assert await other.agents.get(Cart, CARTS[-1]).add() == 1
        await pause(10)
        assert not backlog(other.agents)
        events = [event for h in cluster.hosts.values() for event in h.runtime.host_log.recent()]
        counts = [event["about"]["to"] for event in events if event["kind"] == "failover"]
        assert sum(sum(to.values()) for to in counts) == len(CARTS) * is_killed


def test_injected_bug_a_stop_moves_every_agent(monkeypatch, caplog):
    monkeypatch.setattr(drain, "DORMANT_S", 1000)
    with pytest.raises(AssertionError, match="moved them all"):
        test = test_a_stop_moves_the_agents_in_use_and_serves_the_others_until_it_ends
        run_test(test, caplog=caplog)


async def test_a_drain_still_moves_every_agent():
    async with carts_on_one() as (_, victim, other):
        assert await other.agents.drain(victim) == len(CARTS)
        assert not await other.agents.list(host=victim)


async def test_the_agents_in_use_are_evened_out_and_then_stay():
    async with carts_on_one() as (cluster, victim, other):
        # As many on every host, so only their use shows an imbalance.
        busy = [await other.agents.start(Cart, f"busy:{n}") for n in range(60)]
        for host in cluster.hosts.keys() - {victim}:
            names = (f"{host}:{number}" for number in range(210))
            hints = {"host": host}
            await asyncio.gather(*(other.agents.start(Cart, n, hints=hints) for n in names))
        await asyncio.gather(*(other.agents.move(cart.name, victim) for cart in busy))
        history = []
        for _ in range(80):
            history.append(await asyncio.gather(*(cart.where() for cart in busy)))
            await pause(0.5)
        assert min(Counter(history[-1])[host] for host in cluster.hosts) >= 15, "they stayed"
        assert history[-1] == history[-20]


def test_injected_bug_the_balancer_counts_only_agents(monkeypatch):
    monkeypatch.setattr(balancer, "IN_USE_S", -1)
    with pytest.raises(AssertionError, match="they stayed"):
        run_test(test_the_agents_in_use_are_evened_out_and_then_stay)


async def test_agents_that_cannot_move_cause_no_endless_rebalancing():
    async with carts_on_one() as (_, _, other):
        busy = [await other.agents.start(Cart, f"busy:{number}") for number in range(45)]
        history = []
        for _ in range(100):
            history.append(await asyncio.gather(*(cart.where() for cart in busy)))
            await pause(0.5)
        assert all(hosts == history[-1] for hosts in history[-40:])


@pytest.mark.parametrize("wanted", [{}, {"status": "placed"}, {"kind": Cart}])
async def test_after_a_stop_a_listing_names_live_hosts(wanted):
    async with carts_on_one() as (cluster, victim, other):
        await pause(3)
        await cluster.stop_host(victim)
        assert backlog(other.agents)
        assert await other.agents.inspect(CARTS[-1])
        listed = await other.agents.list(**wanted)
        assert len(listed) == len(CARTS) and victim not in {agent.host for agent in listed}
