"""Heartbeats and lease renewals overtake the data on a link that is full."""

import asyncio
import logging

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.group import proposer, rpc
from quorate.core.raft.leader import Leadership
from quorate.core.wire.limits import Lane, WireLimits
from quorate.hosts.node.runtime import wiring

pytestmark = pytest.mark.slow

BYTES_PER_S = 1e6


def with_real_limits():
    cluster = VirtualCluster.local(3)
    network = cluster.world.network
    network.weather.limits = WireLimits()
    for link in network.links.values():
        link.lanes = network.make_lanes(network.limits)
    return cluster


async def fill_links(source_role: str) -> tuple[bool, bool]:
    """Queue 4 s of data on a host's links. Return whether the term and a lease survive that."""
    cluster = with_real_limits()
    network = cluster.world.network
    async with cluster:
        leader = await cluster.leader()
        follower = next(host for host in cluster.hosts.values() if host is not leader)
        lease = await follower.leases.grant(ttl=1.5)
        term = leader.runtime.raft.node.term
        source = leader if source_role == "leader" else follower
        uploads = []
        for peer in source.runtime.mesh.peers:
            network.links[source.id, peer].fault.bytes_per_s = BYTES_PER_S
            target = cluster.hosts[peer].runtime.group.requests
            target.handle("sink", lambda peer, args, reply: reply(None))
            uploads.append(
                source.runtime.group.requests.ask_nowait(peer, "sink", [bytes(4_000_000)], 20)
            )
            uploads.append(source.runtime.group.requests.ask_nowait(peer, "sink", [], 20))

        await asyncio.gather(*uploads)  # a renewal that overtook them has not displaced them
        await asyncio.sleep(1)  # tidy-ok: virtual time
        same_term = leader.runtime.raft.node.term == term and leader.runtime.group.leads
        return same_term, leader.runtime.group.machine.lease(lease.id) is not None


@pytest.fixture(autouse=True)
def quiet(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.CRITICAL, quorate.__name__)


@pytest.mark.parametrize("source_role", ["leader", "follower"])
def test_full_link_costs_no_leader_and_no_lease(source_role: str) -> None:
    assert run(fill_links(source_role)) == (True, True)


def test_heartbeats_behind_the_data_depose_the_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wiring, "BACKLOG_BYTES_MAX", 2**40)
    same_term, _ = run(fill_links("leader"))
    assert not same_term


def test_renewals_behind_the_data_end_the_lease(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rpc, "URGENT_METHODS", frozenset())
    assert run(fill_links("follower")) == (True, False)


@pytest.mark.parametrize("sees_backlog", [True, False], ids=["waits", "injected-resend"])
@pytest.mark.runner(run=run)
async def test_queued_commands_are_sent_once(
    sees_backlog: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not sees_backlog:
        monkeypatch.setattr(proposer, "TRANSFER_MAX_S", 0)
    cluster = with_real_limits()
    network = cluster.world.network
    async with cluster:
        leader = await cluster.leader()
        follower = next(host for host in cluster.hosts.values() if host is not leader)
        await follower.kv.put("session", True)
        if not sees_backlog:
            follower.runtime.group.submitter.proposer.has_backlog = lambda leader: False
        link = network.links[follower.id, leader.id]
        link.fault.bytes_per_s, before = BYTES_PER_S, link.bytes
        await asyncio.gather(*(follower.kv.put(f"k{n}", bytes(900_000)) for n in range(3)))
        copies_sent = (link.bytes - before) / 2_700_000
        assert (copies_sent < 1.1) is sees_backlog


async def catch_up_after_an_overflow(other_callers: int) -> tuple[float, float]:
    """Overflow the queue to a follower. Return the copies sent and the seconds to catch up."""
    async with with_real_limits() as cluster:
        leader = await cluster.leader()
        follower = next(host for host in cluster.hosts.values() if host is not leader)
        link = cluster.world.network.links[leader.id, follower.id]
        link.fault.bytes_per_s = 4 * BYTES_PER_S
        follower.runtime.group.requests.handle("sink", lambda peer, args, reply: reply(None))
        ask = leader.runtime.group.requests.ask_nowait
        upload = ask(follower.id, "sink", [bytes(31 << 20)], 60)
        before, now = link.bytes, asyncio.get_running_loop().time
        began = now()
        for number in range(12):
            await leader.kv.put(f"k{number}", bytes(900_000))
        assert link.lanes.refused_messages[Lane.NORMAL]

        async def keep_busy():
            await upload
            while await follower.kv.get("k11", level="local") is None:
                await ask(follower.id, "sink", [bytes(300_000 if other_callers else 0)], 60)

        async with asyncio.timeout(40):
            await asyncio.gather(*(keep_busy() for _ in range(other_callers or 1)))
        return (link.bytes - before) / (12 * 900_000), now() - began


def test_entries_that_a_full_queue_dropped_are_resent_once() -> None:
    assert run(catch_up_after_an_overflow(0))[0] < 2


def test_dropped_entries_are_resent_while_other_traffic_fills_the_link() -> None:
    # The upload and one copy of the entries alone take 11 s on this link.
    assert run(catch_up_after_an_overflow(3))[1] < 25


def test_a_rewind_for_each_rejection_floods_the_link(monkeypatch: pytest.MonkeyPatch) -> None:
    def rewind(self, progress, message):
        progress.on_rejected(message["rejected"], message["hint"])

    monkeypatch.setattr(Leadership, "_on_rejected", rewind)
    assert run(catch_up_after_an_overflow(0))[0] > 3
