"""A member change either completes or is refused: it never leaves the group without a leader."""

import asyncio
from contextlib import suppress

import pytest

from quorate import MembershipRefused, QuorateError, Unavailable
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.raft.elections import Elections
from quorate.core.raft.membership import Membership
from quorate.hosts.node.runtime import runtime
from tests.chaos.virtual.support import run, run_seeded
from tests.core.raft.contracts.quorate_engine import QuorateCluster


def skip_confirmation(monkeypatch):
    """The injected bug: a change is appended without asking the new voters."""
    monkeypatch.setattr(Membership, "_is_confirmed", lambda *_: True)


async def led_by_a(cluster):
    a = cluster.hosts["a"]
    await a.kv.put("kept", 1, timeout=10)
    await a.transfer_leadership("a", timeout=10)
    await a.kv.put("kept", 2, timeout=10)
    await asyncio.sleep(0.5)
    return a


async def lose_disk(cluster, host_id):
    await cluster.kill(host_id)
    cluster.nemesis.wipe(cluster.world.machines[host_id])


async def recovers(a, voters):
    """Whether `a` can write, with these voters, within 15 seconds."""
    for _ in range(15):
        await asyncio.sleep(1)
        if "".join(m.id for m in a.members.list() if m.role == "voter") == voters:
            with suppress(QuorateError):
                await a.kv.put("after", 1, timeout=1)
                return await a.kv.get("kept") == 2
    return False


@pytest.mark.parametrize(
    ("count", "lost", "is_back", "bug"),
    [
        (3, "c", True, False),
        (3, "c", False, False),
        (4, "d", True, False),
        (5, "de", False, False),
        (7, "efg", True, False),
        (4, "d", True, True),
        (3, "c", False, True),
    ],
)
@pytest.mark.runner(run=run_seeded, forward=["count"], seed=1)
async def test_forced_removals_complete_while_disks_are_lost(
    cluster: VirtualCluster, /, count, lost, is_back, bug, monkeypatch
):
    a = await led_by_a(cluster)
    if bug:
        skip_confirmation(monkeypatch)
    for host_id in lost:
        await lose_disk(cluster, host_id)
        if is_back:
            await cluster.restart(host_id)
    await asyncio.sleep(0.5)
    for host_id in "bcdefg"[: count - 1 - len(lost)]:
        with suppress(*([QuorateError] if bug else [])):
            await a.members.remove(host_id, force=True, timeout=3)
    for host_id in "" if is_back else lost:
        await cluster.restart(host_id)
    assert await recovers(a, "a" + lost) != bug


@pytest.mark.parametrize("bug", [False, True])
def test_a_removal_waits_for_a_voter_whose_death_is_not_noticed_yet(bug, monkeypatch):
    world = QuorateCluster()
    a = world.elect("a")
    if bug:
        skip_confirmation(monkeypatch)
    world.lossy |= {("a", "c"), ("c", "a")}
    world.remove("a", "b")
    world.run(3.0)
    call = world.write("a", "after")
    world.run(0.5)
    assert (call.acked, "b" in a.node.configuration) == (not bug, not bug)


@pytest.mark.runner(1, run=run_seeded, seed=2)
async def test_a_learner_that_is_needed_and_gone_is_not_promoted(cluster: VirtualCluster, /):
    a = await led_by_a(cluster)
    await cluster.restart("b", peers={}, join=True)
    await a.members.add("b", "b:1", role="learner")
    await asyncio.sleep(1)
    await lose_disk(cluster, "b")
    with pytest.raises((MembershipRefused, Unavailable), match=r"b (cannot be|did not)"):
        await a.members.promote("b", timeout=5)
    assert await recovers(a, "a")
    await cluster.restart("b", peers={}, join=True)
    await asyncio.sleep(3)
    await a.members.promote("b")
    assert await recovers(a, "ab")


@pytest.mark.runner(3, run=run_seeded, seed=3)
async def test_a_removal_without_force_is_refused_during_a_refill(cluster: VirtualCluster, /):
    a = await led_by_a(cluster)
    await lose_disk(cluster, "c")
    await cluster.restart("c")
    await asyncio.sleep(1)
    with pytest.raises(MembershipRefused, match="being refilled"):
        await a.members.remove("b")
    await asyncio.sleep(5)
    await a.members.remove("b")
    assert await recovers(a, "ac")


@pytest.mark.parametrize("bug", [False, True])
def test_a_leader_that_crashes_while_removing_itself_finishes_the_change(bug, monkeypatch):
    if bug:
        monkeypatch.setattr(Elections, "_is_leaving", lambda _: False)
    world = QuorateCluster("ab")
    a = world.elect("a")
    world.remove("a", "a")
    while "a" in a.node.configuration:
        world.tick("a", 0.001)
        world.deliver("a", "b")
        world.deliver("b", "a")
    world.isolate("a")
    world.run(0.1)
    world.kill("a")
    world.restart("a")
    world.heal("a")
    assert "a" in world.hosts["b"].node.configuration, "only a has the change"
    world.run(8.0)
    assert world.hosts["b"].leads != bug


@pytest.mark.parametrize("bug", ["", "no vote", "no link"])
def test_a_voter_that_missed_the_changes_votes_for_a_new_member(bug, monkeypatch):
    """c is down while d replaces a. Then b dies, and c and d are the majority."""
    if bug == "no link":
        monkeypatch.setattr(runtime, "was_added_since", lambda *_: False)
    elif bug:
        tell = Elections._reject_removed
        monkeypatch.setattr(
            Elections,
            "_reject_removed",
            lambda self, peer, _: tell(self, peer, {"last": 0, "last_term": 0}),
        )
    cluster = VirtualCluster(3, {}, seed=4)

    async def scenario():
        await led_by_a(cluster)
        await cluster.kill("c")
        d = await cluster.restart("d", peers={}, join=True)
        await cluster.hosts["b"].members.replace("a", "d", "d:1")
        await cluster.kill("a")
        await d.kv.put("kept", 2, timeout=10)
        await cluster.kill("b")
        await asyncio.sleep(3)
        await cluster.restart("c")
        assert await recovers(d, "bcd") == (not bug)

    run(cluster, scenario())
