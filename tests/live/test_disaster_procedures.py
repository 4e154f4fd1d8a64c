"""Every disaster procedure of the manual, on a cluster with a history and every feature in use."""

import asyncio
import shutil

import pytest

import quorate
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.node.backup import bootstrap_entry
from tests.hosts.node.backup.features import Features, eventually
from tests.scenarios import FAST, run_real

pytestmark = pytest.mark.processes

SETTINGS = {**FAST, "timeout_s": 40, "agent_lease_s": 3.0, "session_lease_s": 3.0}
SETTINGS |= {"stop_timeout_s": 1, "drain_timeout_s": 0.5}


async def join(cluster, member, name):
    host = await cluster.restart(name, peers={}, join=True, listen=free_addresses(1)[0])
    await member.members.add(name, host.address, timeout=40)


async def settle(cluster):
    """Wait until every running host votes and owns its share of the stores."""
    await cluster.ready(40)

    async def state():
        hosts = cluster.hosts.values()
        rings = {bootstrap_entry.ring_of(host.runtime.group.machine) for host in hosts}
        return {host.configuration.voters for host in hosts}, {r and r[1:] for r in rings}

    names = tuple(sorted(cluster.hosts))
    await eventually(state, ({names}, {(names, None)}))


async def make_history(cluster, features):
    """Replace a member, make snapshots and compact the logs."""
    await features.round(*cluster.hosts.values())
    a = cluster.hosts["a"]
    await join(cluster, a, "x")
    await settle(cluster)
    await cluster.hosts["b"].leave()
    await cluster.stop_host("b")
    await settle(cluster)
    for host in cluster.hosts.values():
        await host.snapshot()
        host.runtime.raft.compact()
    await features.round(*cluster.hosts.values())
    assert all(host.runtime.folder.journal.base_index > 1 for host in cluster.hosts.values())


async def replace_a_disk(cluster, features):
    peers = {name: host.address for name, host in cluster.hosts.items()}
    await cluster.kill("c")
    shutil.rmtree(cluster.folder / "c")
    features.lose_disks(1)
    host = await cluster.restart("c", peers=peers)

    async def votes():
        return host.runtime.raft.node.is_voter

    await eventually(votes, True)


async def move_all_folders(cluster, target):
    names = list(cluster.hosts)
    await cluster.stop()
    cluster.folder = shutil.copytree(cluster.folder, target)
    cluster.peers = dict(zip(names, free_addresses(len(names)), strict=True))
    for name in names:
        await cluster.restart(name)


async def restore(cluster, target, size):
    await cluster.hosts["a"].backup(target.with_suffix(".backup"))
    await cluster.stop()
    cluster.folder = target
    cluster.peers = dict(zip("abcde", free_addresses(size), strict=False))
    folders = [target / name for name in cluster.peers]
    await asyncio.to_thread(
        quorate.restore, target.with_suffix(".backup"), folders, peers=cluster.peers
    )
    for name in cluster.peers:
        await cluster.restart(name)


async def recover_a_host_that_is_behind(cluster, features):
    size = len(cluster.hosts)
    await cluster.kill("a")
    await features.round_to_be_lost(*cluster.hosts.values())
    for name in list(cluster.hosts):
        await cluster.kill(name)
        shutil.rmtree(cluster.folder / name)
    features.lose_disks(size - 1)
    await asyncio.to_thread(quorate.recover, cluster.folder / "a")
    return await cluster.restart("a")


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.runner(run=run_real)
async def test_every_feature_works_after_each_procedure(tmp_path, monkeypatch, size):
    monkeypatch.setattr("tests.scenarios.SCENARIO_S", 600)

    features = Features()
    async with quorate.Cluster.local(size, folder=tmp_path / "first", **SETTINGS) as cluster:

        async def check():

            await settle(cluster)
            await features.round(*cluster.hosts.values())

        await make_history(cluster, features)
        await replace_a_disk(cluster, features)
        await check()
        await move_all_folders(cluster, tmp_path / "moved")
        await check()
        survivor = await recover_a_host_that_is_behind(cluster, features)
        await check()
        for name in ("c", "y"):  # one under the name of a lost member
            await join(cluster, survivor, name)
        await check()
        await restore(cluster, tmp_path / "restored", 8 - size)
        await check()
