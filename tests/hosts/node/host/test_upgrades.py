"""Postponing and finalizing an upgrade, in virtual time. `tests/live/` has the real releases."""

import pytest

import quorate
from quorate.core.group.command_versions import COMMANDS, CommandVersions
from quorate.core.version import COMMAND_VERSION
from quorate.core.wire.peer_metadata import checked
from quorate.hosts.operations.formatting import tables
from tests.hosts.node.host.support import on_cluster
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow

FORMER = COMMAND_VERSION - 1


@pytest.fixture
def old_hosts(monkeypatch):
    """Return the set of hosts that announce only `FORMER`."""
    announcement, old = CommandVersions.announcement, set()

    def announce(self):
        return announcement(self) | ({COMMANDS: FORMER} if self._group.host_id in old else {})

    monkeypatch.setattr(CommandVersions, "announcement", announce)
    return old


def versions(cluster):
    return {host.status()["command_version"] for host in cluster.hosts.values()}


@pytest.mark.parametrize("count", [1, 3, 5])
@pytest.mark.runner(run=on_cluster, forward=["count"])
async def test_the_switch_is_automatic_by_default(cluster, /, count):
    await pause(3)
    status = cluster.hosts["a"].status()
    assert versions(cluster) == {COMMAND_VERSION}
    assert status["upgrade_waits_for"] is None
    assert {member["version"] for member in status["members"]} == {quorate.__version__}
    assert await cluster.hosts["a"].finalize_upgrade() == COMMAND_VERSION


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.heavy_combinations
@pytest.mark.parametrize("limit", [4, FORMER])
@pytest.mark.parametrize("count", [1, 3, 5])
def test_a_postponed_cluster_works_until_it_is_finalized(count, limit, old_hosts):
    async def test(cluster):
        host = list(cluster.hosts.values())[-1]
        await host.kv.put("short", 1, ttl=5, request_id="r")
        await pause(70)
        job = await host.queue("q").put(21)
        assert versions(cluster) == {FORMER}, "a limit below the floor counts as the floor"
        assert await host.kv.get("short") is None
        assert await host.health(), "a postponed upgrade is not a problem"
        assert "run `quorate upgrade finalize`" in tables.status(host.status())

        assert await host.finalize_upgrade() == COMMAND_VERSION
        await pause(1)
        assert versions(cluster) == {COMMAND_VERSION}
        async for taken in host.queue("q").take(wait=False):
            await taken.done(42)
        assert await job == 42
        restarted = await cluster.restart("a")
        await restarted.ready(30)
        await restarted.kv.put("large", bytes(2 << 20))

    on_cluster(test, count, command_version_max=limit)


@pytest.mark.parametrize("leader", "ac")
def test_a_postponement_outlasts_the_only_member_that_asked_for_it(leader, monkeypatch, old_hosts):
    postpone = CommandVersions.postpone
    monkeypatch.setattr(
        CommandVersions,
        "postpone",
        lambda self, limit: postpone(self, limit) if self._group.host_id == "c" else None,
    )

    async def test(cluster):
        await cluster.hosts["b"].transfer_leadership(leader)
        await pause(10)
        await cluster.stop_host("c")
        await pause(3)
        await cluster.hosts["a"].members.remove("c")
        await pause(10)
        assert cluster.hosts["a"].status()["command_version"] == FORMER
        assert await cluster.hosts["a"].finalize_upgrade() == COMMAND_VERSION

    on_cluster(test, 3, command_version_max=FORMER)


def test_finalizing_is_refused_while_a_member_is_old_and_leaves_no_decision(old_hosts):
    old_hosts.add("c")

    async def test(cluster):
        with pytest.raises(quorate.NotCommitted, match="start or upgrade c"):
            await cluster.hosts["a"].finalize_upgrade()
        old_hosts.clear()
        await cluster.restart("c")
        await pause(10)
        assert versions(cluster) == {FORMER}

    on_cluster(test, 3, command_version_max=FORMER)


def test_the_switch_follows_the_last_upgrade_and_excludes_the_previous_release(old_hosts):
    old_hosts.add("c")

    async def test(cluster):
        await pause(10)
        assert versions(cluster) == {FORMER}
        old_hosts.clear()
        await cluster.restart("c")
        await pause(3)
        assert versions(cluster) == {COMMAND_VERSION}
        old_hosts.add("c")
        await cluster.restart("c")
        await pause(2)
        rejected = cluster.hosts["a"].runtime.group.versions.rejected
        assert f"commands of version {COMMAND_VERSION}" in rejected["c"]

    on_cluster(test, 3)


def test_an_absent_member_with_data_holds_back_the_switch(old_hosts):
    old_hosts.add("c")

    async def test(cluster):
        await pause(3)
        for host_id in "cba":
            await cluster.stop_host(host_id)
        for host_id in "ab":
            await cluster.restart(host_id)
        await pause(30)
        assert versions(cluster) == {FORMER}
        assert cluster.hosts["a"].status()["upgrade_waits_for"] == "start or upgrade c"

    on_cluster(test, 3)


@pytest.mark.runner(3, run=on_cluster, command_version_max=COMMAND_VERSION)
async def test_the_longest_handshake_fits_its_limits(cluster, /):
    about = dict(cluster.hosts["a"].runtime.tell())
    assert "address" in about
    checked(about | {"address": "x" * 255})


@pytest.mark.parametrize("limit", [2, 70])
def test_a_limit_that_no_release_has_is_refused(limit):
    with pytest.raises(quorate.ConfigError, match=f"command_version_max = {limit}"):
        quorate.Host("a", data="unused", command_version_max=limit)
