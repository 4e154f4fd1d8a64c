"""A state of an old command version is raised before any call is served, in virtual time."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group import group
from quorate.core.group.command_versions import COMMANDS, RELEASE, CommandVersions
from quorate.core.machine import ops
from quorate.core.machine.machine import Machine
from quorate.core.version import COMMAND_VERSION_MIN, PREVIOUS_RELEASE
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, lower_floor

OLD_VERSION = 7


@asynccontextmanager
async def stopped_old_cluster(count):
    """Yield a cluster that has postponed its upgrade. Its hosts keep that setting."""
    with pytest.MonkeyPatch.context() as patch:
        lower_floor(patch, OLD_VERSION)
        async with VirtualCluster.local(count, command_version_max=OLD_VERSION, **FAST) as cluster:
            await cluster.hosts["a"].kv.put("old", 1)
            await pause(3)
            assert cluster.hosts["a"].status()["upgrade_waits_for"]
            for host_id in reversed([*cluster.hosts]):
                await cluster.stop_host(host_id)
            patch.undo()
            yield cluster


def announce(monkeypatch, host_id, fields):
    announcement = CommandVersions.announcement
    monkeypatch.setattr(
        CommandVersions,
        "announcement",
        lambda self: announcement(self) | (fields if self._group.host_id == host_id else {}),
    )


@pytest.mark.parametrize(("count", "started"), [(1, "a"), (3, "abc"), (3, "bc"), (5, "ace")])
async def test_calls_wait_until_the_state_is_raised(monkeypatch, count, started):
    apply_batch, early = Machine._apply_batch, set()

    def note_early_commands(machine, session, ack_low, commands, applied):
        if machine.applied_index >= last_old_index and machine.command_version == OLD_VERSION:
            early.update(command[1] for command in commands)
        apply_batch(machine, session, ack_low, commands, applied)

    async def read_version(host):
        assert await host.kv.get("old", timeout=30) == 1
        return host.status()["command_version"]

    async with stopped_old_cluster(count) as cluster:
        hosts = [await cluster.restart(host_id) for host_id in started]
        last_old_index = max(host.status()["last_index"] for host in hosts)
        monkeypatch.setattr(Machine, "_apply_batch", note_early_commands)
        writes = asyncio.gather(*(host.kv.increment("new", timeout=30) for host in hosts))
        versions = await asyncio.gather(*map(read_version, hosts))
        assert sorted(await writes) == [*range(1, len(hosts) + 1)]
        assert early == {ops.OPEN_SESSION, ops.TICK}, "a command came before the raise"
        assert set(versions) == {COMMAND_VERSION_MIN}


def test_injected_bug_calls_are_not_held(monkeypatch):
    monkeypatch.setattr(group, "COMMAND_VERSION_MIN", 0)
    with pytest.raises(AssertionError, match="a command came before the raise"):
        run_test(
            test_calls_wait_until_the_state_is_raised,
            monkeypatch=monkeypatch,
            count=3,
            started="abc",
        )


async def test_a_full_line_of_held_calls_does_not_keep_the_state_from_being_raised():
    async with stopped_old_cluster(1) as cluster:
        host = await cluster.restart("a", waiting_ops_max=10)
        puts = (host.kv.put(f"key{number}", 1, timeout=3) for number in range(10))
        await asyncio.gather(*puts)
        assert len(await host.kv.range("key")) == 10


async def test_a_member_that_missed_the_raise_catches_up():
    async with stopped_old_cluster(3) as cluster:
        for host_id in "ab":
            await cluster.restart(host_id)
        await cluster.hosts["a"].kv.put("new", 2, timeout=30)
        late = await cluster.restart("c")
        assert await late.kv.increment("new", timeout=30) == 3


@pytest.mark.parametrize("obstacle", ["a postponement", "an absent member", "an older member"])
async def test_a_leader_does_not_raise_the_state_where_the_previous_release_would_not(
    monkeypatch, obstacle
):
    if obstacle != "a postponement":
        monkeypatch.setattr(CommandVersions, "store_postponement", lambda _: pause(0))
    async with stopped_old_cluster(3) as cluster:
        if obstacle != "an absent member":
            is_older = obstacle == "an older member"
            announce(monkeypatch, "b", {COMMANDS: OLD_VERSION} if is_older else {})
            await cluster.restart("b", election_min_s=30, election_max_s=60)
        announce(monkeypatch, "c", {RELEASE: PREVIOUS_RELEASE})
        previous = await cluster.restart("c", election_min_s=30, election_max_s=60)
        host = await cluster.restart("a")
        refusal = await asyncio.wait_for(host.wait_stopped(), 20)
        assert isinstance(refusal, quorate.WrongDataFolder)
        assert "quorate upgrade finalize" in str(refusal)
        assert previous.status()["command_version"] == OLD_VERSION


@pytest.mark.parametrize("supported", [COMMAND_VERSION_MIN - 1, "nothing"])
async def test_a_peer_below_the_floor_is_rejected_whatever_the_state(monkeypatch, supported):
    async with stopped_old_cluster(3) as cluster:
        announce(monkeypatch, "c", {COMMANDS: supported})
        host, _ = [await cluster.restart(host_id) for host_id in "ac"]
        with pytest.raises(quorate.Timeout, match=f"cluster to {PREVIOUS_RELEASE} first"):
            await host.ready(10)
        remedies = {problem.remedy for problem in (await host.health()).problems}
        for advice in (host.status()["waits_for"], " ".join(remedies)):
            assert f"cluster to {PREVIOUS_RELEASE} first" in advice and "recover" not in advice
        assert host.status()["command_version"] == OLD_VERSION
