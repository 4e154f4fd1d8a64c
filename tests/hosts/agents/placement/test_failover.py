"""Agents whose host is gone get another one. Without capacity, a start waits or is refused."""

from __future__ import annotations

import pytest

from quorate.core.errors import ClusterAtCapacity
from quorate.core.machine import commands
from quorate.hosts.agents.placement.failover import BACKOFF_MAX_S, JOIN_GRACE_S
from tests.hosts.agents.placement.fake_cluster import PlacementCluster, run_on_fakes
from tests.hosts.agents.placement.scenes import names

pytestmark = pytest.mark.runner(run=run_on_fakes)


async def test_a_thousand_agents_of_a_dead_host_are_shared_by_the_others(
    world: PlacementCluster, /
) -> None:
    await world.join()
    await world.begin(names(3000))
    before = world.numbers()
    lost = before["c"]
    assert lost > 600
    await world.end("c")
    began = world.mini.loop.time()
    while world.numbers().get("", 0) or "c" in world.numbers():
        await world.mini.pass_time(0.002)
    assert world.mini.loop.time() - began < 0.1, "it took many rounds"
    await world.settle()
    after = world.numbers()
    assert sum(after.values()) == 3000
    assert abs(after["a"] - after["b"]) < 0.25 * 3000
    stats = world.leader.placement.statistics()["placer"]
    assert stats["placed_total"] == lost and stats["refused_total"] == 0


async def test_failover_leaves_the_agents_of_live_hosts_alone(world: PlacementCluster, /) -> None:
    await world.join()
    await world.begin(names(300))
    before = {record.name: record for record in world.agents() if record.host != "b"}
    await world.end("b")
    await world.settle()
    after = {record.name: record for record in world.agents() if record.name in before}
    assert after == before
    assert "b" not in world.numbers()


async def test_a_new_leader_finds_what_the_old_one_left(world: PlacementCluster, /) -> None:
    await world.join()
    await world.begin(names(300))
    await world.end("a")  # which leads
    await world.settle()
    assert world.mini.leader != "a"
    assert "a" not in world.numbers() and sum(world.numbers().values()) == 300


async def test_only_the_leader_places(world: PlacementCluster, /) -> None:
    await world.join()
    await world.begin(names(100))
    await world.end("c")
    await world.settle()
    placed = {
        name: site.placement.statistics()["placer"]["placed_total"]
        for name, site in world.sites.items()
    }
    assert placed["a"] > 0 and placed["b"] == placed["c"] == 0


@pytest.mark.runner("abcd", run=run_on_fakes)
async def test_needs_hold_in_the_second_place_too(world: PlacementCluster, /) -> None:
    await world.join("a", "b", labels={"gpu": "a100"})
    await world.join("c", "d")
    await world.begin(names(40), needs={"gpu": "a100"})
    assert set(world.numbers()) == {"a", "b"}
    await world.end("b")
    await world.settle()
    assert world.numbers() == {"a": 40}


@pytest.mark.runner("abcd", run=run_on_fakes)
async def test_an_agent_that_fits_no_host_waits_for_the_next_host(
    world: PlacementCluster, /
) -> None:
    await world.join("a", "b")
    await world.join("c", labels={"gpu": "a100"})
    await world.begin(names(5), needs={"gpu": "a100"})
    await world.end("c")
    await world.pass_time(30)
    assert world.numbers() == {"": 5}
    assert not world.leader.placement.replacer.idle
    assert await passes_within(world, 60) <= 60 / BACKOFF_MAX_S * 1.5, "it spins"
    await world.join("d", labels={"gpu": "a100"})
    assert world.numbers() == {"d": 5}
    await world.pass_time(1)
    assert world.leader.placement.replacer.idle


async def passes_within(world: PlacementCluster, seconds: float) -> int:
    """How often the leader scans for agents without a host."""
    replacer = world.leader.placement.replacer
    before = replacer.statistics()["passes_total"]
    await world.pass_time(seconds)
    return replacer.statistics()["passes_total"] - before


async def test_nothing_is_done_while_all_is_well(world: PlacementCluster, /) -> None:
    await world.join()
    await world.begin(names(50))
    await world.pass_time(2)
    entries = len(world.mini.log)
    assert await passes_within(world, 120) == 0
    assert len(world.mini.log) == entries


# --- starts that wait -----------------------------------------------------------------------------


async def test_a_start_without_room_says_what_is_missing_unless_it_may_wait(
    world: PlacementCluster, /
) -> None:
    await world.join(capacity={"slots": 1})
    await world.begin(names(3))
    with pytest.raises(ClusterAtCapacity, match="a has 0 of 1 slots left"):
        await world.begin(["late"])
    await world.begin(["waits"], within=60)
    assert world.numbers() == {"a": 1, "b": 1, "c": 1, "": 1}


async def test_a_waiting_start_gets_the_room_that_another_one_leaves(
    world: PlacementCluster, /
) -> None:
    await world.join(capacity={"slots": 1})
    await world.begin(names(3))
    await world.begin(["waits"], within=60)
    await world.pass_time(20)
    await world.leader.bindings.stop("agent:1", timeout=5)
    await world.pass_time(0.5)
    assert world.numbers() == {"a": 1, "b": 1, "c": 1}
    record = world.record("waits")
    assert record is not None and record.status == "starting"


async def test_the_longest_waiting_agent_is_placed_first(world: PlacementCluster, /) -> None:
    await world.join(capacity={"slots": 1})
    await world.begin(names(3))
    for name in ("zoe", "yan", "xavier"):
        await world.begin([name], within=60)
    for name in names(2):
        await world.leader.bindings.stop(name, timeout=5)
    await world.pass_time(2)
    placed = [record.name for record in world.agents() if record.lease]
    assert placed == ["agent:2", "yan", "zoe"]


async def test_past_its_deadline_a_waiting_start_is_stopped_and_the_reason_says_why(
    world: PlacementCluster, /
) -> None:
    await world.join(capacity={"slots": 1})
    await world.begin(names(3))
    ended: list[str] = []
    remember = world.leader.placement.on_applied

    def on_applied(changes: list[tuple[str, object, str]]) -> None:
        ended.extend(why for _, record, why in changes if record is None)
        remember(changes)  # type: ignore[arg-type]

    world.leader.placement.on_applied = on_applied  # type: ignore[method-assign,assignment]
    await world.begin(["waits"], within=7)
    await world.begin(["waits longer"], within=9)
    await world.pass_time(6.5)
    assert world.record("waits") is not None
    await world.pass_time(0.8)
    assert world.record("waits") is None and world.record("waits longer") is not None
    assert ended == [
        "stopped no capacity: a has 0 of 1 slots left, b has 0 of 1 slots left, "
        "c has 0 of 1 slots left"
    ]
    await world.pass_time(2)
    assert world.record("waits longer") is None


async def test_an_agent_that_once_had_a_place_is_never_stopped_for_want_of_one(
    world: PlacementCluster, /
) -> None:
    await world.join("a")
    await world.begin(["old"], within=5)
    await world.pass_time(10)
    await world.join("b", "c", classes={})
    await world.sites["a"].tell(classes={})
    lease = world.sites["a"].lease
    await world.leader.group.propose(commands.lease_revoke(lease), 16, 5)
    await world.pass_time(60)
    assert world.numbers() == {"": 1}


# --- startup and faults ---------------------------------------------------------------------------


async def test_when_all_hosts_start_again_the_first_does_not_get_everything(
    world: PlacementCluster, /
) -> None:
    await world.join()
    await world.begin(names(300))
    for site in world.sites.values():
        command = commands.lease_revoke(site.lease)
        await world.leader.group.propose(command, 16, 5)
        for other in world.sites:
            site.placement.on_peer(other, up=True)
    await world.join("b")
    await world.pass_time(0.3)
    assert world.numbers() == {"": 300}, "the others have just come: they get time to join"
    await world.join("a", "c")
    assert max(world.numbers().values()) <= 1.25 * 100 + 1


async def test_a_member_that_never_runs_agents_is_not_waited_for_long(
    world: PlacementCluster, /
) -> None:
    await world.join("a", "b")
    await world.pass_time(JOIN_GRACE_S)
    await world.begin(names(30))
    await world.end("b")
    await world.settle()
    assert world.numbers() == {"a": 30}


async def test_without_a_majority_it_backs_off_and_then_goes_on(world: PlacementCluster, /) -> None:
    await world.join()
    await world.begin(names(900))
    await world.end("c")
    world.mini.leader = None  # nothing is agreed on any more, and nobody knows it yet
    await world.pass_time(60)
    assert world.sites["a"].placement.statistics()["placer"]["passes_total"] < 40
    world.mini.leader = "a"
    await world.pass_time(8)
    assert set(world.numbers()) == {"a", "b"}


@pytest.mark.runner("abcd", run=run_on_fakes)
async def test_a_host_that_goes_while_agents_are_on_their_way_to_it(
    world: PlacementCluster, /
) -> None:
    await world.join()
    await world.begin(names(300))
    await world.end("c")
    await world.end("b")
    await world.pass_time(1)
    assert set(world.numbers()) == {"a", "d"} and sum(world.numbers().values()) == 300


async def test_a_leader_that_is_late_harms_nobody(world: PlacementCluster, /) -> None:
    """A deposed leader acts on stale state. The group refuses its outdated decisions."""

    await world.join()
    await world.begin(names(300))
    await world.end("c")
    world.sites["b"].group.leader = "b"  # b believes it too
    world.sites["b"].placement.on_leader()
    await world.pass_time(1)
    assert set(world.numbers()) == {"a", "b"} and sum(world.numbers().values()) == 300
    assert [record.name for record in world.agents() if record.epoch == record.life]


async def test_failed_agents_are_left_alone(world: PlacementCluster, /) -> None:
    await world.join()
    await world.begin(names(30))
    for record in world.agents():
        if record.host == "c":
            await world.leader.bindings.update(record.name, status="failed", timeout=5)
    before = world.numbers()["c"]
    await world.end("c")
    await world.pass_time(5)
    assert world.numbers()[""] == before and world.leader.placement.replacer.idle
