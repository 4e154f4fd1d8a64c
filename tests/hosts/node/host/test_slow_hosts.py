"""A host with a slow disk loses its work, and the healthy hosts keep theirs."""

import asyncio
import logging
from contextlib import suppress
from functools import partial

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.group.group import Group
from quorate.core.raft import slow_member
from quorate.core.raft.leadership_transfer import LeadershipTransfer
from quorate.hosts.agents.activation.crashes import Crashes
from quorate.hosts.node.stalls.disruptions import DisruptionMonitor
from quorate.hosts.server.health import not_ready_reason
from quorate.hosts.server.rpc.group import can_serve
from tests.hosts.node.host.support import (
    Counter,
    Importer,
    busy_cluster,
    disk_of,
    set_sync_time,
    wait,
)

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("quiet")]


@pytest.fixture
def quiet(caplog):
    caplog.set_level(logging.CRITICAL, quorate.__name__)


async def hang_leader(size):
    """Return whether the leader was replaced, and whether a follower kept its agent and lock."""
    async with busy_cluster(size) as (cluster, leader, follower):
        counter = await follower.agents.start(Counter, "counter", hints={"host": follower.id})
        epoch, lock = await counter.add(), follower.lock("rebuild", ttl=3)
        await lock.acquire()
        disk_of(cluster, leader).hung = True
        await wait(2)
        replaced = follower.leader not in (None, leader.id)
        await wait(6)
        kept = not lock.lost and follower.agents.look("counter").epoch == epoch
        disk_of(cluster, leader).hung = False
        await wait(5)
        return replaced, kept and await counter.add() == epoch


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize("size", [3, 5])
def test_a_leader_whose_disk_hangs_is_replaced_and_costs_no_lease(size):
    assert run(hang_leader(size)) == (True, True)


def test_renewals_need_no_disk_even_if_the_slow_leader_stays(monkeypatch):
    monkeypatch.setattr(LeadershipTransfer, "resign", lambda self, why, **_: None)
    assert run(hang_leader(3)) == (False, True)


def test_injected_renewals_that_wait_for_the_disk_lose_the_lock(monkeypatch):
    monkeypatch.setattr(LeadershipTransfer, "resign", lambda self, why, **_: None)
    monkeypatch.setattr(
        Group,
        "confirm_leadership",
        lambda self, done: self.read_index(lambda index, _: done(index is not None)),
    )
    assert run(hang_leader(3)) == (False, False)


@pytest.mark.runner(run=run)
async def test_a_slow_leader_stays_if_the_others_have_no_majority():
    async with busy_cluster() as (cluster, leader, follower):
        await cluster.kill(follower)
        set_sync_time(cluster, leader, 1.0)
        term = leader.status()["term"]
        await wait(20)
        await leader.kv.put("key", 1)
        assert (leader.leader, leader.status()["term"]) == (leader.id, term)


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize("size", [1, 3, 5])
@pytest.mark.runner(run=run)
async def test_equally_slow_disks_move_nothing_and_are_reported(size):
    async with busy_cluster(size) as (cluster, leader, follower):
        counter = await follower.agents.start(Counter, "counter", hints={"host": follower.id})
        epoch, term = await counter.add(), leader.status()["term"]
        for host in cluster.hosts.values():
            set_sync_time(cluster, host, 4.0)
        await wait(60)
        assert await counter.options(timeout=30).add() == epoch
        assert leader.status()["term"] == term
        assert all(host.status()["ready"] for host in cluster.hosts.values())
        problems = (await leader.health()).problems
        slow = [problem.hosts[0] for problem in problems if problem.kind == "disk_slow"]
        assert slow == sorted(cluster.hosts)


@pytest.mark.heavy_if(lambda sync_s: sync_s < 30)
@pytest.mark.parametrize("sync_s", [12.0, 30.0])
@pytest.mark.runner(run=run)
async def test_disks_that_all_hang_cost_no_leader_or_lock_and_are_not_called_full(sync_s, caplog):
    async with busy_cluster() as (cluster, leader, follower):
        lock, term = follower.lock("rebuild"), leader.status()["term"]
        await lock.acquire()
        caplog.set_level(logging.INFO, quorate.__name__)
        for host in cluster.hosts.values():
            set_sync_time(cluster, host, sync_s)
        await wait(11.5)
        kinds = {problem.kind for problem in (await leader.health()).problems}
        assert kinds == {"no_quorum", "disk_slow"}
        assert await follower.kv.get("missing", timeout=1) is None
        with pytest.raises(quorate.OutcomeUnknown, match="or more for a write"):
            await follower.kv.put("key", 1, timeout=1)
        await wait(55)
        assert (follower.leader, follower.status()["term"]) == (leader.id, term)
        assert not lock.lost
        assert "has not finished a write" in caplog.text
        events = {getattr(one, "quorate_event", {}).get("kind") for one in caplog.records}
        assert not events & {"disk.full", "host.stalled"}


@pytest.mark.runner(run=run)
async def test_a_hung_leader_resigns_for_a_majority_that_it_does_not_reach():
    async with busy_cluster() as (cluster, leader, follower):
        network = cluster.world.network
        for pair in ((leader.id, follower.id), (follower.id, leader.id)):
            network.block(network.links[pair], 2.0)
        disk_of(cluster, leader).hung = True
        await wait(14)
        await follower.kv.put("key", 1, timeout=1)


@pytest.mark.runner(run=run)
async def test_a_host_whose_disk_hangs_alone_writes_through_the_leader():
    async with busy_cluster() as (cluster, _, follower):
        await follower.kv.put("key", 1)
        disk_of(cluster, follower).hung = True
        await wait(12)
        await follower.kv.put("key", 2, timeout=1)
        assert "slower" in not_ready_reason(follower.status())


@pytest.mark.runner(run=run)
async def test_equally_erratic_disks_move_nothing():
    async with busy_cluster() as (cluster, leader, _):
        term = leader.status()["term"]
        for host in cluster.hosts.values():
            disk = disk_of(cluster, host)
            disk.latency_min_s, disk.latency_max_s = 0.05, 3.0
        for _ in range(150):
            await wait(1)
            assert not any(host.status()["stalled"] for host in cluster.hosts.values())
        assert leader.status()["term"] == term


@pytest.mark.runner(run=run)
async def test_a_host_that_short_syncs_have_stalled_is_reported_as_a_slow_disk():
    async with busy_cluster() as (cluster, leader, follower):
        set_sync_time(cluster, follower, 0.7)
        await wait(15)
        [problem] = (await leader.health()).problems
        assert (problem.kind, *problem.hosts) == ("disk_slow", follower.id)
        assert "much slower" in problem.text


@pytest.mark.runner(run=run)
async def test_health_does_not_blame_the_network_for_a_throttled_host():
    async def throttle(machine):
        while True:
            machine.pause()
            try:
                await wait(1.2)  # long enough for its peers to close their connections
            finally:
                machine.resume()
            await wait(0.02)

    async with busy_cluster() as (cluster, leader, follower):
        fault = asyncio.create_task(throttle(cluster.world.machines[follower.id]))
        await wait(20)
        problems = [one for _ in range(8) for one in (await leader.health()).problems]
        fault.cancel()
        one_way = [problem for problem in problems if problem.kind == "cut_off"]
        assert one_way
        assert all("cut off" not in one.text and "too slow" in one.remedy for one in one_way)


@pytest.mark.runner(run=run)
async def test_slow_disks_elect_a_leader_and_let_a_host_join_for_agents():
    async with busy_cluster() as (cluster, leader, follower):
        for host in cluster.hosts.values():
            set_sync_time(cluster, host, 2.0)
        await cluster.kill(leader)
        await wait(30)
        await follower.kv.put("key", 1, timeout=15)
        restarted = await cluster.restart(leader.id)
        restarted.agents.register(Counter)
        await restarted.agents.ready(60)
        await wait(20)
        assert restarted.runtime.agents.host_lease.statistics()["lost_total"] == 0


async def stall_follower():
    """Return the host of a follower's agent, 8 s after the follower's disk became slow."""
    async with busy_cluster() as (cluster, leader, follower):
        await leader.agents.start(Counter, "counter", hints={"host": follower.id})
        set_sync_time(cluster, follower, 3.0)
        await wait(8)
        return leader.agents.look("counter").host == follower.id


def test_agents_leave_a_follower_with_a_slow_disk():
    assert not run(stall_follower())


def test_injected_blindness_to_lag_keeps_the_agents_on_the_slow_follower(monkeypatch):
    monkeypatch.setattr(slow_member.LagMonitor, "_stall", lambda self, why: None)
    assert run(stall_follower())


@pytest.mark.runner(run=run)
async def test_a_stalled_host_names_its_disk_and_takes_work_again_after_recovery():
    async with busy_cluster() as (cluster, leader, follower):
        disk_of(cluster, follower).hung = True
        await wait(15)
        assert "disk" in not_ready_reason(follower.status())
        assert not can_serve(follower)
        with pytest.raises(quorate.Timeout, match="its disk is much slower"):
            await follower.kv.get("load", timeout=1)
        health = await leader.health()
        assert [(one.kind, *one.hosts) for one in health.problems] == [("disk_slow", follower.id)]

        disk_of(cluster, follower).hung = False
        await wait(5)
        assert not_ready_reason(follower.status()) is None
        assert can_serve(follower)
        assert (await leader.health()).ok
        await leader.agents.start(Counter, "counter", hints={"host": follower.id})
        assert leader.agents.look("counter").host == follower.id


@pytest.mark.runner(run=run)
async def test_the_leader_names_a_majority_that_does_not_write():
    async with busy_cluster() as (cluster, leader, _):
        for host in cluster.hosts.values():
            disk_of(cluster, host).hung = host is not leader
        for _ in range(3):
            with pytest.raises(quorate.Unavailable, match="connected, but has not written"):
                await leader.kv.put("key", 1, timeout=2)
        for host in cluster.hosts.values():
            disk_of(cluster, host).hung = False
        await wait(2)
        assert not leader.runtime.driver.why_slow()


@pytest.mark.runner(run=run)
async def test_a_leader_that_is_cut_off_does_not_blame_the_disks():
    async with busy_cluster() as (cluster, leader, _):
        for link in cluster.world.network.of(leader.id):
            cluster.world.network.block(link, 6.0)
        with pytest.raises(quorate.Unavailable):
            await leader.kv.put("key", 1, timeout=0.1)
        for _ in range(60):
            assert "majority is connected" not in leader.runtime.driver.why_slow()
            await wait(0.05)


@pytest.mark.runner(run=run)
async def test_hosts_that_have_recovered_take_agents_soon_if_no_other_host_can():
    async with busy_cluster() as (cluster, leader, follower):
        counter = await follower.agents.start(Counter, "counter", hints={"host": leader.id})
        followers = [host for host in cluster.hosts.values() if host is not leader]
        for host in followers * 4:
            await wait(10)
            disk_of(cluster, host).hung = True
            await wait(3)
            disk_of(cluster, host).hung = False
        disk_of(cluster, followers[0]).hung = True
        await wait(3)
        disk_of(cluster, followers[0]).hung = False
        await wait(0.5)
        assert all(host.runtime.group.stalled for host in followers)
        await cluster.kill(leader)
        await wait(1)
        assert await counter.options(timeout=6).add()


@pytest.mark.runner(run=run)
async def test_an_idle_host_stays_stalled_until_its_disk_is_fast():
    async with VirtualCluster.local(3) as cluster:
        leader = await cluster.leader()
        follower = next(host for host in cluster.hosts.values() if host is not leader)
        set_sync_time(cluster, follower, 3.0)
        await leader.kv.put("key", 1)
        await wait(3)
        for _ in range(40):
            assert not follower.status()["ready"]
            await wait(1)
        set_sync_time(cluster, follower, 0.001)
        await wait(8)
        assert follower.status()["ready"]


@pytest.mark.runner(run=run)
async def test_a_waiter_on_a_stalled_host_does_not_block_a_lock_for_good():
    async with busy_cluster() as (cluster, leader, follower):
        async with leader.lock("rebuild"):
            waiter = asyncio.create_task(follower.lock("rebuild", timeout=600).acquire())
            await wait(1)
            disk_of(cluster, follower).hung = True
        assert await leader.lock("rebuild", timeout=15).acquire()
        with pytest.raises(quorate.LeaseExpired):
            await waiter


@pytest.mark.runner(run=run)
async def test_workers_on_a_stalled_host_take_no_jobs_until_it_has_recovered():
    async with busy_cluster() as (cluster, leader, follower):

        def work(host):
            async def handle(number):
                return host.id

            return asyncio.create_task(host.queue("mail").work(handle))

        slow_worker, fast_worker = work(follower), work(leader)
        set_sync_time(cluster, follower, 3.0)
        await wait(10)
        for number in range(40):
            async with asyncio.timeout(0.5):
                assert await (await leader.queue("mail").put(number)) == leader.id
            await wait(0.5)

        fast_worker.cancel()
        await wait(1)
        job = await leader.queue("mail").put(0)
        await wait(10)
        assert (await leader.queue("mail").get(job.id)).status != "running"
        set_sync_time(cluster, follower, 0.001)
        async with asyncio.timeout(15):
            assert await job == follower.id
        slow_worker.cancel()


@pytest.mark.runner(run=run)
async def test_a_class_on_a_stalled_host_is_not_reported_as_missing():
    class Rare(quorate.Agent):
        async def ping(self) -> None: ...

    async with busy_cluster() as (cluster, leader, follower):
        follower.agents.register(Rare)
        await follower.agents.start(Rare, "rare")
        await wait(1)
        disk_of(cluster, follower).hung = True
        await wait(5)
        with pytest.raises(quorate.Timeout, match=rf"\({follower.id}\) are too slow"):
            await leader.agents.get("rare").ping()
        assert "no host has the class" not in str((await leader.health()).problems)


@pytest.mark.runner(run=run)
async def test_a_class_that_a_restart_has_dropped_is_reported_as_missing():
    class Rare(quorate.Agent):
        async def ping(self) -> None: ...

    async with busy_cluster() as (cluster, leader, follower):
        follower.agents.register(Rare)
        await follower.agents.start(Rare, "rare")
        await wait(1)
        await cluster.kill(follower)
        await wait(3)
        await cluster.restart(follower.id)
        with pytest.raises(quorate.Timeout, match="no host has the class"):
            await leader.agents.get("rare").ping()


@pytest.mark.parametrize("everywhere", [False, True])
@pytest.mark.parametrize("fault", ["pause", "reset"])
@pytest.mark.runner(run=run)
async def test_short_disruptions_stall_a_host_only_if_the_others_have_none(fault, everywhere):
    async with busy_cluster() as (cluster, _, follower):
        hosts = list(cluster.hosts.values())
        machines = [cluster.world.machines[h.id] for h in hosts if everywhere or h is follower]
        network, queue, stalled = cluster.world.network, cluster.world.queue, set()
        for _ in range(20):
            for machine in machines:
                if fault == "pause":
                    queue.after(0, machine.pause)
                    queue.after(0.55, machine.resume)
                else:
                    for link in network.of(machine.id):
                        network.cut(link, notice_s=0.001)
            await wait(1.5)
            stalled.update(host.id for host in hosts if host.runtime.group.stalled)
        assert stalled == (set() if everywhere else {follower.id})


async def hosts_stalled_by(fault, *, everywhere=False, **settings):
    """Return the roles of the hosts that are stalled 12 s after `fault(network, links)`."""
    async with busy_cluster(**settings) as (cluster, _, follower):
        network = cluster.world.network
        links = list(network.links.values()) if everywhere else network.of(follower.id)
        await fault(network, links)
        stalled = [host for host in cluster.hosts.values() if host.runtime.group.stalled]
        network.heal()
        await wait(15)
        assert not any(host.runtime.group.stalled for host in cluster.hosts.values())
        return ["faulty" if host is follower else "healthy" for host in stalled]


async def slow_links(network, links):
    for link in links:
        link.fault.slow_s = 0.5
    await wait(12)


async def outages(network, links, count=3):
    """The third one stalls a host, which may have recovered by the time of a fourth."""
    for _ in range(count):
        for link in links:
            network.block(link, 60)
        await wait(1.1)
        network.heal()
        await wait(2)


@pytest.mark.parametrize("everywhere", [False, True])
@pytest.mark.parametrize("fault", [slow_links, outages])
def test_bad_links_stall_a_host_only_if_the_others_are_better(fault, everywhere):
    assert run(hosts_stalled_by(fault, everywhere=everywhere)) == ([] if everywhere else ["faulty"])


def test_one_outage_stalls_no_host():
    assert not run(hosts_stalled_by(partial(outages, count=1)))


def test_a_longer_lease_tolerates_slower_links():
    assert not run(hosts_stalled_by(slow_links, agent_lease_s=5))


def test_injected_blindness_to_slow_links_keeps_the_host_at_work(monkeypatch):
    monkeypatch.setattr(DisruptionMonitor, "check_links", lambda self, is_leader_silent: None)
    assert not run(hosts_stalled_by(slow_links))


async def interrupt_a_step(fault):
    """Take the lease from the host of a running step six times, and return the run's result."""
    Importer.release = asyncio.Event()
    async with busy_cluster() as (cluster, leader, _):
        importer = await leader.agents.start(Importer, "importer")
        started = await leader.runs.start(importer.load())
        for _ in range(6):
            await wait(15)
            host = cluster.hosts[leader.agents.look("importer").host]
            if fault == "disk":
                disk_of(cluster, host).hung = True
            else:
                for link in cluster.world.network.of(host.id):
                    cluster.world.network.block(link, 0.5)
            await wait(8)
            disk_of(cluster, host).hung = False
            cluster.world.network.heal()
        Importer.release.set()
        return await started


@pytest.mark.parametrize("fault", ["disk", "partition"])
def test_a_host_that_loses_its_lease_alive_costs_its_step_no_crash(fault):
    assert run(interrupt_a_step(fault)) == "done"


def test_injected_silence_about_survival_fails_the_run(monkeypatch):
    monkeypatch.setattr(Crashes, "_on_survived", lambda self, lease: None)
    with pytest.raises(quorate.QuorateError, match="crashed or froze"):
        run(interrupt_a_step("disk"))


@pytest.mark.heavy_combinations
@pytest.mark.parametrize(
    ("bytes_per_s", "queued_bytes", "limit_s"),
    [(200, 0, 8), (200, 900_000, 14), (16_000, 900_000, 14)],
)
@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.runner(run=run)
async def test_agents_answer_when_only_their_link_to_the_leader_is_slow(
    size, bytes_per_s, queued_bytes, limit_s
):
    async with busy_cluster(size) as (cluster, leader, follower):
        caller = next(one for one in cluster.hosts.values() if one not in (leader, follower))
        counter = await caller.agents.start(Counter, "counter", hints={"host": follower.id})
        await wait(12)
        cluster.world.network.links[follower.id, leader.id].fault.bytes_per_s = bytes_per_s
        with suppress(quorate.Unavailable):
            await follower.kv.put("large", bytes(queued_bytes), timeout=0.1)
        await wait(limit_s)
        for _ in range(10):
            assert await counter.options(timeout=3).add()
            await wait(1)


@pytest.mark.runner(run=run)
async def test_a_lease_is_not_held_after_the_host_failed_to_publish_its_row():
    async with busy_cluster() as (_, _, follower):
        lease, states = follower.runtime.agents.parts.lease, []

        async def time_out_once(timeout_s):
            del lease._tell
            await wait(0.9)
            raise quorate.Timeout("injected")

        lease.when_changed(states.append)
        lease._tell = time_out_once
        lease._abandon()
        await wait(4)
        assert states == ["lost", "lost", "held"]


@pytest.mark.runner(run=run)
async def test_one_outage_that_has_ended_does_not_stall_a_host():
    async with busy_cluster() as (cluster, _, follower):
        await wait(11)
        network = cluster.world.network
        inbound = [link for link in network.of(follower.id) if link.target == follower.id]
        for link in inbound:
            network.block(link, float("inf"))
        await wait(4.5)
        for link in inbound:
            network.unblock(link)
        for _ in range(20):
            await wait(0.2)
            assert not follower.status()["stalled"]


@pytest.mark.parametrize("one_way_s", [0.15, 0.3])
@pytest.mark.runner(run=run)
async def test_a_follower_reads_although_every_confirmation_is_slow(one_way_s):
    async with busy_cluster(election_min_s=3, election_max_s=5) as (cluster, _, follower):
        await follower.kv.put("key", 1)
        for link in cluster.world.network.links.values():
            link.fault.slow_s = one_way_s
        for _ in range(3):
            assert await follower.kv.get("key") == 1
