"""A new host joins a running cluster, and never starts a second one."""

import asyncio
from contextlib import nullcontext

import pytest

from quorate import ConfigError, Host, RemovedFromCluster, Timeout, WrongDataFolder
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.chaos.virtual.links import VirtualLinks
from quorate.core.group.command_versions import COMMANDS_MAX
from quorate.core.version import COMMAND_VERSION
from quorate.core.wire import peer_metadata
from quorate.core.wire.handshake import PASSING
from quorate.hosts.node.bootstrap import bootstrap
from quorate.hosts.node.bootstrap.addresses import MEMBER_AT
from quorate.hosts.node.bootstrap.bootstrap import decide
from quorate.hosts.node.membership import voters
from tests.chaos.virtual.support import roles

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("injected", [False, True])
def test_hosts_that_a_cluster_refuses_never_bootstrap(injected, monkeypatch):
    """Injected bug: a refusal counts as no answer."""
    if injected:
        monkeypatch.setattr(VirtualLinks, "refusal", lambda *_: "")

    async def scenario():
        async with VirtualCluster.local(1) as cluster:
            peers = {host_id: f"{host_id}:1" for host_id in "ade"}
            extra = await cluster.restart("d", peers=peers, found=True)
            await cluster.restart("e", peers=peers, found=True)
            await asyncio.sleep(5)
            assert bool(extra.members.list()) == injected
            if not injected:
                with pytest.raises(Timeout, match=r"not a member.*--join ADDRESS"):
                    await extra.ready(1)

    run(scenario())


@pytest.mark.parametrize("injected", [False, True])
def test_a_first_host_that_lost_its_folder_returns_to_its_cluster(injected, monkeypatch):
    """Injected bug: a host without peers bootstraps at once."""

    async def scenario():
        async with VirtualCluster.local(1) as cluster:
            for host_id in "bc":
                await (await cluster.restart(host_id, peers={}, join="a:1")).ready()
            await cluster.hosts["a"].kv.put("kept", 1)
            await asyncio.sleep(3)
            await cluster.kill("a")
            await asyncio.sleep(30)
            if injected:
                monkeypatch.setattr(bootstrap, "LISTEN_S", 0)
            machine = cluster.world.machines["a"]
            machine.disk.wipe(machine.rng)
            a = await cluster.restart("a", peers={}, listen="a:1")
            with pytest.raises(WrongDataFolder) if injected else nullcontext():
                await a.ready()
                await asyncio.sleep(3)
                assert (roles(a), await a.kv.get("kept")) == ("abc/", 1)

    run(scenario())


def test_a_second_cluster_stops_when_the_members_of_the_first_return():
    async def scenario():
        async with VirtualCluster.local(1) as cluster:
            for host_id in "bc":
                await (await cluster.restart(host_id, peers={}, join="a:1")).ready()
            await cluster.hosts["a"].kv.put("kept", 1)
            await asyncio.sleep(3)
            for host_id in "abc":
                await cluster.kill(host_id)
            machine = cluster.world.machines["a"]
            machine.disk.wipe(machine.rng)
            a = await cluster.restart("a", peers={}, listen="a:1")
            await a.ready()
            await a.kv.put("kept", 2)
            for host_id in "bc":
                await cluster.restart(host_id, peers={}, join="a:1")
            await asyncio.sleep(3)
            with pytest.raises(WrongDataFolder, match="created a second cluster"):
                await a.kv.get("kept")
            assert await cluster.hosts["b"].kv.get("kept") == 1
            await cluster.kill("a")
            machine.disk.wipe(machine.rng)
            a = await cluster.restart("a", peers={}, listen="a:1", join=True)
            await a.ready()
            await asyncio.sleep(3)
            assert (roles(a), await a.kv.get("kept")) == ("abc/", 1)

    run(scenario())


def test_the_handshake_has_room_for_all_fields_at_once():
    async def scenario():
        async with VirtualCluster.local(2, command_version_max=COMMAND_VERSION) as cluster:
            runtime = cluster.hosts["a"].runtime
            runtime.folder.journal.set_ticket("t" * 32)
            fields = runtime.tell("b")
            assert {bootstrap.TICKET, bootstrap.VOTER, COMMANDS_MAX} <= fields.keys()
            assert peer_metadata.checked(fields) == fields

    run(scenario())


@pytest.mark.parametrize("decision", ["found", "grown"])
def test_a_deliberate_fresh_start_survives_the_return_of_old_members(decision):
    async def scenario():
        async with VirtualCluster.local(1) as cluster:
            for host_id in "bc":
                await (await cluster.restart(host_id, peers={}, join="a:1")).ready()
            await asyncio.sleep(3)
            for host_id in "abc":
                await cluster.kill(host_id)
            machine = cluster.world.machines["a"]
            machine.disk.wipe(machine.rng)
            a = await cluster.restart("a", peers={}, listen="a:1", found=decision == "found")
            await a.ready()
            if decision == "found":  # once is enough
                await cluster.kill("a")
                a = await cluster.restart("a", peers={}, listen="a:1", found=False)
            if decision == "grown":
                await (await cluster.restart("d", peers={}, join="a:1")).ready()
            await a.kv.put("fresh", 1)
            for host_id in "bc":
                await cluster.restart(host_id, peers={}, join="a:1")
            await asyncio.sleep(10)
            assert "belongs to group" in str(cluster.hosts["b"].runtime.mesh.reachability()["a"])
            assert await a.kv.get("fresh") == 1

            new_hosts = [host for host in cluster.hosts.values() if host.id in "ad"]
            for host in new_hosts:
                [problem] = (await host.health()).problems
                assert (problem.kind, problem.level) == ("split_brain", "critical")
                assert "hosts b and c" in problem.text
            [problem] = (await cluster.hosts["b"].health()).problems
            assert "belongs to group" in problem.text and "Start host" not in problem.remedy
            await cluster.kill("c")
            await asyncio.sleep(2 * bootstrap.RIVAL_S)
            [problem] = (await a.health()).problems
            assert (problem.kind, problem.level) == ("old_members", "warning")
            await cluster.kill("b")
            await asyncio.sleep(bootstrap.RIVAL_S)
            assert (await a.health()).ok

    run(scenario())


def test_a_lone_host_survives_being_added_to_another_cluster_by_mistake():
    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            await asyncio.sleep(10)
            lone = await cluster.restart("d", peers={}, listen="d:1")
            await lone.ready()
            await lone.kv.put("own", 1)
            a = cluster.hosts["a"]
            await a.members.add("d", "d:1", role="learner")
            await asyncio.sleep(10)
            assert "belongs to group" in str(a.runtime.mesh.reachability()["d"])
            assert await lone.kv.get("own") == 1

    run(scenario())


@pytest.mark.parametrize("code", ["unknown", "cluster", "authentication", "wrong_host"])
def test_a_refused_host_is_not_advised_to_bootstrap(code):
    answers = {"b": None, "c": None}
    verdict = decide("a", "mine", answers, ahead=False, waited_s=9.0, refusals={"b": code})
    assert verdict.folders is None
    assert "found" not in verdict.waits_for


def test_hosts_that_join_at_once_become_three_voters_and_learners():
    async def scenario():
        async with VirtualCluster.local(1) as cluster:
            first = cluster.hosts["a"]
            await first.kv.put("colour", "green")
            await cluster.restart("b", peers={}, join="a:1")
            await cluster.restart("c", peers={}, join="a:1")
            await cluster.restart("d", peers={}, join="b:1")  # which is not a member yet
            await cluster.restart("e", peers={}, join="a:1")
            await cluster.ready()
            await asyncio.sleep(1)
            before = roles(first)
            assert list(map(len, before.split("/"))) == [3, 2]
            again = await cluster.restart("d", peers={}, join="b:1")
            await again.ready()
            assert (await again.kv.get("colour"), roles(first)) == ("green", before)

    run(scenario())


@pytest.mark.parametrize("when", ["running", "down"])
def test_a_removed_folder_does_not_rejoin(when):
    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            first = cluster.hosts["a"]
            await (await cluster.restart("d", peers={}, join="a:1")).ready()
            if when == "down":
                await cluster.stop_host("d")
            await first.members.remove("d")
            await asyncio.sleep(6)
            removed = await cluster.restart("d", peers={}, join="a:1")
            with pytest.raises(RemovedFromCluster):
                await asyncio.wait_for(removed.ready(60), 3)
            assert roles(first) == "abc/"

    run(scenario())


def test_a_removed_host_that_was_added_again_while_it_was_down_becomes_ready():
    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            first, removed = cluster.hosts["a"], cluster.hosts["c"]
            await first.members.remove("c")
            with pytest.raises(RemovedFromCluster):
                await asyncio.sleep(1)
                await asyncio.wait_for(removed.ready(60), 1)
            await cluster.stop_host("c")
            adding = asyncio.create_task(first.members.add("c", "c:1", timeout=60))
            await asyncio.sleep(10)
            await (await cluster.restart("c")).ready()
            await adding

    run(scenario())


def test_a_replaced_host_that_still_runs_calls_no_newcomer_removed():
    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            first, replaced = cluster.hosts["a"], cluster.hosts["c"]
            await (await cluster.restart("d", peers={}, join="a:1")).ready()
            await first.members.replace("c", "d", "d:1", timeout=30)
            await asyncio.sleep(10)
            assert (await first.health()).ok
            # A newcomer dials c while it replays a configuration from before the replacement.
            replaying = dict(first.runtime.tell())
            del replaying[MEMBER_AT]
            assert replaced.runtime.mesh.admit("e", replaying).code in PASSING

    run(scenario())


@pytest.mark.parametrize("injected", [False, True])
def test_a_host_that_was_removed_before_it_got_the_log_does_not_rejoin(injected, monkeypatch):
    """Injected bug: used tickets are forgotten."""
    if injected:
        monkeypatch.setattr(voters.VoterRecords, "get", lambda *_: None)

    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            first = cluster.hosts["a"]
            await cluster.restart("d", peers={}, join="a:1")
            for member in "abc":  # as if its advertised address were wrong
                cluster.hosts[member].runtime.mesh.set_override("d", "nowhere:1")
            await asyncio.sleep(2)
            await first.members.remove("d")
            await asyncio.sleep(6)
            removed = await cluster.restart("d", peers={}, join="a:1")
            await asyncio.sleep(2)
            assert roles(first) == ("abc/d" if injected else "abc/")
            if not injected:
                assert "was removed" in str(await first_refusal(removed))

    async def first_refusal(host):
        with pytest.raises(Timeout) as raised:
            await host.ready(0.1)
        return raised.value

    run(scenario())


@pytest.mark.parametrize(("address", "reason"), [("x:1", "nobody listens"), ("d:1", "ID 'd'")])
def test_a_host_that_cannot_join_says_why(address, reason):
    async def scenario():
        async with VirtualCluster.local(1) as cluster:
            host = await cluster.restart("d", peers={}, join=address)
            with pytest.raises(Timeout, match=f"asking the host at {address} .*{reason}"):
                await host.ready(4)

    run(scenario())


@pytest.mark.parametrize("address", ["", "true", "a.example", "0.0.0.0:7401", "a:0", "u:pw@a:1"])
def test_an_invalid_join_address_is_refused(address):
    with pytest.raises(ConfigError, match="join must be True, or the peer address"):
        Host("a", data="unused", join=address)
