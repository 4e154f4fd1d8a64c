"""Cluster time on whole hosts in virtual time: leader changes, restarts and wrong wall clocks."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.time import EPOCH_S
from quorate.core.group import request_id_expiry, time_keeper
from quorate.core.group.cluster_time import ClusterTime
from quorate.core.machine.timekeeping import TimeRecord
from quorate.core.system.clock import SystemClock
from quorate.hosts.node.runtime import runtime
from quorate.hosts.node.runtime.runtime import Runtime
from tests.hosts.runs.hosts import pause
from tests.inspection import kv_deadline_ms
from tests.scenarios import FAST, run_scenario

DAY_S = 24 * 3600
YEAR_S = 365 * DAY_S


class OwnClocks(VirtualCluster):
    """Each host reads the wall clock of its own machine."""

    def make(self, host_id, **more):
        host = super().make(host_id, **more)
        own = SimpleNamespace(monotonic=self.incarnation.monotonic, wall=clock(self, host_id).wall)
        host.dependencies = replace(host.dependencies, clock=own)
        return host


def on_own_clocks(test, count, wrong=()):
    """Run `test(cluster)`. `wrong` holds (host, seconds) of clocks that are wrong at bootstrap."""

    async def scenario():
        cluster = OwnClocks.local(count, **FAST)
        for host, seconds in wrong:
            clock(cluster, host).jump(seconds)
        async with cluster:
            await test(cluster)

    run_scenario(scenario())


pytestmark = [pytest.mark.slow, pytest.mark.runner(run=on_own_clocks, forward=["count"])]


def clock(cluster, host):
    return cluster.world.machines[host].hardware


def true_ms(cluster):
    return 1000 * (EPOCH_S + cluster.world.queue.now)


def assert_right(cluster):
    for host in cluster.hosts.values():
        time = host.runtime.group.time
        assert abs(time.to_wall_ms(time.now_ms()) - true_ms(cluster)) < 200
        assert time.from_wall_ms(time.to_wall_ms(5)) == 5


async def keys(cluster):
    return [row.key for row in await next(iter(cluster.hosts.values())).kv.range()]


async def restart_all(cluster, down_s, jumps=(), only=None):
    names = list(cluster.hosts)
    for name in names:
        await cluster.kill(name)
    await pause(down_s)
    for name, seconds in jumps:
        clock(cluster, name).jump(seconds)
    for name in only or names:
        await cluster.restart(name)
    await cluster.ready()


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [3, 5])
async def test_time_keeps_its_pace_through_frequent_leader_changes(cluster, /, count):
    await cluster.hosts["a"].kv.put("k", 1, ttl=4)
    began, seen = true_ms(cluster), dict.fromkeys(cluster.hosts, 0)
    while await keys(cluster):
        assert true_ms(cluster) - began < 4500
        leader = await cluster.leader()
        await leader.transfer_leadership(next(h for h in cluster.hosts if h != leader.id))
        await pause(0.1)
        assert_right(cluster)
        for name, host in cluster.hosts.items():
            assert host.runtime.group.time.now_ms() >= seen[name]
            seen[name] = host.runtime.group.time.now_ms()
    assert true_ms(cluster) - began > 3950


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [1, 2, 3, 5])
async def test_a_downtime_counts_when_the_wall_clocks_agree(cluster, /, count):
    await cluster.hosts["a"].kv.put("short", 1, ttl=20)
    await cluster.hosts["a"].kv.put("long", 1, ttl=40)
    await restart_all(cluster, 30)
    assert await keys(cluster) == ["long"]
    assert_right(cluster)
    await pause(7)
    assert await keys(cluster) == ["long"]
    await pause(3.5)
    assert await keys(cluster) == []


def one_wrong_clock(wrong, seconds, moment):
    async def test(cluster):
        await cluster.hosts[wrong].kv.put("short", 1, ttl=10)
        await cluster.hosts[wrong].kv.put("long", 1, ttl=14 * DAY_S)
        if moment == "restart":
            await restart_all(cluster, 1, [(wrong, seconds)])
        elif moment == "running":
            clock(cluster, wrong).jump(seconds)
        if (leader := await cluster.leader()).id != wrong:
            await leader.transfer_leadership(wrong)
        await pause(4)
        assert await keys(cluster) == ["long", "short"], "expired early"
        assert_right(cluster)
        clock(cluster, wrong).repair()
        await pause(6.5)
        assert await keys(cluster) == ["long"]

    on_own_clocks(test, 3, [(wrong, seconds)] if moment == "bootstrap" else ())


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("moment", ["bootstrap", "running", "restart"])
@pytest.mark.parametrize("seconds", [YEAR_S, -YEAR_S])
@pytest.mark.parametrize("wrong", "abc")
def test_one_wrong_clock_changes_nothing(wrong, seconds, moment):
    one_wrong_clock(wrong, seconds, moment)


def test_trusting_the_fastest_clock_is_caught(monkeypatch):
    monkeypatch.setattr(time_keeper, "agreed", lambda readings, quorum: max(readings))
    with pytest.raises(AssertionError, match="expired early"):
        one_wrong_clock("a", YEAR_S, "restart")


@pytest.mark.runner(3, run=on_own_clocks)
async def test_a_downtime_without_agreement_is_never_added_later(cluster, /):
    await cluster.hosts["a"].kv.put("before", 1, ttl=15)
    await restart_all(cluster, 100, [("a", YEAR_S)], only="ab")
    await cluster.hosts["b"].kv.put("after", 1, ttl=30)
    await cluster.restart("c")
    await pause(3)
    assert_right(cluster)
    await restart_all(cluster, 1)
    assert await keys(cluster) == ["after", "before"]
    await pause(12)
    assert await keys(cluster) == ["after"]


@pytest.mark.parametrize("count", [1, 3])
async def test_a_jump_of_all_clocks_moves_the_calendar_and_no_duration(cluster, /, count):
    a = cluster.hosts["a"]
    await a.kv.put("k", 1, ttl=10)
    for name in cluster.hosts:
        clock(cluster, name).jump(YEAR_S)
    await pause(2)
    ahead_ms = a.runtime.group.time.to_wall_ms(a.runtime.group.time.now_ms()) - true_ms(cluster)
    assert abs(ahead_ms - 1000 * YEAR_S) < 200
    await restart_all(cluster, 1)
    for name in cluster.hosts:
        clock(cluster, name).repair()
    await pause(2)
    assert_right(cluster)
    assert await keys(cluster) == ["k"]
    await pause(5.5)
    assert await keys(cluster) == []


@pytest.mark.runner(3, run=on_own_clocks)
async def test_a_restarted_host_counts_a_ttl_from_the_present(cluster, /):
    await cluster.kill("c")
    await pause(20)
    c = await cluster.restart("c")
    await c.kv.put("k", 1, ttl=3)
    await pause(2.5)
    assert await keys(cluster) == ["k"]


def test_an_idle_cluster_writes_one_entry_a_minute_and_no_revision(monkeypatch):
    monkeypatch.setattr(request_id_expiry, "CHECK_S", 1.0)

    async def test(cluster):
        a = cluster.hosts["a"]
        await a.kv.put("k", 1, ttl=YEAR_S)
        await pause(10)
        index, revision = a.runtime.group.machine.applied_index, a.runtime.group.machine.revision
        await pause(61)
        assert (a.runtime.group.machine.applied_index, a.runtime.group.machine.revision) == (
            index + 1,
            revision,
        )

    on_own_clocks(test, 1)


def test_a_new_member_gets_time_and_deadlines_from_a_snapshot(monkeypatch):
    async def test(cluster):
        a = cluster.hosts["a"]
        await cluster.kill("c")
        await a.kv.put("k", 1, ttl=20)
        for number in range(30):
            await a.kv.put("other", number)
        await pause(5)
        c = await cluster.restart("c")
        await cluster.ready()
        assert installed == ["c"]
        await (await cluster.leader()).transfer_leadership("c")
        assert kv_deadline_ms(c.runtime.group.machine, "k") == kv_deadline_ms(
            a.runtime.group.machine, "k"
        )
        await pause(15.5)
        assert await keys(cluster) == ["other"]
        assert (
            len(
                {
                    host.runtime.group.machine.digest_at(a.runtime.group.machine.applied_index - 1)
                    for host in (a, c)
                }
            )
            == 1
        )

    def note(self, index):
        installed.append(self.host_id)
        install(self, index)

    installed, install, config = [], Runtime.on_snapshot_installed, runtime.raft_config_of
    short = {"trailing_entries": 4, "compact_slack_entries": 2}
    monkeypatch.setattr(Runtime, "on_snapshot_installed", note)
    monkeypatch.setattr(runtime, "raft_config_of", lambda given: replace(config(given), **short))
    on_own_clocks(test, 3)


def test_request_ids_age_across_restarts(monkeypatch):
    monkeypatch.setattr(request_id_expiry, "CHECK_S", 1.0)
    monkeypatch.setattr(request_id_expiry, "KEPT_S", 20.0)

    async def test(cluster):
        await cluster.hosts["a"].kv.put("k", 1, request_id="r")
        for restarts in range(7):
            assert restarts > 2 or cluster.hosts["a"].runtime.group.machine.requests_size_bytes
            await pause(8)
            await restart_all(cluster, 0.1)
        await pause(2)
        assert cluster.hosts["a"].runtime.group.machine.requests_size_bytes == 0

    on_own_clocks(test, 1)


@pytest.mark.parametrize(("offset_ms", "shown_ms"), [(346, 0), (-346, -346), (60_000, 60_000)])
def test_a_small_lag_does_not_change_the_times_that_programs_see(offset_ms, shown_ms):
    time = ClusterTime(SystemClock(), lambda: TimeRecord(era=1, ms=5, wall_offset_ms=offset_ms))
    assert time.to_wall_ms(3_000_000) == 3_000_000 + shown_ms
    assert time.from_wall_ms(3_000_000 + shown_ms) == 3_000_000
