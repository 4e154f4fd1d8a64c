"""The folder of a paused restore requires a release that honours the pause, until it is resumed."""

import pytest

import quorate
from quorate.core.raft.journal import TABLES
from quorate.core.storage.redo_engine import RedoEngine
from quorate.core.version import COMMAND_VERSION
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.backup.environment import Disks
from quorate.hosts.backup.records import PAUSE_VERSION
from quorate.hosts.datadir.folder import LOG, LOG_FORMAT
from tests.scenarios import FAST, run_real

pytestmark = pytest.mark.sockets


def required_version(folder):
    log = RedoEngine(folder / LOG, tables=TABLES, post=None, format_version=LOG_FORMAT)
    try:
        return log.lmdb.store.command_version
    finally:
        log.close()


@pytest.mark.runner(run=run_real)
@pytest.mark.parametrize(
    ("version", "is_marked", "finalizes", "required"),
    [(7, True, False, 0), (9, False, False, 9), (9, True, True, COMMAND_VERSION)],
)
async def test_a_resumed_folder_requires_only_its_command_version(
    tmp_path, monkeypatch, version, is_marked, finalizes, required
):
    folder, peers = tmp_path / "a", {"a": free_addresses(1)[0]}
    settings = {"command_version_max": version, **FAST, "timeout_s": 60}
    async with quorate.Host.open(tmp_path / "old", **settings) as host:
        await host.kv.put("k", 1, ttl=600)
        await host.backup(tmp_path / "backup")
    if not is_marked:  # as 0.3.0 restores it
        monkeypatch.setattr(Disks, "require_commands", lambda *_: None)
    quorate.restore(tmp_path / "backup", [folder], peers=peers, paused=True)
    assert required_version(folder) == (PAUSE_VERSION if is_marked else 0)

    async with quorate.Host("a", data=folder, peers=peers, **settings) as host:
        await host.ready(60)
        if finalizes:
            await host.finalize_upgrade()
    assert required_version(folder) == max(required, PAUSE_VERSION)

    async with quorate.Host("a", data=folder, peers=peers, **settings) as host:
        await host.ready(60)
        await host.resume()
    assert required_version(folder) == required
