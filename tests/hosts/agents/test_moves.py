"""While an agent moves, calls from all hosts are handled once and in order."""

import asyncio

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.errors import AgentNotFound, NotFound, UsageError
from quorate.hosts.agents.migration import source
from quorate.hosts.api import peer_requests
from tests.hosts.agents.conftest import AgentCluster, until
from tests.hosts.agents.sample_agents import Scribe, Shop
from tests.scenarios import FAST, SCENARIO_S, run_scenario

pytestmark = pytest.mark.runner(fixture="harness")


async def test_callers_on_all_hosts_notice_nothing_of_a_move(harness: AgentCluster) -> None:
    a, _, _ = harness.hosts
    name = harness.name()
    await a.agents.start(Scribe, name, hints={"host": "a"})
    sent: dict[str, int] = dict.fromkeys("abc", 0)
    moving = True

    async def call(host_at: int) -> None:
        host = harness.hosts[host_at]
        scribe = host.agents.get(name)
        while moving:
            for _ in range(5):
                scribe.tell.note([host.id, sent[host.id]])
                sent[host.id] += 1
            await scribe.note([host.id, sent[host.id]])
            sent[host.id] += 1

    callers = [asyncio.ensure_future(call(at)) for at in range(3)]
    for turn in range(12):
        to = "bca"[turn % 3]
        place = await harness.hosts[turn % 3].agents.move(name, to)
        assert place.host == to
    moving = False
    await asyncio.gather(*callers)
    lines = await a.agents.get(name).read()
    for host, count in sent.items():
        of_host = [number for who, number in lines if who == host]
        assert of_host == list(range(count)), f"{host}: lost, doubled or out of order"
    assert not [one for host in harness.hosts for one in host.agents.dead_letters(name)]


@pytest.mark.parametrize("strategy", ["checkpoint_restore", "state_transfer", "cold_start"])
async def test_the_strategy_decides_which_state_moves_with_an_agent(
    harness: AgentCluster, strategy: str
) -> None:
    a, b, _ = harness.hosts
    shop_name, scribe_name = harness.name(), harness.name()
    shop = await a.agents.start(Shop, shop_name, hints={"host": "a"})
    scribe = await a.agents.start(Scribe, scribe_name, hints={"host": "a"})
    await shop.sell(4)
    for _ in range(20):
        await shop.look()
    await scribe.note("in memory")
    for name in (shop_name, scribe_name):
        before = (await a.agents.whereis(name)).epoch
        place = await b.agents.move(name, "b", strategy)
        assert place.host == "b" and place.epoch > before
    report = await shop.report()
    assert (report["sold"], report["looks"], report["host"]) == (4, 20, "b")
    assert await scribe.read() == ([] if strategy == "cold_start" else ["in memory"])


async def test_an_impossible_move_fails_and_the_agent_stays(harness: AgentCluster) -> None:
    a, _, _ = harness.hosts
    name = harness.name()
    scribe = await a.agents.start(Scribe, name, hints={"host": "a"})
    with pytest.raises(NotFound, match="no host 'nowhere'"):
        await a.agents.move(name, "nowhere")
    with pytest.raises(UsageError, match="strategy"):
        await a.agents.move(name, "b", "teleport")
    with pytest.raises(AgentNotFound):
        await a.agents.move(harness.name("nobody"), "b")
    assert await scribe.note("still here") == 1


async def test_draining_a_host_fails_no_call(harness: AgentCluster) -> None:
    a, *_ = harness.hosts
    names = [harness.name("drained") for _ in range(60)]
    await asyncio.gather(*(a.agents.start(Scribe, name, hints={"host": "c"}) for name in names))
    counts = dict.fromkeys(names, 0)
    draining = True

    async def call(name: str, host_at: int) -> None:
        scribe = harness.hosts[host_at % 2].agents.get(name)
        while draining:
            counts[name] += 1
            assert await scribe.note(counts[name]) == counts[name]

    callers = [asyncio.ensure_future(call(name, at)) for at, name in enumerate(names[:30])]
    moved = await a.agents.drain("c", timeout=20)
    assert moved >= len(names)
    draining = False
    await asyncio.gather(*callers)
    assert all(a.agents.look(name).host != "c" for name in names)  # type: ignore[union-attr]
    await a.agents.undrain("c")
    assert await a.agents.stop_matching("*drained*") == len(names)


@pytest.mark.runner(run=run_scenario)
async def test_moves_and_labels_wait_for_a_host_that_has_just_started(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It has not told the group yet what it runs, or that it runs anything."""
    for module in (peer_requests, source):
        monkeypatch.setattr(module, "COMING_S", SCENARIO_S)

    async with VirtualCluster.local(3, **FAST) as cluster:
        a, b, c = cluster.hosts.values()
        for host in (a, b):
            host.agents.register(Scribe)
        await a.agents.ready(10)
        await a.agents.set_labels({"disk": "fast"}, "b")
        await a.agents.start(Scribe, "early", hints={"host": "a"})
        to_c = asyncio.create_task(b.agents.move("early", "c"))
        await asyncio.sleep(0)
        assert not to_c.done()
        c.agents.register(Shop)
        await until(lambda: "people.Shop" in b.agents.classes())
        c.agents.register(Scribe)
        assert (await to_c).host == "c"
        with pytest.raises(NotFound, match="no host 'd' runs agents"):
            await a.agents.move("early", "d")
