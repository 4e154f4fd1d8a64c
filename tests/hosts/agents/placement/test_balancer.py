"""The leader moves agents when hosts join or are overloaded, slowly and only in a stable
cluster.
"""

from __future__ import annotations

from typing import Any

import pytest

from quorate.hosts.agents.placement.balancer import CALM_S, COOLING_S, EVERY_S, LEFT_ALONE_S
from tests.hosts.agents.placement.fake_cluster import IDLE, PlacementCluster, run_on_fakes
from tests.hosts.agents.placement.scenes import names

pytestmark = pytest.mark.runner(run=run_on_fakes)

HOT = IDLE._replace(cpu_process=1.0)


def moved(world: PlacementCluster) -> list[tuple[str, str]]:
    return [move for site in world.sites.values() for move in site.moved]


@pytest.mark.runner("abcd", run=run_on_fakes)
async def test_a_host_that_joins_gets_its_share_and_nobody_moves_twice(
    world: PlacementCluster, /
) -> None:
    await world.join("a", "b", "c")
    await world.begin(names(200))
    await world.pass_time(CALM_S + 4)
    assert moved(world) == []
    await world.join("d")
    await world.pass_time(CALM_S - 2)
    assert moved(world) == [], "it is not calm yet"
    await world.pass_time(30)
    assert 40 <= world.numbers()["d"] <= 50
    moves = moved(world)
    assert {to for _, to in moves} == {"d"} and len(dict(moves)) == len(moves) <= 50


async def test_the_balancer_pauses_while_an_agent_is_unplaced(world: PlacementCluster, /) -> None:
    await world.join("a", "b")
    await world.begin(names(60))
    await world.begin(["stuck"], needs={"gpu": "a100"}, within=50)
    await world.join("c")
    await world.pass_time(40)
    assert moved(world) == []
    await world.pass_time(40)
    assert len(moved(world)) > 10


async def test_the_balancer_pauses_while_hosts_come_and_go(world: PlacementCluster, /) -> None:
    await world.join("a", "b")
    await world.begin(names(60))
    for _ in range(8):
        await world.join("c")
        await world.pass_time(CALM_S - 3)
    assert moved(world) == []


async def test_only_the_leader_balances_and_a_new_leader_waits_first(
    world: PlacementCluster, /
) -> None:
    await world.join("a", "b")
    await world.begin(names(60))
    await world.join("c")
    await world.pass_time(CALM_S - 2)
    world.lead("b")
    await world.pass_time(CALM_S - 2)
    assert moved(world) == []
    await world.pass_time(10)
    looks = {
        name: site.placement.statistics()["balancer"]["looks_total"]
        for name, site in world.sites.items()
    }
    assert looks["b"] > 0 and looks["a"] == looks["c"] == 0
    assert world.numbers()["c"] >= 16


async def test_a_host_that_stays_hot_gives_some_and_gets_nothing_for_a_while(
    world: PlacementCluster, /
) -> None:
    await world.join()
    await world.begin(names(120))
    world.sites["b"].reading = HOT
    await world.pass_time(CALM_S + 20)
    given = moved(world)
    assert given and {site for site, one in world.sites.items() if one.moved} == {"b"}
    world.sites["b"].reading = IDLE
    await world.pass_time(COOLING_S - 20)
    assert [to for _, to in moved(world) if to == "b"] == []


async def test_a_host_that_is_hot_for_a_moment_keeps_its_agents(world: PlacementCluster, /) -> None:
    await world.join()
    await world.begin(names(120))
    await world.pass_time(CALM_S + 4)
    for _ in range(5):
        world.sites["b"].reading = HOT
        await world.pass_time(4)
        world.sites["b"].reading = IDLE
        await world.pass_time(8)
    assert moved(world) == []


@pytest.mark.runner("ab", run=run_on_fakes)
async def test_an_agent_that_could_not_move_is_skipped_for_a_while(
    world: PlacementCluster, /
) -> None:
    await world.join("a", "b")
    await world.begin(names(4))
    world.refuses.update(names(4))
    asked: list[str] = []
    move = world.move

    async def count(name: str, to: str) -> None:
        asked.append(name)
        await move(name, to)

    for site in world.sites.values():
        balancer: Any = site.placement.balancer
        balancer._move = count
    await world.sites["a"].tell(draining=True)
    await world.pass_time(CALM_S + LEFT_ALONE_S - 2)
    placed_on_a = world.numbers()["a"]
    assert sorted(asked) == sorted(set(asked)) and len(asked) == placed_on_a
    world.refuses.clear()
    await world.pass_time(LEFT_ALONE_S)
    assert world.numbers() == {"b": 4}


@pytest.mark.runner("ab", run=run_on_fakes)
async def test_more_agents_than_are_looked_at_in_one_step(world: PlacementCluster, /) -> None:
    """Those in front cannot move; those behind them can."""

    await world.join("a", "b")
    await world.begin(names(400, "a-pinned"), needs={"host": "a"})
    await world.begin(names(30, "z-free"), hints={"host": "a"})
    await world.sites["a"].tell(capacity={"slots": 425})
    await world.pass_time(CALM_S + 20 * EVERY_S)
    assert world.numbers() == {"a": 425, "b": 5}
