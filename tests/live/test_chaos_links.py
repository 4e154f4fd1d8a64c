"""Real hosts behind a real Toxiproxy: a link that is cut is cut, in that direction, and heals."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

import pytest

from quorate.chaos.faults.partitions import Pair
from quorate.chaos.live.cluster.cluster import LabCluster
from quorate.chaos.live.cluster.links import Condition
from quorate.chaos.live.faults.network import numbers
from quorate.chaos.live.nemesis.effect_check import reasons_against
from quorate.chaos.live.nemesis.nemesis import Nemesis
from quorate.chaos.live.nemesis.schedule import FaultTiming, plan_of
from quorate.chaos.live.runner.options import RunOptions
from quorate.chaos.process.errors import LabError
from quorate.chaos.selftest.controls.live import run as control
from tests.chaos_server import toxiproxy_binary

pytestmark = pytest.mark.processes

__all__ = ["toxiproxy_binary"]

HOLE = Condition("black_hole")
SHORT = FaultTiming((2.0, 2.5), (1.0, 1.0))
SETTINGS = {"secret": "a-shared-secret-for-tests", "heartbeat_s": 0.05}
SETTINGS |= {"election_min_s": 0.3, "election_max_s": 0.6}
PING_S = 1.3
"""A working link carries traffic at least once a second."""


def run_with_cluster(
    scenario: Callable[[LabCluster], Awaitable[None]], folder: Path, **more: Any
) -> None:
    async def run() -> None:
        cluster = LabCluster(
            folder,
            on_event=lambda host, event: None,
            settings=SETTINGS,
            worker={"workload": "register", "seed": 1},
            **{"hosts": "abc", **more},
        )
        async with asyncio.timeout(300), cluster:
            await cluster.ready(300)
            await scenario(cluster)

    asyncio.run(run())


async def bytes_carried(cluster: LabCluster) -> Mapping[Pair, int]:
    carried = dict.fromkeys(cluster.links.pairs, 0)
    for host, counters in (await cluster.counters()).items():
        carried |= {(peer, host): count for peer, count in counters["heard"].items()}
    return carried


async def carried_while(cluster: LabCluster, seconds: float) -> Mapping[Pair, int]:
    """Bytes that arrived on each link meanwhile."""
    before = await bytes_carried(cluster)
    await asyncio.sleep(seconds)
    after = await bytes_carried(cluster)
    return {pair: after[pair] - before[pair] for pair in before}


async def another_leads(cluster: LabCluster, than: str) -> str:
    while True:
        leader = await cluster.leader(300)
        if leader != than:
            return leader
        await asyncio.sleep(0.05)


@pytest.mark.runner(run=run_with_cluster, forward=["tmp_path"])
async def test_cut_links_are_cut_and_no_others(
    cluster: LabCluster, /, tmp_path: Path, toxiproxy_binary: Path
) -> None:
    assert all((await carried_while(cluster, PING_S)).values())
    old = await cluster.leader()
    around = [pair for pair in cluster.links.pairs if old in pair]
    await cluster.links.apply(dict.fromkeys(around, HOLE))
    await another_leads(cluster, old)
    arrived = await carried_while(cluster, PING_S)
    assert {pair for pair, count in arrived.items() if count == 0} == set(around)
    await cluster.heal()
    await cluster.ready(300)
    assert all((await carried_while(cluster, PING_S)).values())

    [silent, deaf] = [host for host in cluster.hosts if host != await cluster.leader()]
    await cluster.links.apply({(silent, deaf): HOLE})
    await asyncio.sleep(0.2)
    arrived = await carried_while(cluster, PING_S)
    assert [pair for pair, count in arrived.items() if count == 0] == [(silent, deaf)]
    await cluster.heal()
    await cluster.ready(300)


@pytest.mark.runner(run=run_with_cluster, forward=["tmp_path"])
async def test_a_delay_shows_before_any_ping_returns(
    cluster: LabCluster, /, tmp_path: Path, toxiproxy_binary: Path
) -> None:
    async def wait_for_rtt(predicate):
        async with asyncio.timeout(30):
            while True:
                counters = numbers(await cluster.counters(), ("a", "b"))
                if counters and predicate(counters["rtt_ms"]):
                    return
                await asyncio.sleep(0.05)

    await wait_for_rtt(lambda rtt_ms: 0 < rtt_ms < 500)
    await cluster.links.apply({("a", "b"): Condition("stalled")})
    await wait_for_rtt(lambda rtt_ms: rtt_ms > 500)
    await cluster.heal()
    await wait_for_rtt(lambda rtt_ms: rtt_ms < 500)


@pytest.mark.runner(run=run_with_cluster, forward=["tmp_path"], hosts="abcd")
async def test_a_learner_a_new_life_and_a_link_of_one_that_stands_still(
    cluster: LabCluster, /, tmp_path: Path, toxiproxy_binary: Path
) -> None:
    with suppress(LabError):  # a host that has left may be gone before it answers
        await cluster.order("d", "fault", 60, which="leave")
    await cluster.wipe("d")
    await cluster.start_host("d")
    leader, address = await cluster.leader(), cluster.addresses["d"]
    await cluster.order(
        leader, "fault", 60, which="add", member="d", address=address, role="learner"
    )
    await cluster.ready(300)
    members = (await cluster.counters())[leader]["members"]
    assert members == [["a", "voter"], ["b", "voter"], ["c", "voter"], ["d", "learner"]]
    cluster.pause("d")
    pairs = [pair for pair in cluster.links.pairs if "d" in pair]
    for kind in ("slow", "black_hole", "stalled", "refused"):
        await cluster.links.apply({pair: Condition(kind) for pair in pairs})
    await cluster.heal()
    await cluster.kill(leader)
    await another_leads(cluster, leader)
    await cluster.start_host(leader)
    await cluster.ready(300)
    assert cluster.lives(leader) == 2


@pytest.mark.parametrize("name", ["membership", "fsync-fails+slow", "clock-jump,disk-full"])
@pytest.mark.runner(run=run_with_cluster, forward=["tmp_path"])
async def test_faults_from_inside_show_and_heal(
    cluster: LabCluster, /, name: str, tmp_path: Path, toxiproxy_binary: Path
) -> None:
    events: list[dict[str, Any]] = []
    for host in cluster.hosts:
        await cluster.order(host, "load", rate=20, clients=2)
    await asyncio.sleep(0.5)
    plan = plan_of(name)
    await Nemesis(cluster, plan, Random(2), events.append, timing=SHORT).run(6.0)
    assert reasons_against(plan, events) == []
    await cluster.ready(300)
    counters = await cluster.counters()
    assert set(counters) == set(cluster.hosts)
    assert all(seen["ahead_s"] == 0.0 for seen in counters.values())
    leader = await cluster.leader()
    assert counters[leader]["members"] == [[host, "voter"] for host in cluster.hosts]


def test_the_control_runs_on_plain_pysyncobj(tmp_path: Path, toxiproxy_binary: Path) -> None:
    options = RunOptions(
        workload=control.WORKLOAD,
        nemesis="none",
        seconds=1,
        calm_s=1,
        folder=tmp_path,
        report=False,
    )
    result = asyncio.run(control.run(options, {"reads_here": True}))
    assert result.operations > 0, result.notes
