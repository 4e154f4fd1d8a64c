"""The folder of a paused restore requires a release that honours the pause, until it is resumed."""

import asyncio

import pytest

import quorate
from quorate.core.machine import commands
from quorate.core.raft.entries import pack_batches
from quorate.core.raft.journal import TABLES
from quorate.core.storage.redo_engine import RedoEngine
from quorate.core.version import COMMAND_VERSION
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.backup.environment import Disks
from quorate.hosts.backup.records import PAUSE_VERSION
from quorate.hosts.datadir.folder import LOG, LOG_FORMAT, DataFolder, completion
from quorate.hosts.settings.config import Settings
from tests.async_tests import run_test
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
    assert required_version(folder) == (PAUSE_VERSION if is_marked else 0), "not marked"

    async with quorate.Host("a", data=folder, peers=peers, **settings) as host:
        await host.ready(60)
        if finalizes:
            await host.finalize_upgrade()
    assert required_version(folder) == max(required, PAUSE_VERSION)

    async with quorate.Host("a", data=folder, peers=peers, **settings) as host:
        await host.ready(60)
        await host.resume()
    assert required_version(folder) == required


def test_injected_bug_a_restore_does_not_mark_the_paused_folder(tmp_path, monkeypatch):
    monkeypatch.setattr(Disks, "require_commands", lambda *_: None)
    with pytest.raises(AssertionError, match="not marked"):
        run_test(
            test_a_resumed_folder_requires_only_its_command_version,
            tmp_path=tmp_path,
            monkeypatch=monkeypatch,
            version=9,
            is_marked=True,
            finalizes=False,
            required=9,
        )


@pytest.mark.runner(run=run_real)
@pytest.mark.parametrize("version", [9, 10])
async def test_a_resumed_folder_requires_the_version_of_its_unapplied_entries(tmp_path, version):
    folder = tmp_path / "a"
    settings = {"command_version_max": 9, **FAST, "timeout_s": 60}
    async with quorate.Host.open(tmp_path / "old", **settings) as host:
        await host.kv.put("k", 1, ttl=600)
        await host.backup(tmp_path / "backup")
    quorate.restore(tmp_path / "backup", [folder], paused=True)

    def open_folder():
        return DataFolder(folder, "a", Settings(), asyncio.get_running_loop())

    # An earlier process stores the entry, so this one knows of it only from the log.
    data = open_folder()
    try:
        entry = pack_batches([commands.encode_batch(1, 0, [], version)])
        data.journal.add(entry, data.journal.last_index + 1, data.journal.last_term)
        await completion(data.journal.flush)
    finally:
        data.close(flush=True)

    data = open_folder()
    try:
        assert data.state.machine.applied_index < data.journal.last_index
        data.end_pause()
        await completion(data.journal.flush)
    finally:
        data.close(flush=True)
    assert required_version(folder) == version, "the mark ignores an entry"


def test_injected_bug_a_resume_ignores_the_unapplied_entries(tmp_path, monkeypatch):
    end_pause = DataFolder.end_pause

    def end_pause_without_the_log(folder):
        with monkeypatch.context() as patch:
            patch.setattr(folder.journal, "entries", lambda *_: [])
            end_pause(folder)

    monkeypatch.setattr(DataFolder, "end_pause", end_pause_without_the_log)
    test = test_a_resumed_folder_requires_the_version_of_its_unapplied_entries
    with pytest.raises(AssertionError, match="the mark ignores an entry"):
        run_test(test, tmp_path=tmp_path, version=10)
