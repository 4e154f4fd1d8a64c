"""Data from a released cluster can be recovered from a survivor, and restored from a backup."""

import asyncio
import json
from pathlib import Path

import pytest

import quorate
from quorate import Cluster, Host
from tests import fair_time
from tests.released import contents
from tests.released.support import ARCHIVES, unpack
from tests.scenarios import FAST, run_real


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name)
def test_a_released_hosts_folder_goes_on_alone_and_its_backup_shows_the_same(
    archive: Path, tmp_path: Path, monkeypatch
) -> None:
    fair_time.install_wall_clock(monkeypatch)
    unpack(archive, tmp_path)
    shown = json.loads((tmp_path / "shown.json").read_text(encoding="utf-8"))["a"]
    assert quorate.recover(tmp_path / "a").lost == ("b", "c")

    async def read(host: Host) -> object:
        host.agents.register(contents.Cart)
        await host.ready(10)
        return await contents.read(host)

    async def scenario() -> None:
        host = Host("a", data=tmp_path / "a", **FAST)
        await host.start()
        try:
            assert await read(host) == shown
            await host.backup(tmp_path / "all.backup")
        finally:
            await host.kill()
        new = Cluster.local(2, folder=tmp_path / "new", **FAST)
        folders = [new.folder / name for name in new.peers]
        await asyncio.to_thread(quorate.restore, tmp_path / "all.backup", folders, peers=new.peers)
        async with new:
            for host in new.hosts.values():
                assert await read(host) == shown

    run_real(scenario())
