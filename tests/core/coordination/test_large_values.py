"""Values in chunks through `kv`, in virtual time. Most tests lower the sizes to a few bytes."""

import asyncio
from contextlib import suppress
from dataclasses import replace

import pytest

import quorate
from quorate import Then
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group import large_values
from quorate.core.machine import limits
from quorate.core.machine.large_values import LargeValues
from quorate.core.machine.store import LARGE
from quorate.core.raft.config import RaftConfig
from tests.core.coordination.support import big, use_every_call
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

AGAIN = quorate.Retry(100, delay=0.05, delay_max=0.2)


@pytest.fixture
def small(monkeypatch):
    monkeypatch.setattr(large_values, "INLINE_BYTES_MAX", 200)
    monkeypatch.setattr(large_values, "CHUNK_BYTES", 100)
    monkeypatch.setattr(limits, "UPLOAD_KEPT_MS", 12_000)
    monkeypatch.setattr(limits, "RELEASED_KEPT_MS", 7_000)


def uploads(host):
    return host.runtime.group.machine.statistics()["large_values"]


def on_hosts(story, count):
    async def scenario():
        async with VirtualCluster.local(count, **FAST) as cluster:
            await story(cluster, cluster.hosts[max(cluster.hosts)])

    run_scenario(scenario())


pytestmark = [pytest.mark.slow, pytest.mark.runner(3, run=on_hosts)]


async def nothing_is_left(cluster):
    await pause(limits.UPLOAD_KEPT_MS / 1000 + 2)
    for host in cluster.hosts.values():
        assert not uploads(host) and not host.runtime.group.machine._store.scan(LARGE)


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
@pytest.mark.runner(run=on_hosts, forward=["hosts"])
async def test_every_call_takes_large_values(cluster, host, /, small, hosts):
    await use_every_call(host.kv)
    await nothing_is_left(cluster)


@pytest.mark.runner(1, run=on_hosts)
async def test_bad_calls_upload_nothing(_, host, /, small):
    for call in (
        lambda: host.kv.put("", big(1)),
        lambda: host.kv.put("k", big(1), ttl=-1),
        lambda: host.kv.put("k", big(1), request_id=""),
        lambda: host.kv.put("k", bytes(limits.LARGE_VALUE_BYTES_MAX)),
        lambda: host.kv.txn(Then(quorate.put("k", big(1)), quorate.put("", 1))),
    ):
        with pytest.raises(quorate.UsageError):
            await call()
    assert not uploads(host)


async def test_a_repeated_request_is_applied_once_and_expiry_releases(cluster, host, /, small):
    first = await host.kv.put("k", big(1), ttl=3, request_id="r")
    assert await cluster.hosts["a"].kv.put("k", big(1), ttl=3, request_id="r") == first
    assert (await host.kv.get_record("k")).version == 1
    lease = await host.leases.grant(5)
    await host.kv.put("leased", big(2), lease=lease)
    await lease.revoke()
    await nothing_is_left(cluster)


def test_reads_are_limited_by_the_real_size(small, monkeypatch):
    monkeypatch.setattr(large_values, "READ_BYTES_MAX", 2500)

    async def story(_, host):
        for key in "abcde":
            await host.kv.put(key, big(key))
        page = await host.kv.range(limit=9)
        assert (len(page), page.after) == (2, "b")
        assert [row.value async for row in host.kv.range()] == [*map(big, "abcde")]
        with pytest.raises(quorate.LimitExceeded, match="fewer keys"):
            await host.kv.get_many([*"abc"])
        for key in "xyz":  # 300 bytes each, and 2,700 with the marks of the tuples
            await host.kv.put(key, [()] * 300)
        assert len(await host.kv.range(after="e", limit=9)) == 1

    on_hosts(story, 1)


@pytest.mark.runner(1, run=on_hosts)
async def test_a_slow_reader_reads_again_and_a_slow_watcher_is_notified(
    _, host, /, small, monkeypatch
):
    watch, load = host.kv.watch("k"), large_values.LargeValueTransfer._load
    await host.kv.put("k", big(1))

    async def late(self, data, left):
        monkeypatch.setattr(large_values.LargeValueTransfer, "_load", load)
        await host.kv.put("k", big(2))
        await pause(10)
        return await load(self, data, left)

    monkeypatch.setattr(large_values.LargeValueTransfer, "_load", late)
    assert await host.kv.get("k") == big(2)
    assert "overwritten or deleted" in str((await anext(watch)).value)
    assert (await anext(watch)).value == big(2)


def interrupted_upload(fault, hosts):
    async def story(cluster, _):
        leader = await cluster.leader()
        writer, reader = [host for host in cluster.hosts.values() if host is not leader][:2]
        old, new = big(1), big(2, 10_000)
        await writer.kv.put("k", old)
        writing = asyncio.ensure_future(writer.kv.put("k", new, retry=AGAIN, timeout=30))
        while len(leader.runtime.group.machine._store.scan(LARGE)) < 30:
            await pause(0.0005)
        assert not writing.done()
        victim = writer if fault == "writer" else leader
        await cluster.kill(victim)
        while not writing.done():
            with suppress(quorate.Unavailable):
                assert await reader.kv.get("k") in (old, new)
            await pause(0.01)
        assert isinstance(writing.exception(), quorate.NotCommitted) == (fault == "writer")
        back = await cluster.restart(victim.id)
        await back.ready(30)
        assert await back.kv.get("k") == (old if fault == "writer" else new)
        await back.kv.delete("k")
        await nothing_is_left(cluster)

    on_hosts(story, hosts)


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize(("fault", "hosts"), [("leader", 3), ("writer", 3), ("leader", 5)])
def test_a_kill_during_an_upload_leaves_a_whole_value_and_no_orphans(small, fault, hosts):
    interrupted_upload(fault, hosts)


def test_a_leader_that_is_cut_off_during_its_upload_catches_up_by_snapshot(small, monkeypatch):
    short = {"trailing_entries": 4, "compact_slack_entries": 1}
    monkeypatch.setattr(RaftConfig, "within", lambda config, _: replace(config, **short))

    async def story(cluster, _):
        leader, network = await cluster.leader(), cluster.world.network
        other = next(host for host in cluster.hosts.values() if host is not leader)
        writing = asyncio.ensure_future(leader.kv.put("lost", big(1, 10_000)))
        while not uploads(other):
            await pause(0.0005)
        for link in network.links.values():
            if leader.id in (link.source, link.target):
                network.block(link, 0)
        with pytest.raises(quorate.NotCommitted):
            await writing
        await other.kv.put("k", big(2, 10_000), retry=AGAIN)
        await pause(3)
        network.heal()
        await pause(3)
        assert sum(host.runtime.raft.sender.sent_count for host in cluster.hosts.values())
        assert await leader.kv.get_many(["k", "lost"]) == {"k": big(2, 10_000)}
        await leader.kv.delete("k")
        await nothing_is_left(cluster)

    on_hosts(story, 3)


async def test_a_host_with_a_full_disk_writes_large_values_and_catches_up(cluster, _, /, small):
    leader = await cluster.leader()
    host = next(host for host in cluster.hosts.values() if host is not leader)
    await host.kv.put("k", big(1))
    disk = cluster.world.machines[host.id].disk.model
    disk.full = True
    await leader.kv.put("k", big(2))
    await pause(1)
    await host.kv.put("k", big(3))
    assert await leader.kv.get("k") == big(3)
    assert await host.kv.get("k", level="local") in (big(1), big(2), big(3))
    disk.full = False
    await pause(10)
    assert await host.kv.get("k") == big(3)
    await host.kv.delete("k")
    await nothing_is_left(cluster)


def test_uploads_that_never_expire_are_found(small, monkeypatch):
    monkeypatch.setattr(LargeValues, "collect", lambda self, now_ms: None)
    monkeypatch.setattr(LargeValues, "next_ms", lambda self: None)
    with pytest.raises(AssertionError, match="uploads"):
        interrupted_upload("writer", 3)


async def test_32_mib_cause_no_election_and_let_other_writes_pass(cluster, _, /):
    leader = await cluster.leader()
    host = next(host for host in cluster.hosts.values() if host is not leader)
    term, value, waits = leader.runtime.group.term, big(1, 32 << 20), []
    writing, clock = asyncio.ensure_future(host.kv.put("k", value)), host.runtime.group.clock
    while not writing.done():
        began = clock.monotonic()
        await host.kv.put("other", 1)
        waits.append(clock.monotonic() - began)
    await writing
    assert await leader.kv.get("k") == value
    assert {host.runtime.group.term for host in cluster.hosts.values()} == {term}
    assert max(waits) < sum(waits) / 10
