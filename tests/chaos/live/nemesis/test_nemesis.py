"""A nemesis on a fake cluster always heals its faults, and reports what it did."""

import asyncio
from random import Random
from typing import Any

import pytest

from quorate.chaos.live.faults.catalogue import FAULTS
from quorate.chaos.live.nemesis.effect_check import reasons_against, without_effect
from quorate.chaos.live.nemesis.nemesis import Nemesis
from quorate.chaos.live.nemesis.schedule import plan_of
from quorate.core.errors import UsageError
from tests.chaos.live.faults.fake import FakeCluster
from tests.core.group.virtual import run_virtual

pytestmark = pytest.mark.slow

Events = list[dict[str, Any]]


def ran(name: str, cluster: FakeCluster, seconds: float = 30.0, seed: int = 1) -> Events:
    events: Events = []

    async def scenario() -> None:
        loop = asyncio.get_running_loop()
        nemesis = Nemesis(cluster, plan_of(name), Random(seed), events.append, now=loop.time)
        await nemesis.run(seconds)
        assert nemesis.current == ()

    run_virtual(scenario())
    return events


def phases(events: Events) -> list[tuple[str, str]]:
    return [(event["phase"], event["name"]) for event in events]


def test_a_run_in_sequence() -> None:
    cluster = FakeCluster()
    events = ran("halves,kill", cluster)
    assert phases(events)[:4] == [
        ("begin", "halves"),
        ("end", "halves"),
        ("begin", "kill"),
        ("end", "kill"),
    ]
    assert cluster.as_new and cluster.diary[-1] == "heal"
    begin, end = events[0], events[1]
    assert begin["k"] == "fault" and begin["pairs"] and begin["hosts"] is not None
    assert end["shown"] and 3.0 <= end["held_s"] <= 7.0 and end["t"] > begin["t"]
    assert reasons_against(plan_of("halves,kill"), events) == []


def test_the_same_seed_does_the_same() -> None:
    one, two, three = (ran("isolate+kill+slow", FakeCluster(), seed=seed) for seed in (4, 4, 5))
    assert one == two != three


@pytest.mark.parametrize("first", sorted(set(FAULTS) - {"none"}))
def test_every_pair_heals_and_shows(first: str) -> None:
    for second in sorted(set(FAULTS) - {"none"}):
        cluster = FakeCluster("abcde")
        events = ran(f"{first}+{second}", cluster, 12.0)
        assert cluster.as_new, f"{first}+{second} left something: {cluster.diary}"
        begun = [event for event in events if event["phase"] == "begin"]
        ended = [event for event in events if event["phase"] == "end"]
        assert len(begun) == len(ended) > 0


def test_a_pause_begins_last_and_ends_first() -> None:
    for seed in range(5):
        events = phases(ran("pause+isolate", FakeCluster("abcde"), 8.0, seed))
        assert events[0] == ("begin", "isolate") and events[2] == ("end", "pause")


def test_the_nemesis_none_injects_no_fault() -> None:
    cluster = FakeCluster()
    assert ran("none", cluster) == [] and cluster.as_new
    assert reasons_against(plan_of("none"), []) == []


def test_a_cancellation_in_the_middle_of_a_fault_heals_first() -> None:
    for name in sorted(FAULTS):
        cluster = FakeCluster()

        async def scenario(name: str = name, cluster: FakeCluster = cluster) -> None:
            loop, events = asyncio.get_running_loop(), list[dict[str, Any]]()
            nemesis = Nemesis(cluster, plan_of(name), Random(3), events.append, now=loop.time)
            running = asyncio.ensure_future(nemesis.run(30.0))
            await asyncio.wait([running], timeout=2.0)
            running.cancel()
            with pytest.raises(asyncio.CancelledError):
                await running

        run_virtual(scenario())
        assert cluster.as_new, f"{name}: {cluster.diary}"
        assert cluster.diary.count("heal") >= 1


def test_a_fault_that_did_nothing_makes_the_run_invalid() -> None:
    events = ran("isolate", FakeCluster(deaf=True), 6.0)
    [reason] = without_effect(events)
    assert "isolate showed no effect" in reason and "0 of 4" in reason


def test_a_run_without_a_fault_proves_nothing() -> None:
    cluster = FakeCluster()
    cluster.refuses.add("clock-jump")
    events = ran("clock-jump", cluster, 6.0)
    assert {phase for phase, _ in phases(events)} == {"skipped"} and cluster.as_new
    [reason] = reasons_against(plan_of("clock-jump"), events)
    assert "no fault" in reason and "not now" in reason


def test_a_fault_that_was_never_ended() -> None:
    assert without_effect([{"phase": "begin", "name": "kill", "t": 1.0}]) == [
        "the fault kill was never ended"
    ]


def test_a_plan_is_refused_if_the_cluster_is_too_small() -> None:
    with pytest.raises(UsageError, match="at least 3"):
        Nemesis(FakeCluster("ab"), plan_of("bridge"), Random(1), print)


def test_a_fault_that_met_only_hosts_that_were_down_is_excused_if_it_showed_at_another_time() -> (
    None
):
    begin = {"phase": "begin", "name": "halves", "t": 1.0}
    nobody = {"phase": "end", "name": "halves", "shown": False, "effect": "0 of 0"}
    showed = {"phase": "end", "name": "halves", "shown": True, "effect": "2 of 2"}
    down = {**nobody, "nobody_there": True}
    assert without_effect([begin, down, begin, showed]) == []
    assert without_effect([begin, showed, begin, down]) == []
    assert without_effect([begin, down]) == ["the fault halves showed no effect: 0 of 0"]
    assert len(without_effect([begin, nobody, begin, showed])) == 1
