"""Hosts join a recovered cluster whose log once named other members and another group."""

import shutil

import pytest

import quorate
from quorate.core.raft.entries import pack_configuration
from quorate.core.raft.leader import Leadership
from quorate.core.raft.members import Configuration, Member
from quorate.hosts.node.backup import recover
from quorate.hosts.node.backup.restore import write_log
from tests.hosts.client.cluster_support import until
from tests.scenarios import FAST, run_real

pytestmark = pytest.mark.slow

SETTINGS = {**FAST, "timeout_s": 30, "stop_timeout_s": 1, "drain_timeout_s": 0.5}


def go_alone_as_released(survivor, plan, disks, revision_above):
    """Commit c28c9a2 kept the log and appended a configuration with a new group ID."""
    journal = survivor.journal
    term = journal.getCurrentTerm() + 1
    member = Member(survivor.host, "", folder=journal.folder_id)
    journal.setCurrentTerm(term, None)
    alone = pack_configuration(Configuration.of([member], disks.fresh_id()))
    journal.add(alone, journal.last_index + 1, term)
    write_log(survivor.log, journal)


async def groups_of_joiners(folder, names, *, snapshot=False):
    """Recover host a, add hosts, and return a's group with the first group of each of them."""
    async with quorate.Cluster.local(3, folder=folder, **SETTINGS) as cluster:
        a = cluster.hosts["a"]
        await cluster.stop_host("c")
        await a.members.remove("c")
        for number in range(20):  # more than one message of the log carries
            await a.kv.put(f"k/{number}", "x" * 100_000)
        if snapshot:
            await a.snapshot()
    for lost in "bc":
        shutil.rmtree(folder / lost)
    quorate.recover(folder / "a")
    try:
        a = await cluster.restart("a", peers={}, listen=cluster.peers["a"])
        await a.ready(30)
        groups = []
        for name in names:
            host = await cluster.restart(name, peers={}, join=True)
            await a.members.add(name, host.address, role="learner")
            await until(lambda host=host: host.runtime.folder.journal.group)
            groups.append(host.runtime.folder.journal.group)
            if groups[-1] == a.configuration.group:
                await host.ready(30)
                await a.members.promote(name, retry=100)
                await host.kv.put("joined", name)
                assert len(await host.kv.range("k/")) == 20
        return a.configuration.group, groups
    finally:
        await cluster.stop()


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("snapshot", [False, True])
@pytest.mark.parametrize("released", [False, True])
def test_new_hosts_adopt_the_new_group(tmp_path, monkeypatch, released, snapshot):
    if released:
        monkeypatch.setattr(recover, "go_alone", go_alone_as_released)
    group, joined = run_real(groups_of_joiners(tmp_path, "bd", snapshot=snapshot))
    assert joined == [group, group]


def test_injected_bug_the_leader_sends_the_former_groups_entries(tmp_path, monkeypatch):
    monkeypatch.setattr(recover, "go_alone", go_alone_as_released)
    monkeypatch.setattr(Leadership, "_find_recovery", lambda self: 0)
    group, joined = run_real(groups_of_joiners(tmp_path, "d"))
    assert joined != [group]


@pytest.mark.runner(run=run_real)
async def test_the_saved_log_undoes_a_recovery(tmp_path):
    async with quorate.Cluster.local(3, folder=tmp_path, **SETTINGS) as cluster:
        before = await cluster.hosts["a"].kv.put("k", 1)
    done = quorate.recover(tmp_path / "a")
    shutil.rmtree(tmp_path / "a" / "log")
    shutil.move(done.way_back, tmp_path / "a" / "log")
    async with cluster:
        a = cluster.hosts["a"]
        assert await a.kv.get("k") == 1
        assert before.revision < (await a.kv.put("k", 2)).revision < before.revision + 100
