"""The folders of new hosts are created completely or not at all."""

import asyncio
from pathlib import Path

import pytest

import quorate
from quorate import Cluster, ConfigError, Host, StorageFull, WrongDataFolder
from quorate.core.errors import CorruptStorage
from quorate.core.storage.state_store import StateStore
from quorate.hosts.node.runtime import backup_handler as handler
from tests.hosts.node.backup.support import WHOLE
from tests.scenarios import FAST, run_real


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "small.backup"
    path.write_bytes(WHOLE)
    return path


def left_in(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.rglob("*"))


def test_a_folder_that_holds_something_is_refused_before_anything_is_written(
    file: Path, tmp_path: Path
) -> None:
    (tmp_path / "b").mkdir()
    (tmp_path / "b" / "letter").touch()
    with pytest.raises(WrongDataFolder, match="is not empty"):
        quorate.restore(file, [tmp_path / "a", tmp_path / "b"])
    with pytest.raises(ConfigError, match="would both be host 'a'"):
        quorate.restore(file, [tmp_path / "x" / "a", tmp_path / "y" / "a"])
    with pytest.raises(ConfigError, match="no folder of that name"):
        quorate.restore(file, [tmp_path / "a"], peers={"c": "127.0.0.1:7401"})
    assert left_in(tmp_path) == ["b", "letter", "small.backup"]


@pytest.mark.parametrize("there", [False, True])
def test_nothing_is_left_when_the_file_is_damaged_or_the_disk_is_full(
    file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, there: bool
) -> None:
    new = tmp_path / "new"
    new.mkdir()
    if there:
        (new / "a").mkdir()
    file.write_bytes(WHOLE[:-3])
    with pytest.raises(CorruptStorage, match="cut off"):
        quorate.restore(file, [new / "a", new / "b"])
    assert left_in(new) == ["a"] * there

    def full(store: StateStore) -> None:
        raise StorageFull("no space left; writes resume by themselves")

    file.write_bytes(WHOLE)
    monkeypatch.setattr(StateStore, "flush_blocking", full)
    with pytest.raises(StorageFull, match=r"no room for .*a host's folder takes about") as refused:
        quorate.restore(file, [new / "a", new / "b"])
    assert "by themselves" not in str(refused.value)
    assert left_in(new) == ["a"] * there


def test_no_host_starts_from_a_folder_that_was_not_finished_and_it_can_be_made_again(
    file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Killed(BaseException): ...

    def killed(*_: object) -> None:
        raise Killed

    with monkeypatch.context() as patched:  # as if the process ended there: nothing is cleaned up
        patched.setattr("quorate.hosts.node.backup.environment.Disks.finish", killed)
        patched.setattr("quorate.hosts.node.backup.environment.Disks.empty", lambda *_: None)
        patched.setattr("quorate.hosts.node.backup.restore.remove_tree", lambda _: None)
        with pytest.raises(Killed):
            quorate.restore(file, [tmp_path / "a"])

    async def scenario() -> None:
        with pytest.raises(WrongDataFolder, match="did not finish: run it again"):
            await Host("a", data=tmp_path / "a", **FAST).start()
        quorate.restore(file, [tmp_path / "a"])
        found = list((tmp_path / "a").rglob("*"))
        assert not [path for path in found if path.stat().st_mode & 0o077], "its owner's alone"
        async with Host("a", data=tmp_path / "a", **FAST) as host:
            await host.ready(10)
            assert await host.store("carts", consistency="eventual").get("x") == "tea"

    run_real(scenario())


@pytest.mark.runner(run=run_real)
async def test_data_that_exceeds_one_message_comes_in_parts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handler, "PART_BYTES", 1000)

    async with Cluster.local(3, **FAST) as cluster:
        a = cluster.hosts["a"]
        store = a.store("rare", replicas=1, consistency="eventual")
        for number in range(30):
            await store.put(f"k{number}", f"{number} " * 700)
        info = await a.backup(tmp_path / "all.backup")
        assert info.stores["rare"] == 30
    alone = tmp_path / "one"
    await asyncio.to_thread(quorate.restore, tmp_path / "all.backup", [alone])
    async with Host("one", data=alone, **FAST) as host:
        await host.ready(10)
        for number in range(30):
            assert (
                await host.store("rare", consistency="eventual").get(f"k{number}")
                == f"{number} " * 700
            )
