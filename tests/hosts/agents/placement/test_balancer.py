"""The leader moves agents when hosts join or are overloaded, slowly and only in a stable
cluster.
"""

from typing import Any

import pytest

from quorate.hosts.agents.placement.balancer import CALM_S, COOLING_S, EVERY_S, LEFT_ALONE_S
from tests.hosts.agents.placement.fake_cluster import IDLE, PlacementCluster, run_on_fakes
from tests.hosts.agents.placement.scenes import names

pytestmark = pytest.mark.runner(run=run_on_fakes)

HOT = IDLE._replace(cpu_process=1.0)


def moved(harness: PlacementCluster) -> list[tuple[str, str]]:
    return [move for site in harness.sites.values() for move in site.moved]


@pytest.mark.runner("abcd", run=run_on_fakes)
async def test_a_host_that_joins_gets_its_share_and_nobody_moves_twice(
    harness: PlacementCluster, /
) -> None:
    await harness.join("a", "b", "c")
    await harness.begin(names(200))
    await harness.pass_time(CALM_S + 4)
    assert moved(harness) == []
    await harness.join("d")
    await harness.pass_time(CALM_S - 2)
    assert moved(harness) == [], "it is not calm yet"
    await harness.pass_time(30)
    assert 40 <= harness.numbers()["d"] <= 50
    moves = moved(harness)
    assert {to for _, to in moves} == {"d"} and len(dict(moves)) == len(moves) <= 50


async def test_the_balancer_pauses_while_an_agent_is_unplaced(harness: PlacementCluster, /) -> None:
    await harness.join("a", "b")
    await harness.begin(names(60))
    await harness.begin(["stuck"], needs={"gpu": "a100"}, within=50)
    await harness.join("c")
    await harness.pass_time(40)
    assert moved(harness) == []
    await harness.pass_time(40)
    assert len(moved(harness)) > 10


async def test_the_balancer_pauses_while_hosts_come_and_go(harness: PlacementCluster, /) -> None:
    await harness.join("a", "b")
    await harness.begin(names(60))
    for _ in range(8):
        await harness.join("c")
        await harness.pass_time(CALM_S - 3)
    assert moved(harness) == []


async def test_only_the_leader_balances_and_a_new_leader_waits_first(
    harness: PlacementCluster, /
) -> None:
    await harness.join("a", "b")
    await harness.begin(names(60))
    await harness.join("c")
    await harness.pass_time(CALM_S - 2)
    harness.lead("b")
    await harness.pass_time(CALM_S - 2)
    assert moved(harness) == []
    await harness.pass_time(10)
    looks = {
        name: site.placement.statistics()["balancer"]["looks_total"]
        for name, site in harness.sites.items()
    }
    assert looks["b"] > 0 and looks["a"] == looks["c"] == 0
    assert harness.numbers()["c"] >= 16


async def test_a_host_that_stays_hot_gives_some_and_gets_nothing_for_a_while(
    harness: PlacementCluster, /
) -> None:
    await harness.join()
    await harness.begin(names(120))
    harness.sites["b"].reading = HOT
    await harness.pass_time(CALM_S + 20)
    given = moved(harness)
    assert given and {site for site, one in harness.sites.items() if one.moved} == {"b"}
    harness.sites["b"].reading = IDLE
    await harness.pass_time(COOLING_S - 20)
    assert [to for _, to in moved(harness) if to == "b"] == []


async def test_a_host_that_is_hot_for_a_moment_keeps_its_agents(
    harness: PlacementCluster, /
) -> None:
    await harness.join()
    await harness.begin(names(120))
    await harness.pass_time(CALM_S + 4)
    for _ in range(5):
        harness.sites["b"].reading = HOT
        await harness.pass_time(4)
        harness.sites["b"].reading = IDLE
        await harness.pass_time(8)
    assert moved(harness) == []


@pytest.mark.runner("ab", run=run_on_fakes)
async def test_an_agent_that_could_not_move_is_skipped_for_a_while(
    harness: PlacementCluster, /
) -> None:
    await harness.join("a", "b")
    await harness.begin(names(4))
    harness.refuses.update(names(4))
    asked: list[str] = []
    move = harness.move

    async def count(name: str, to: str) -> None:
        asked.append(name)
        await move(name, to)

    for site in harness.sites.values():
        balancer: Any = site.placement.balancer
        balancer.move = count
    await harness.sites["a"].tell(draining=True)
    await harness.pass_time(CALM_S + LEFT_ALONE_S - 2)
    placed_on_a = harness.numbers()["a"]
    assert sorted(asked) == sorted(set(asked)) and len(asked) == placed_on_a
    harness.refuses.clear()
    await harness.pass_time(LEFT_ALONE_S)
    assert harness.numbers() == {"b": 4}


@pytest.mark.runner("ab", run=run_on_fakes)
async def test_more_agents_than_are_looked_at_in_one_step(harness: PlacementCluster, /) -> None:
    """Those in front cannot move; those behind them can."""

    await harness.join("a", "b")
    await harness.begin(names(400, "a-pinned"), needs={"host": "a"})
    await harness.begin(names(30, "z-free"), hints={"host": "a"})
    await harness.sites["a"].tell(capacity={"slots": 425})
    await harness.pass_time(CALM_S + 20 * EVERY_S)
    assert harness.numbers() == {"a": 425, "b": 5}
