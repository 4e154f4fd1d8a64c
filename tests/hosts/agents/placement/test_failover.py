"""Agents whose host is gone get another one. Without capacity, a start waits or is refused."""

import pytest

from quorate.core.errors import ClusterAtCapacity
from quorate.core.group.time_keeper import IDLE_TICK_MS
from quorate.core.machine import commands
from quorate.hosts.agents.placement.failover import BACKOFF_MAX_S, JOIN_GRACE_S
from tests.hosts.agents.placement.fake_cluster import PlacementCluster, run_on_fakes
from tests.hosts.agents.placement.scenes import names

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=run_on_fakes)]


async def test_a_thousand_agents_of_a_dead_host_are_shared_by_the_others(
    harness: PlacementCluster, /
) -> None:
    await harness.join()
    await harness.begin(names(3000))
    before = harness.numbers()
    lost = before["c"]
    assert lost > 600
    await harness.end("c")
    began = harness.mini.loop.time()
    while harness.numbers().get("", 0) or "c" in harness.numbers():
        await harness.mini.pass_time(0.002)
    assert harness.mini.loop.time() - began < 0.1, "it took many rounds"
    await harness.settle()
    after = harness.numbers()
    assert sum(after.values()) == 3000
    assert abs(after["a"] - after["b"]) < 0.25 * 3000
    stats = harness.leader.placement.statistics()["placer"]
    assert stats["placed_total"] == lost and stats["refused_total"] == 0


async def test_failover_leaves_the_agents_of_live_hosts_alone(harness: PlacementCluster, /) -> None:
    await harness.join()
    await harness.begin(names(300))
    before = {record.name: record for record in harness.agents() if record.host != "b"}
    await harness.end("b")
    await harness.settle()
    after = {record.name: record for record in harness.agents() if record.name in before}
    assert after == before
    assert "b" not in harness.numbers()


async def test_a_new_leader_finds_what_the_old_one_left(harness: PlacementCluster, /) -> None:
    await harness.join()
    await harness.begin(names(300))
    await harness.end("a")  # which leads
    await harness.settle()
    assert harness.mini.leader != "a"
    assert "a" not in harness.numbers() and sum(harness.numbers().values()) == 300


async def test_only_the_leader_places(harness: PlacementCluster, /) -> None:
    await harness.join()
    await harness.begin(names(100))
    await harness.end("c")
    await harness.settle()
    placed = {
        name: site.placement.statistics()["placer"]["placed_total"]
        for name, site in harness.sites.items()
    }
    assert placed["a"] > 0 and placed["b"] == placed["c"] == 0


@pytest.mark.runner("abcd", run=run_on_fakes)
async def test_needs_hold_in_the_second_place_too(harness: PlacementCluster, /) -> None:
    await harness.join("a", "b", labels={"gpu": "a100"})
    await harness.join("c", "d")
    await harness.begin(names(40), needs={"gpu": "a100"})
    assert set(harness.numbers()) == {"a", "b"}
    await harness.end("b")
    await harness.settle()
    assert harness.numbers() == {"a": 40}


@pytest.mark.runner("abcd", run=run_on_fakes)
async def test_an_agent_that_fits_no_host_waits_for_the_next_host(
    harness: PlacementCluster, /
) -> None:
    await harness.join("a", "b")
    await harness.join("c", labels={"gpu": "a100"})
    await harness.begin(names(5), needs={"gpu": "a100"})
    await harness.end("c")
    await harness.pass_time(30)
    assert harness.numbers() == {"": 5}
    assert not harness.leader.placement.failover.idle
    assert await passes_within(harness, 60) <= 60 / BACKOFF_MAX_S * 1.5, "it spins"
    await harness.join("d", labels={"gpu": "a100"})
    assert harness.numbers() == {"d": 5}
    await harness.pass_time(1)
    assert harness.leader.placement.failover.idle


async def passes_within(harness: PlacementCluster, seconds: float) -> int:
    """How often the leader scans for agents without a host."""
    replacer = harness.leader.placement.failover
    before = replacer.statistics()["passes_total"]
    await harness.pass_time(seconds)
    return replacer.statistics()["passes_total"] - before


async def test_nothing_is_done_while_all_is_well(harness: PlacementCluster, /) -> None:
    await harness.join()
    await harness.begin(names(50))
    await harness.pass_time(2)
    entries = len(harness.mini.log)
    assert await passes_within(harness, 120) == 0
    assert len(harness.mini.log) == entries + 120_000 // IDLE_TICK_MS, "only the time is recorded"


# --- starts that wait -----------------------------------------------------------------------------


async def test_a_start_without_room_says_what_is_missing_unless_it_may_wait(
    harness: PlacementCluster, /
) -> None:
    await harness.join(capacity={"slots": 1})
    await harness.begin(names(3))
    with pytest.raises(ClusterAtCapacity, match="a has 0 of 1 slots left"):
        await harness.begin(["late"])
    await harness.begin(["waits"], within=60)
    assert harness.numbers() == {"a": 1, "b": 1, "c": 1, "": 1}


async def test_a_waiting_start_gets_the_room_that_another_one_leaves(
    harness: PlacementCluster, /
) -> None:
    await harness.join(capacity={"slots": 1})
    await harness.begin(names(3))
    await harness.begin(["waits"], within=60)
    await harness.pass_time(20)
    await harness.leader.bindings.stop("agent:1", timeout=5)
    await harness.pass_time(0.5)
    assert harness.numbers() == {"a": 1, "b": 1, "c": 1}
    record = harness.record("waits")
    assert record is not None and record.status == "starting"


async def test_the_longest_waiting_agent_is_placed_first(harness: PlacementCluster, /) -> None:
    await harness.join(capacity={"slots": 1})
    await harness.begin(names(3))
    for name in ("zoe", "yan", "xavier"):
        await harness.begin([name], within=60)
    for name in names(2):
        await harness.leader.bindings.stop(name, timeout=5)
    await harness.pass_time(2)
    placed = [record.name for record in harness.agents() if record.lease]
    assert placed == ["agent:2", "yan", "zoe"]


async def test_past_its_deadline_a_waiting_start_is_stopped_and_the_reason_says_why(
    harness: PlacementCluster, /
) -> None:
    await harness.join(capacity={"slots": 1})
    await harness.begin(names(3))
    ended: list[str] = []
    remember = harness.leader.placement.on_applied

    def on_applied(changes: list[tuple[str, object, str]]) -> None:
        ended.extend(why for _, record, why in changes if record is None)
        remember(changes)  # type: ignore[arg-type]

    harness.leader.placement.on_applied = on_applied  # type: ignore[method-assign,assignment]
    await harness.begin(["waits"], within=7)
    await harness.begin(["waits longer"], within=9)
    await harness.pass_time(6.5)
    assert harness.record("waits") is not None
    await harness.pass_time(0.8)
    assert harness.record("waits") is None and harness.record("waits longer") is not None
    assert ended == [
        "stopped no capacity: a has 0 of 1 slots left, b has 0 of 1 slots left, "
        "c has 0 of 1 slots left"
    ]
    await harness.pass_time(2)
    assert harness.record("waits longer") is None


async def test_an_agent_that_once_had_a_place_is_never_stopped_for_want_of_one(
    harness: PlacementCluster, /
) -> None:
    await harness.join("a")
    await harness.begin(["old"], within=5)
    await harness.pass_time(10)
    await harness.join("b", "c", classes={})
    await harness.sites["a"].tell(classes={})
    lease = harness.sites["a"].lease
    await harness.leader.group.propose(commands.lease_revoke(lease), 16, 5)
    await harness.pass_time(60)
    assert harness.numbers() == {"": 1}


# --- startup and faults ---------------------------------------------------------------------------


async def test_when_all_hosts_start_again_the_first_does_not_get_everything(
    harness: PlacementCluster, /
) -> None:
    await harness.join()
    await harness.begin(names(300))
    for site in harness.sites.values():
        command = commands.lease_revoke(site.lease)
        await harness.leader.group.propose(command, 16, 5)
        for other in harness.sites:
            site.placement.on_peer(other, up=True)
    await harness.join("b")
    await harness.pass_time(0.3)
    assert harness.numbers() == {"": 300}, "the others have just come: they get time to join"
    await harness.join("a", "c")
    assert max(harness.numbers().values()) <= 1.25 * 100 + 1


async def test_a_member_that_never_runs_agents_is_not_waited_for_long(
    harness: PlacementCluster, /
) -> None:
    await harness.join("a", "b")
    await harness.pass_time(JOIN_GRACE_S)
    await harness.begin(names(30))
    await harness.end("b")
    await harness.settle()
    assert harness.numbers() == {"a": 30}


async def test_without_a_majority_it_backs_off_and_then_goes_on(
    harness: PlacementCluster, /
) -> None:
    await harness.join()
    await harness.begin(names(900))
    await harness.end("c")
    harness.mini.leader = None  # nothing is agreed on any more, and nobody knows it yet
    await harness.pass_time(60)
    assert harness.sites["a"].placement.statistics()["placer"]["passes_total"] < 40
    harness.mini.leader = "a"
    await harness.pass_time(8)
    assert set(harness.numbers()) == {"a", "b"}


@pytest.mark.runner("abcd", run=run_on_fakes)
async def test_a_host_that_goes_while_agents_are_on_their_way_to_it(
    harness: PlacementCluster, /
) -> None:
    await harness.join()
    await harness.begin(names(300))
    await harness.end("c")
    await harness.end("b")
    await harness.pass_time(1)
    assert set(harness.numbers()) == {"a", "d"} and sum(harness.numbers().values()) == 300


async def test_a_leader_that_is_late_harms_nobody(harness: PlacementCluster, /) -> None:
    """A deposed leader acts on stale state. The group refuses its outdated decisions."""

    await harness.join()
    await harness.begin(names(300))
    await harness.end("c")
    harness.sites["b"].group.leader = "b"  # b believes it too
    harness.sites["b"].placement.on_leader()
    await harness.pass_time(1)
    assert set(harness.numbers()) == {"a", "b"} and sum(harness.numbers().values()) == 300
    assert [record.name for record in harness.agents() if record.epoch == record.life]


async def test_failed_agents_are_left_alone(harness: PlacementCluster, /) -> None:
    await harness.join()
    await harness.begin(names(30))
    for record in harness.agents():
        if record.host == "c":
            await harness.leader.bindings.update(record.name, status="failed", timeout=5)
    before = harness.numbers()["c"]
    await harness.end("c")
    await harness.pass_time(5)
    assert harness.numbers()[""] == before and harness.leader.placement.failover.idle
