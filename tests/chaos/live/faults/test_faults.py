"""Every fault takes effect, is observable, and is undone exactly. A fault with no effect is
reported as such.
"""

import asyncio

import pytest

from quorate.chaos.live.faults.catalogue import FAULTS, fault_of
from quorate.chaos.live.faults.fault import FaultEffect
from quorate.chaos.process.errors import LabError
from quorate.core.errors import UsageError
from tests.chaos.live.faults.fake import FakeCluster, scene_of
from tests.core.group.virtual import run_virtual

pytestmark = pytest.mark.slow

NAMES = (
    *("halves", "isolate", "isolate-leader", "majority-ring", "bridge", "one-way"),
    *("non-transitive", "flapping", "black-hole", "refuse", "reset", "slow", "stall", "narrow"),
    *("sliced", "cut-after", "kill", "stop", "pause", "restart-all", "rolling-restart"),
    *("compaction", "membership", "transfer", "agent-moves", "drain"),
    *("disk-full", "fsync-fails", "fsync-slow", "clock-jump", "none"),
)
AFFECTED = [name for name in NAMES if name != "none"]
CERTAIN = {"kill", "stop", "pause", "restart-all", "rolling-restart"}
"""What the kernel does, whatever the host thinks."""


def lived(name: str, cluster: FakeCluster, seed: int, hold_s: float = 4.0) -> FaultEffect:
    """Begin, hold, look, end."""

    async def scenario() -> FaultEffect:
        scene, fault = scene_of(cluster, seed), fault_of(name)()
        await fault.begin(scene)
        details = fault.affected.as_event()
        assert set(details["hosts"]) <= set(cluster.hosts)
        await asyncio.sleep(hold_s)  # tidy-ok: virtual time
        shown = await fault.shown(scene)
        await fault.end(scene)
        await fault.end(scene)
        return shown

    return run_virtual(scenario())


def test_the_catalogue_has_every_fault_that_was_promised() -> None:
    assert set(FAULTS) == set(NAMES)


def test_an_unknown_name_gets_a_suggestion() -> None:
    with pytest.raises(UsageError, match="did you mean 'isolate-leader'"):
        fault_of("isolate-leadr")


@pytest.mark.parametrize("hosts", ["abc", "abcde"])
@pytest.mark.parametrize("name", NAMES)
def test_a_fault_takes_effect_and_is_undone(name: str, hosts: str) -> None:
    for seed in range(8):
        cluster = FakeCluster(hosts)
        shown = lived(name, cluster, seed)
        assert shown.ok, f"{name} with seed {seed}: {shown.text}"
        assert cluster.as_new, f"{name} with seed {seed} left something behind: {cluster.diary}"


@pytest.mark.parametrize("name", sorted(set(AFFECTED) - CERTAIN))
def test_a_fault_that_does_nothing_does_not_show(name: str) -> None:
    cluster = FakeCluster(deaf=True)
    if name in ("fsync-fails", "drain"):
        cluster.refuses.add(name)
    try:
        shown = lived(name, cluster, 3)
    except LabError:
        return
    assert not shown.ok, f"{name}: {shown.text}"


@pytest.mark.parametrize("name", NAMES)
def test_a_fault_can_end_at_any_moment(name: str) -> None:
    for hold_s in (0.0, 0.15, 0.7, 1.3, 3.2):
        cluster = FakeCluster()
        lived(name, cluster, 5, hold_s)
        assert cluster.as_new, f"{name} after {hold_s} s left something behind: {cluster.diary}"


@pytest.mark.parametrize("name", NAMES)
def test_a_fault_can_be_cancelled_while_it_begins(name: str) -> None:
    async def scenario(cluster: FakeCluster, turns: int) -> None:
        scene, fault = scene_of(cluster, 2), fault_of(name)()
        task = asyncio.ensure_future(fault.begin(scene))
        for _ in range(turns):
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])
        await fault.end(scene)

    for turns in range(6):
        cluster = FakeCluster()
        run_virtual(scenario(cluster, turns))
        assert cluster.as_new, f"{name} cancelled after {turns} turns: {cluster.diary}"


@pytest.mark.parametrize("name", NAMES)
def test_a_fault_has_a_description_and_a_limitation(name: str) -> None:
    fault = FAULTS[name]
    assert fault.does.endswith(".") and len(fault.cannot) > 20


@pytest.mark.runner(run=run_virtual)
async def test_links_that_another_fault_cut_stay_its_own() -> None:
    cluster = FakeCluster()
    scene = scene_of(cluster)
    first, second = fault_of("isolate-leader")(), fault_of("slow")()
    await first.begin(scene)
    cut = first.affected.as_event()
    await second.begin(scene)
    slowed = second.affected.as_event()
    assert not set(map(tuple, cut["pairs"])) & set(map(tuple, slowed["pairs"]))
    await second.end(scene)
    assert set(cluster.links.affected().values()) == {"black_hole"}
    with pytest.raises(LabError, match="already have another fault"):
        await fault_of("isolate-leader")().begin(scene)
    await first.end(scene)
    assert cluster.as_new


def test_a_host_is_emptied_only_when_it_is_no_member() -> None:
    for seed in range(10):
        cluster = FakeCluster("abcde")
        lived("membership", cluster, seed, 12.0)
        removed = [line for line in cluster.diary if line.startswith("leave")]
        wiped = [line for line in cluster.diary if line.startswith("wipe")]
        assert len(removed) == len(wiped) >= 2
        assert cluster.as_new


@pytest.mark.parametrize(("name", "hold_s"), [("flapping", 0.35), ("membership", 1.0)])
def test_a_fault_shows_its_effect_during_its_first_action(name: str, hold_s: float) -> None:
    for seed in range(6):
        cluster = FakeCluster()
        shown = lived(name, cluster, seed, hold_s)
        assert shown.ok, shown.text
        assert cluster.as_new


class SlowToLeave(FakeCluster):
    """A host needs two seconds to leave, and goes on if its caller stops waiting."""

    async def order(self, host, do, *args, **fields):
        async def answer():
            if fields.get("which") == "leave":
                await asyncio.sleep(2)  # tidy-ok: virtual time
            return await FakeCluster.order(self, host, do, *args, **fields)

        return await asyncio.shield(answer())


def test_a_host_that_is_still_leaving_when_the_fault_ends_is_added_again() -> None:
    cluster = SlowToLeave()

    async def scenario():
        scene, fault = scene_of(cluster, 0), fault_of("membership")()
        await fault.begin(scene)
        await scene.sleep(1)
        await fault.end(scene)
        await scene.sleep(5)

    run_virtual(scenario())
    assert any(line.startswith("leave") for line in cluster.diary)
    assert cluster.as_new


@pytest.mark.parametrize("seed", range(10))
def test_two_membership_faults_never_replace_the_same_host_at_once(seed) -> None:
    cluster = SlowToLeave("abcde")

    async def scenario():
        scene = scene_of(cluster, seed)
        faults = [fault_of("membership")() for _ in range(2)]
        for fault in faults:
            await fault.begin(scene)
        await scene.sleep(30)
        for fault in faults:
            await fault.end(scene)

    run_virtual(scenario())
    steps = [line.split()[:2] for line in cluster.diary if line.startswith(("leave", "wipe"))]
    assert steps
    for host in cluster.hosts:
        actions = [action for action, target in steps if target == host]
        assert actions == ["leave", "wipe"] * (len(actions) // 2)
    assert cluster.as_new


def test_a_slow_departure_counts_as_the_effect_of_its_fault() -> None:
    assert lived("membership", SlowToLeave(), 0, hold_s=1).ok
