"""One host's count of placements, both applied and pending."""

import pytest

from quorate.core.errors import ClusterAtCapacity
from quorate.hosts.agents.placement.occupancy import PENDING_S, READ_PAGE_AGENTS
from quorate.hosts.agents.placement.requirements import demand
from tests.hosts.agents.placement.fake_cluster import PlacementCluster, run_on_fakes
from tests.hosts.agents.placement.scenes import names

pytestmark = pytest.mark.runner(run=run_on_fakes)

BIG = {"memory_mb": 2}


def reserved(harness: PlacementCluster, at: str = "a") -> dict[str, float]:
    """Host -> memory given out, as the host `at` counts it."""
    return {
        shown["id"]: shown["reserved"].get("memory_mb", 0) for shown in harness.sites[at].shown()
    }


async def test_every_host_counts_what_every_other_one_placed(harness: PlacementCluster, /) -> None:
    await harness.join()
    await harness.begin(names(30), at="b", resources=BIG)
    for site in harness.sites:
        assert (
            reserved(harness, site) == reserved(harness) and sum(reserved(harness).values()) == 60
        )
    placed = {shown["id"]: shown["agents"] for shown in harness.sites["c"].shown()}
    assert placed == harness.numbers()


async def test_moves_and_deaths_are_followed(harness: PlacementCluster, /) -> None:
    await harness.join()
    await harness.begin(names(30), resources=BIG)
    await harness.end("c")
    await harness.pass_time(1)
    assert {host for host, amount in reserved(harness).items() if amount} == {"a", "b"}
    assert sum(reserved(harness).values()) == 60
    for name in names(30):
        await harness.leader.bindings.stop(name, timeout=5)
    await harness.settle()
    assert sum(reserved(harness).values()) == 0
    statistics = harness.leader.placement.statistics()["ledger"]
    assert statistics["tracked"] == statistics["pending"] == 0


async def test_quotas_hold_in_a_burst_from_one_host(harness: PlacementCluster, /) -> None:
    await harness.join(capacity={"memory_mb": 20})
    await harness.begin(names(30), resources=BIG)
    assert reserved(harness) == {"a": 20, "b": 20, "c": 20}
    with pytest.raises(ClusterAtCapacity, match="it needs 2 memory_mb"):
        await harness.begin(["more"], resources=BIG)


async def test_a_choice_that_came_to_nothing_counts_for_a_while_and_no_longer(
    harness: PlacementCluster, /
) -> None:
    await harness.join(capacity={"slots": 1})
    site = harness.sites["a"]
    candidates, wanted = site.placement.candidates, demand("shop")
    for name in names(3):
        candidates.choose(name, wanted)
    assert candidates.find("late", wanted) is None
    await harness.pass_time(PENDING_S + 6)
    assert candidates.find("late", wanted) is not None


async def test_a_choice_is_not_counted_twice_when_it_is_applied(
    harness: PlacementCluster, /
) -> None:
    await harness.join(capacity={"slots": 20})
    await harness.begin(names(60))
    assert harness.numbers() == {"a": 20, "b": 20, "c": 20}


async def test_a_host_that_starts_late_reads_what_is_placed_already(
    harness: PlacementCluster, /
) -> None:
    await harness.join()
    await harness.begin(names(2 * READ_PAGE_AGENTS + 7), resources=BIG)
    late = harness.sites["b"].placement
    late.occupancy.start()
    assert not late.occupancy.complete
    await harness.pass_time(0.5)
    assert late.occupancy.complete
    assert reserved(harness, "b") == reserved(harness, "a")


async def test_a_change_during_the_scan_is_counted_once(harness: PlacementCluster, /) -> None:
    await harness.join()
    await harness.begin(names(2 * READ_PAGE_AGENTS), resources=BIG)
    late = harness.sites["b"].placement
    late.occupancy.start()
    await harness.begin(names(40, "zebra"), resources=BIG)
    await harness.begin(names(40, "aardvark"), resources=BIG)
    await harness.leader.bindings.stop("agent:1", timeout=5)
    await harness.leader.bindings.stop("agent:999", timeout=5)
    await harness.pass_time(0.5)
    assert sum(reserved(harness, "b").values()) == 2 * (2 * READ_PAGE_AGENTS + 78)
    assert reserved(harness, "b") == reserved(harness, "a")
