"""The permissions, syncs and failures of an atomic write."""

import os
import stat
from pathlib import Path

import pytest

from quorate.core.storage.atomic_files import write_atomically
from quorate.core.storage.folder import write_durably
from quorate.core.system import platform


def test_a_private_file_is_synced_then_renamed_and_then_its_folder_is_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, seen = tmp_path / "file", []

    def sync_file(descriptor: int) -> None:
        status = os.fstat(descriptor)
        seen.append((stat.S_IMODE(status.st_mode), status.st_size, path.exists()))

    monkeypatch.setattr(platform, "sync_file", sync_file)
    monkeypatch.setattr(platform, "sync_directory", lambda at: seen.append((at, path.exists())))
    write_durably(path, b"new")
    assert seen == [(0o600, 3, False), (tmp_path, True)]


def test_a_report_follows_the_umask(tmp_path: Path) -> None:
    write_atomically(tmp_path / "report", b"", is_report=True)
    (tmp_path / "plain").touch()
    assert (tmp_path / "report").stat().st_mode == (tmp_path / "plain").stat().st_mode


def test_a_failed_write_leaves_only_the_old_file(tmp_path: Path) -> None:
    path = tmp_path / "file"
    write_atomically(path, b"old")
    with pytest.raises(FileExistsError):
        write_atomically(path, b"new", before_rename=lambda _: path.touch(exist_ok=False))
    assert [(file, file.read_bytes()) for file in tmp_path.iterdir()] == [(path, b"old")]
