"""The leadership leaves a host with bad links, and stays when no other host would do better."""

import asyncio
from collections.abc import Callable
from contextlib import suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.chaos.virtual.network import Network
from quorate.hosts.node.stalls import leader_check

pytestmark = pytest.mark.slow

Fault = Callable[[Network, str, str], None]
"""Takes the network, the leader and a follower that makes no calls."""


def slow_leader(network: Network, leader: str, follower: str) -> None:
    for link in network.of(leader):
        link.fault.slow_s = 0.2


def narrow_leader(network: Network, leader: str, follower: str) -> None:
    for link in network.of(leader):
        link.fault.bytes_per_s = 2_000


def broken_link(network: Network, leader: str, follower: str) -> None:
    for pair in ((leader, follower), (follower, leader)):
        network.block(network.links[pair], 5.0)


def all_slow(network: Network, leader: str, follower: str) -> None:
    for link in network.links.values():
        link.fault.slow_s = 0.2


def slow_follower(network: Network, leader: str, follower: str) -> None:
    slow_leader(network, follower, leader)


def unreachable_follower(network: Network, leader: str, follower: str) -> None:
    for link in network.of(follower):
        network.block(link, 5.0)


async def elections_under(fault: Fault) -> tuple[int, int]:
    """Return the number of new terms after 5 s of the fault, and after 20 s."""
    async with VirtualCluster.local(3) as cluster:
        leader = await cluster.leader()
        caller, other = (host for host in cluster.hosts.values() if host is not leader)
        await caller.kv.put("key", 0)
        node = caller.runtime.raft.node
        term = node.term

        async def write() -> None:
            while True:
                with suppress(quorate.QuorateError):
                    await caller.kv.put("key", bytes(1_000))
                await asyncio.sleep(0.1)  # tidy-ok: virtual time

        writer = asyncio.create_task(write())
        fault(cluster.world.network, leader.id, other.id)
        await asyncio.sleep(5)  # tidy-ok: virtual time
        early = node.term - term
        await asyncio.sleep(15)  # tidy-ok: virtual time
        writer.cancel()
        assert node.term != term + 1 or node.leader != leader.id
        return early, node.term - term


@pytest.mark.parametrize("fault", [slow_leader, narrow_leader, broken_link])
def test_leadership_moves_once(fault: Fault) -> None:
    assert run(elections_under(fault)) == (1, 1)


@pytest.mark.parametrize("fault", [all_slow, slow_follower, unreachable_follower])
def test_leadership_stays_if_the_leader_is_not_at_fault(fault: Fault) -> None:
    assert run(elections_under(fault)) == (0, 0)


@pytest.mark.parametrize("fault", [slow_leader, broken_link])
def test_leader_stays_without_the_check(monkeypatch: pytest.MonkeyPatch, fault: Fault) -> None:
    monkeypatch.setattr(leader_check.LeaderCheck, "start", lambda self: None)
    assert run(elections_under(fault)) == (0, 0)


def test_slow_links_cause_elections_without_the_comparison(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leader_check, "SLOWER_RATIO", 0.0)
    assert run(elections_under(all_slow))[1] > 0


@pytest.mark.runner(run=run)
async def test_a_second_slow_leader_is_replaced_too() -> None:
    async with VirtualCluster.local(3) as cluster:
        network = cluster.world.network
        for _ in range(2):
            leader = await cluster.leader()
            follower = next(host for host in cluster.hosts.values() if host is not leader)
            for link in network.of(leader.id):
                link.fault.slow_s = 0.25
            for _ in range(5):
                await follower.kv.put("key", 1)
            assert follower.leader != leader.id
            network.heal()
            await asyncio.sleep(30)  # tidy-ok: virtual time


@pytest.mark.parametrize("killed_after_s", [1.0, 1.3, 1.6, 1.9])
@pytest.mark.runner(run=run)
async def test_followers_on_slow_links_do_not_split_the_vote(killed_after_s: float) -> None:
    async with VirtualCluster.local(3) as cluster:
        leader = await cluster.leader()
        follower = next(host for host in cluster.hosts.values() if host is not leader)
        await follower.kv.put("key", 0)
        for link in cluster.world.network.links.values():
            link.fault.slow_s = 0.075
        await asyncio.sleep(killed_after_s)  # tidy-ok: virtual time
        term = follower.status()["term"]
        await cluster.kill(leader)
        await follower.kv.put("key", 1)
        assert follower.status()["term"] == term + 1
