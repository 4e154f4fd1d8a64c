"""A removed host says that it was removed."""

import asyncio

import pytest

import quorate
from quorate.hosts.server.health import not_ready_reason
from tests.hosts.node.host.support import Cart, on_cluster, serve
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_real

pytestmark = pytest.mark.sockets


async def says_so(host):
    host.agents.register(Cart)
    for call in (
        lambda: host.kv.put("key", 1),
        lambda: host.kv.get("key"),
        lambda: host.store("notes", consistency="eventual").put("key", 1),
        lambda: host.queue("mail").put(1),
        lambda: host.agents.start(Cart, "cart"),
        lambda: host.ready(1),
    ):
        with pytest.raises(quorate.RemovedFromCluster) as raised:
            await call()
        assert {quorate.NoQuorum, quorate.NoLeader} < set(raised.type.__mro__)  # as in 0.1.0
    assert "was removed" in (await host.health()).text
    assert "was removed" in not_ready_reason(host.status())
    assert [event["kind"] for event in host.runtime.host_log.recent()].count("host.removed") == 1


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("when", ["running", "down"])
@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize("count", [3, 5])
@pytest.mark.runner(run=on_cluster, forward=["count"])
async def test_a_removed_host_says_so_until_it_is_added_again(cluster, /, count, role, when):
    await serve(*cluster.hosts.values())
    leader = await cluster.leader()
    await leader.store("notes", consistency="eventual").put("key", 0)
    member, follower, *_ = (host for host in cluster.hosts.values() if host is not leader)
    removed = leader if role == "leader" else follower
    if when == "down":
        await cluster.kill(removed)
        await pause(2)
    await member.members.remove(removed.id)
    for wait_s in (1, 10):
        await pause(wait_s)
        if when == "running":
            await says_so(removed)
    if when == "running":
        await cluster.kill(removed)
    removed = await cluster.restart(removed.id)
    await pause(2)
    await says_so(removed)

    await member.members.add(removed.id, removed.address)
    await removed.ready()
    await removed.kv.put("key", 2)
    for other in [host for host in cluster.hosts.values() if host is not removed]:
        await cluster.kill(other)
    await pause(5)
    with pytest.raises(quorate.NoQuorum):
        await removed.kv.put("key", 3)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("name", ["x", "c"])
@pytest.mark.runner(4, run=on_cluster)
async def test_a_joining_host_is_not_removed_by_the_configurations_that_it_replays(
    cluster, /, name, restarts
):
    member = cluster.hosts["a"]
    await cluster.kill("d")
    await member.members.remove("d", retry=5)
    await member.members.remove("c", retry=5)
    await cluster.kill("c")
    for number in range(60):
        await member.kv.put(f"key:{number}", bytes(300_000))
    machine = cluster._machine("c")
    machine.disk.wipe(machine.rng)
    joiner = await cluster.restart(name, join=True)
    adding = asyncio.create_task(member.members.add(name, joiner.address, timeout=60))
    node = joiner.runtime.raft.node
    while node.configuration.ids != {"a", "b"} or (node.applied_index < node.configuration_index):
        assert not adding.done() or not node.configuration.is_voter(name)
        await pause(0.001)
    adding.cancel()
    for other in "ab":
        await cluster.kill(other)
    await pause(3)
    if restarts:
        await cluster.kill(name)
        joiner = await cluster.restart(name, join=True)
    assert name not in joiner.configuration
    assert joiner.status()["role"] != "removed"
    with pytest.raises((quorate.NoQuorum, quorate.NoLeader, quorate.Timeout)):
        await joiner.kv.put("key", 1)


@pytest.mark.runner(run=run_real)
async def test_a_host_that_was_down_learns_of_its_removal_in_the_handshake():
    async with quorate.Cluster.local(3, **FAST) as cluster:
        member = cluster.hosts["a"]
        await cluster.kill("c")
        await member.members.remove("c", timeout=30, retry=5)
        while any("c" in host.runtime.mesh.peers for host in cluster.hosts.values()):
            await pause(0.1)
        removed = await cluster.restart("c")
        while removed.status()["role"] != "removed":
            await pause(0.1)
        with pytest.raises(quorate.RemovedFromCluster):
            await removed.kv.put("key", 1)


@pytest.mark.runner(run=run_real)
async def test_a_planned_removal_causes_no_warning_from_the_links(caplog):
    async with quorate.Cluster.local(3, **FAST) as cluster:
        removed = cluster.hosts["c"]
        await cluster.hosts["a"].members.remove("c")
        while not removed.runtime.mesh.is_removed:
            await pause(0.05)
        await pause(0.5)
        assert not [record for record in caplog.records if "removed" in record.getMessage()]
