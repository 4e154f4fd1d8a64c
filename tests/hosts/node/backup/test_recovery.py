"""A survivor becomes a group of one and keeps its data, even from a suspected copy."""

import shutil
from pathlib import Path

import pytest

import quorate
from quorate import Cluster, Host, UsageError, WrongDataFolder
from quorate.hosts.agents.directory import host_overrides
from quorate.hosts.node.datadir import diverged
from tests.scenarios import FAST, run_real


@pytest.mark.runner(run=run_real)
async def test_a_doubted_copy_of_a_lost_hosts_folder_can_go_on_alone(tmp_path: Path) -> None:
    async with Cluster.local(3, folder=tmp_path / "old", **FAST) as old:
        a, b, _ = old.hosts.values()
        await a.kv.put("ann", 1)
        await b.store("carts", consistency="eventual").put("ann", 2, wait_for=3)
        group = a.configuration.group
        with pytest.raises(WrongDataFolder, match="in use"):
            quorate.recover(old.folder / "a")
    with pytest.raises(UsageError, match="several hosts"):
        quorate.recover(tmp_path / "old")
    with pytest.raises(WrongDataFolder, match="belongs to host 'a', not to 'b'"):
        quorate.recover(tmp_path / "old" / "a", keep_host="b")

    copy = tmp_path / "copy"
    shutil.copytree(tmp_path / "old" / "a", copy)
    diverged.remember(copy, "two hosts held two states", outvoted=False)
    done = quorate.recover(copy, keep_host="a")
    assert (done.host, done.lost, done.doubt) == ("a", ("b", "c"), "two hosts held two states")
    assert "warning: two hosts held two states" in done.text()
    assert (Path(done.way_back) / "data.mdb").exists()
    async with Host("a", data=copy, **FAST) as host:
        await host.ready(10)
        assert host.configuration.voters == ("a",)
        assert host.configuration.group not in ("", group)
        assert await host.kv.get("ann") == 1
        assert await host.store("carts", consistency="eventual").get("ann") == 2
        await host.store("carts", consistency="eventual").put("ann", 3, consistency="strong")
    with pytest.raises(UsageError, match="it is the only voter of its group"):
        quorate.recover(copy)


@pytest.mark.parametrize("how", ["restore", "recover"])
@pytest.mark.runner(run=run_real)
async def test_a_new_group_keeps_labels_but_no_drains(tmp_path: Path, how: str) -> None:
    async with Cluster.local(3, folder=tmp_path / "recover", **FAST) as old:
        host = old.hosts["a"]
        await host.agents.set_labels({"zone": "eu"})
        await host.agents.drain("a")
        await host.agents.drain("b")
        await host.backup(tmp_path / "backup")
    if how == "restore":
        quorate.restore(tmp_path / "backup", [tmp_path / how / "a"])
    else:
        quorate.recover(tmp_path / how / "a")
    async with Host("a", data=tmp_path / how / "a", **FAST) as host:
        await host.ready(30)
        assert host_overrides.read(host.runtime.group, "a") == {"labels": {"zone": "eu"}}
        assert host_overrides.read(host.runtime.group, "b") == {}


@pytest.mark.runner(run=run_real)
async def test_a_snapshot_of_the_lost_group_is_not_sent_to_a_new_member(tmp_path: Path) -> None:
    async with Cluster.local(3, folder=tmp_path, **FAST) as cluster:
        await cluster.hosts["a"].kv.put("key", "kept")
        await cluster.stop_host("a")
        for _ in range(20):
            await cluster.hosts["b"].kv.put("key", "lost", timeout=10)
        await cluster.hosts["b"].snapshot()
        await cluster.kill("b")
        await cluster.kill("c")
        shutil.copytree(tmp_path / "b/snapshots", tmp_path / "a/snapshots", dirs_exist_ok=True)
        quorate.recover(tmp_path / "a")
        survivor = await cluster.restart("a", peers={})
        await survivor.ready(10)
        new = await cluster.restart("d", join=True, peers={}, listen="127.0.0.1:0")
        await survivor.members.add("d", new.address, timeout=10)
        assert await new.kv.get("key", level="local") == "kept"
