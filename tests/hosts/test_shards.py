"""`singleton` and `shards` on hosts with default settings, in virtual time."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack, suppress
from functools import partial
from random import Random

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.machine import commands
from quorate.core.machine.shards import ShardTable
from quorate.hosts.operations.formatting import tables
from tests.core.coordination.test_discovery import freeze, on_three
from tests.hosts.runs.hosts import pause


class Fleet:
    """The members of one group of shards, and what each runs."""

    def __init__(self, count):
        self.count = count
        self.owners, self.tokens, self.members, self.starts = {}, Counter(), {}, 0

    def join(self, member, host, ttl=None):
        work = partial(self._work, member)
        serving = host.shards("fleet", self.count, work, ttl=ttl)
        self.members[member] = asyncio.ensure_future(serving)

    async def leave(self, *members):
        for member in members or list(self.members):
            self.members[member].cancel()
            with pytest.raises(asyncio.CancelledError):
                await self.members.pop(member)

    async def _work(self, member, shard, token):
        assert shard not in self.owners
        assert token > self.tokens[shard]
        self.owners[shard], self.tokens[shard] = member, token
        self.starts += 1
        try:
            await asyncio.Event().wait()
        finally:
            await pause(0.1)
            del self.owners[shard]

    def check(self):
        assert sorted(self.owners) == list(range(self.count))
        loads = [list(self.owners.values()).count(member) for member in self.members]
        assert max(loads) - min(loads) <= 1


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize(("hosts", "count"), [(1, 1), (1, 5), (3, 12), (5, 37)])
def test_joins_and_leaves_move_only_the_shards_that_must_move(hosts, count):
    async def scenario():
        fleet, rng = Fleet(count), Random(count)
        async with VirtualCluster.local(hosts) as cluster:
            for number in range(25):
                before, starts = dict(fleet.owners), fleet.starts
                if len(fleet.members) > 1 and rng.random() < 0.4:
                    member = rng.choice(list(fleet.members))
                    least = list(before.values()).count(member)
                    await fleet.leave(member)
                else:
                    fleet.join(number, rng.choice(list(cluster.hosts.values())))
                    least = count // len(fleet.members)
                await pause(1)
                fleet.check()
                assert fleet.starts - starts == least
            await fleet.leave()
            await pause(1)
            assert (await cluster.hosts["a"].request("shards.list"))["groups"] == []

    run(scenario())


def test_a_thousand_shards_cost_a_lease_for_each_member_and_a_few_commands(monkeypatch):
    exchange, commands_seen = ShardTable.exchange, []
    monkeypatch.setattr(
        ShardTable, "exchange", lambda *args: commands_seen.append(1) or exchange(*args)
    )

    @on_three
    async def scenario(cluster, a, b, c):
        fleet = Fleet(1000)
        await pause(1)
        leases = len(a.runtime.group.machine.leases())
        for host in (a, b, c):
            commands_seen.clear()
            fleet.join(host.id, host)
            await pause(2)
            fleet.check()
            assert len(commands_seen) / 3 <= 10
        assert len(a.runtime.group.machine.leases()) == leases + 3
        listed = await a.request("shards.list")
        assert tables.shards(listed).split()[4:] == [
            *("fleet", "1000", "a", "0-333"),
            *("fleet", "1000", "b", "500-832"),
            *("fleet", "1000", "c", "334-499,", "833-999"),
        ]
        assert (await a.request("elections.list"))["elections"] == []
        await fleet.leave()

    scenario()


def test_the_elections_of_groups_are_reserved_and_older_ones_are_skipped(monkeypatch):
    @on_three
    async def scenario(cluster, a, b, c):
        with pytest.raises(quorate.UsageError, match="quorate's own"):
            a.election("quorate.shards/fleet#0").campaign()
        monkeypatch.setattr("quorate.core.machine.argument_checks.election", lambda _: None)
        async with AsyncExitStack() as campaigns:
            for name in ("", "#", "a", "a#leader", "a#\N{ARABIC-INDIC DIGIT THREE}", "z#z"):
                await campaigns.enter_async_context(
                    a.election(f"quorate.shards/{name}").campaign("x")
                )
            (fleet := Fleet(2)).join("b", b)
            await pause(1)
            listed = await a.request("shards.list")
            assert [group["name"] for group in listed["groups"]] == ["fleet"]
            await fleet.leave()

    scenario()


@on_three
async def test_a_stopping_host_hands_over_at_once_and_raises_stopped(cluster, a, b, c):
    starts, now = [], asyncio.get_running_loop().time

    async def work(host):
        starts.append((host.id, now()))
        try:
            await asyncio.Event().wait()
        finally:
            await host.kv.put("goodbye", host.id)  # it still holds the singleton

    first = asyncio.ensure_future(b.singleton("one", partial(work, b)))
    await pause(1)
    second = asyncio.ensure_future(a.singleton("one", partial(work, a)))
    await pause(1)
    began = now()
    await b.stop()
    await pause(1)
    assert [host for host, _ in starts] == ["b", "a"]
    assert starts[1][1] - began < 1
    assert await a.kv.get("goodbye") == "b"
    with pytest.raises(quorate.Stopped):
        await first
    second.cancel()


@on_three
async def test_a_task_that_outlives_its_function_stays_fenced(cluster, a, b, c):
    go, tasks = asyncio.Event(), []

    async def late():
        await go.wait()
        await a.kv.put("late", 1)

    async def work():
        tasks.append(asyncio.create_task(late()))

    member = asyncio.ensure_future(a.singleton("one", work))
    await pause(20)
    assert len(tasks) == 1, "a function that has returned is not called again"
    member.cancel()
    await pause(1)
    go.set()
    with pytest.raises(quorate.LockLost, match="singleton 'one'"):
        await tasks[0]
    assert await a.kv.get("late") is None


@on_three
async def test_a_paused_owner_loses_the_singleton_and_joins_again(cluster, a, b, c):
    starts, members = [], {}

    async def work(host):
        starts.append(host.id)
        await asyncio.Event().wait()

    for host in (b, a):
        members[host.id] = asyncio.ensure_future(host.singleton("one", partial(work, host)))
        cluster.loop.processes.give(members[host.id], cluster.loop.processes.of(host))
        await pause(1)
    await freeze(cluster, "b", 15)
    await pause(3)
    assert starts == ["b", "a"]
    members["a"].cancel()
    await pause(1)
    assert starts == ["b", "a", "b"]
    members["b"].cancel()


@on_three
async def test_a_failing_function_is_restarted_logged_and_reported(cluster, a, b, c):
    errors = [quorate.OutcomeUnknown("?"), SystemExit(1), *[ValueError("bad row")] * 8]

    async def work():
        if errors:
            raise errors.pop(0)
        await asyncio.Event().wait()

    member = asyncio.ensure_future(a.singleton("one", work))
    await pause(24)
    assert "singleton 'one'" in str((await a.health()).problems)
    await pause(60)
    assert not errors
    assert await a.health()
    member.cancel()


@on_three
async def test_with_retry_the_last_error_is_raised_and_another_takes_over(cluster, a, b, c):
    calls = []

    async def work(host):
        calls.append(host.id)
        if host is a:
            raise ValueError("bad row")

    failing = asyncio.ensure_future(a.singleton("one", partial(work, a), retry=3))
    await pause(0.05)
    other = asyncio.ensure_future(b.singleton("one", partial(work, b)))
    with pytest.raises(ValueError, match="bad row"):
        await failing
    await pause(1)
    assert calls == ["a", "a", "a", "b"]
    other.cancel()


@on_three
async def test_a_function_that_ignores_its_cancellation_is_ended_at_the_limit(cluster, a, b, c):
    writes = []

    async def work(host):
        while True:
            with suppress(asyncio.CancelledError):
                await host.kv.put("k", 1)
                writes.append(host.id)
                await pause(1)

    async def record():
        writes.append("b")

    stubborn = asyncio.ensure_future(a.singleton("one", partial(work, a)))
    await pause(1)
    other = asyncio.ensure_future(b.singleton("one", record))
    stubborn.cancel()
    await pause(a.settings.drain_timeout_s + 5)
    assert writes[-1] == "b"
    assert stubborn.cancelled()
    other.cancel()


@on_three
async def test_another_count_is_refused_until_the_members_have_left(cluster, a, b, c):
    fleet, larger = Fleet(4), Fleet(8)
    fleet.join("a", a)
    await pause(1)
    with pytest.raises(quorate.UsageError, match="count of 4, not 8"):
        await b.shards("fleet", 8, lambda shard: None)
    assert fleet.starts == 4
    await fleet.leave()
    larger.join("b", b)
    await pause(1)
    larger.check()
    await larger.leave()


def test_a_refused_count_is_logged_because_nobody_may_await_the_call(caplog):
    @on_three
    async def scenario(cluster, a, b, c):
        fleet = Fleet(4)
        fleet.join("a", a)
        await pause(1)
        with pytest.raises(quorate.UsageError):
            await b.shards("fleet", 8, lambda shard: None)
        await fleet.leave()

    scenario()
    assert "shards 'fleet' has ended here" in caplog.text


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
def test_the_count_changes_after_a_restart_that_has_left_leases_behind(hosts):
    async def scenario():
        async with VirtualCluster.local(hosts) as cluster:
            old, new = Fleet(6), Fleet(8)
            for host in cluster.hosts.values():
                old.join(host.id, host)
            await pause(2)
            for host_id in list(cluster.hosts):
                await cluster.kill(host_id)
            await asyncio.gather(*old.members.values(), return_exceptions=True)
            await pause(60)
            for host_id in list(old.members):
                new.join(host_id, await cluster.restart(host_id))
            await pause(20)
            new.check()
            await new.leave()

    run(scenario())


@pytest.mark.parametrize("is_revoked", [False, True])
def test_a_new_count_waits_for_dead_members_with_longer_leases(is_revoked):
    async def scenario():
        async with VirtualCluster.local(5) as cluster:
            old, new = Fleet(6), Fleet(8)
            old.join("d", cluster.hosts["d"], ttl=10)
            await pause(1)
            old.join("e", cluster.hosts["e"], ttl=60)
            await pause(2)
            for host_id in "de":
                await cluster.kill(host_id)
            await asyncio.gather(*old.members.values(), return_exceptions=True)
            a = cluster.hosts["a"]
            if is_revoked:  # the claims then outlast their leases
                [group] = (await a.request("shards.list"))["groups"]
                for member in group["members"]:
                    await a.request("leases.revoke", lease=member["lease"])
            new.join("a", a, ttl=2)
            await pause(70)
            new.check()
            await new.leave()

    run(scenario())


@on_three
async def test_bad_arguments_are_refused_at_once(cluster, a, b, c):
    async def work(shard):
        pass

    for call, text in (
        (a.shards("x", 0, work), "number of shards"),
        (a.shards("x", 4097, work), "number of shards"),
        (a.shards("x", True, work), "number of shards"),
        (a.shards("", 1, work), "empty"),
        (a.shards("x#1", 1, work), "must not contain"),
        (a.shards("x", 1, lambda: None), "the shard's number"),
        (a.shards("x", 1, work, ttl=0), "ttl"),
        (a.shards("x", 1, work, retry=0), "tries"),
        (a.singleton("x", work), "no positional argument"),
        (a.singleton("x", None), "callable"),
    ):
        with pytest.raises(quorate.UsageError, match=text):
            await call


@on_three
async def test_a_late_copy_of_a_release_spares_a_later_grant(cluster, a, b, c):
    lease = await a.leases.grant(10)

    async def exchange(*released):
        command = commands.shards_exchange("x", 1, lease.id, b"owner", released)
        return (await a.runtime.group.propose(command, 64, None))[2][2][0][1]

    first = await exchange()
    second = await exchange((0, first))
    assert second > first
    assert await exchange((0, first)) == second
