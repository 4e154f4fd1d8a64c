"""Errors name the real cause. A lack of permissions, address space or disk space is not reported as
corruption, and no error advises discarding an intact folder.
"""

import errno
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from quorate.core.errors import CorruptStorage, StorageFailed, StorageFull
from quorate.core.storage import committer
from quorate.core.storage.faults import StorageFaults
from quorate.core.storage.file_errors import file_error
from quorate.core.storage.folder import DATA_FILE, LOCK_FILE
from tests.core.storage import limited
from tests.core.storage.storage_tools import lmdb_bench

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[3]


def child_output(scenario: Callable[[Path], None], folder: Path) -> list[str]:
    """What a child of ours printed."""
    child = subprocess.run(
        [sys.executable, "-m", limited.__name__, scenario.__name__, str(folder)],
        capture_output=True,
        text=True,
        cwd=ROOT,
        check=False,
    )
    assert child.returncode == 0, child.stderr
    return child.stdout.splitlines()


def filled(folder: Path) -> Path:
    bench = lmdb_bench(folder)
    assert bench.write(k=b"v") is None
    bench.engine.close()
    return folder


def test_a_process_without_addresses_finds_no_damage(tmp_path: Path) -> None:
    folder = filled(tmp_path / "db")
    [line] = child_output(limited.opened_without_addresses, folder)
    assert line.startswith("StorageFailed")
    assert "ulimit -v" in line
    assert "damaged" not in line
    bench = lmdb_bench(folder)
    assert bench.engine.get("log", b"k") == b"v"
    bench.engine.close()


def test_a_map_that_cannot_grow_for_lack_of_addresses_stays_and_is_read(tmp_path: Path) -> None:
    full, all_there = child_output(limited.grown_without_addresses, tmp_path / "db")
    assert full.startswith("StorageFull")
    assert "ulimit -v" in full
    assert all_there == "True"


def test_a_limit_of_the_files_size_is_a_full_disk_that_ends(tmp_path: Path) -> None:
    before, full, again, after, all_there = child_output(limited.file_limit, tmp_path / "db")
    assert (before, after, all_there) == ("ok", "ok", "True")
    assert full.startswith("StorageFull")
    assert again.startswith("StorageFull")
    assert "ulimit -f" in full


@pytest.fixture
def open_place() -> Iterator[Path]:
    """A folder that other users may enter."""
    with tempfile.TemporaryDirectory() as place:
        Path(place).chmod(0o755)
        yield Path(place)


@pytest.mark.parametrize("closed", [DATA_FILE, LOCK_FILE, ""])
def test_files_of_another_user_are_not_damaged(open_place: Path, closed: str) -> None:
    folder = filled(open_place / "db")
    folder.chmod(0o777)
    for path in folder.iterdir():
        path.chmod(0o666)
    (folder / closed).chmod(0)
    [line] = child_output(limited.of_another_user, folder)
    assert line.startswith("StorageFailed")
    assert (
        f"no permission to access {folder / closed}, which belongs to user {os.geteuid()}" in line
    )
    assert "damaged" not in line


class CutShort(StorageFaults):
    """A commit ends as LMDB ends one whose write was cut short."""

    def before_commit(self) -> None:
        raise OSError(errno.EIO, "Input/output error")


@pytest.mark.parametrize(
    ("next_write", "kind"),
    [
        (errno.EFBIG, StorageFull),
        (errno.EDQUOT, StorageFull),
        (errno.ENOSPC, StorageFull),
        (errno.EIO, StorageFailed),
        (0, StorageFailed),
    ],
)
def test_a_short_write_is_diagnosed_by_the_error_of_the_next_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, next_write: int, kind: type[Exception]
) -> None:
    """A quota or a small disk needs privileges, so the kernel's error is simulated."""
    bench = lmdb_bench(tmp_path / "db", faults=CutShort())

    def pwrite(handle: int, data: bytes, offset: int) -> int:
        if next_write:
            raise OSError(next_write, os.strerror(next_write))
        return len(data)

    with monkeypatch.context() as played:
        played.setattr(os, "pwrite", pwrite)
        outcome = bench.write(k=b"v")
    assert type(outcome) is kind
    assert {path.name for path in (tmp_path / "db").iterdir()} == {
        *(DATA_FILE, LOCK_FILE, "STORE", "lock.mdb")
    }
    bench.engine.close()


def test_without_asking_a_file_limit_is_taken_for_a_broken_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Injected bug: LMDB's error is trusted as it is."""
    monkeypatch.setattr(committer, "reason_of", lambda error, folder: error)
    bench = lmdb_bench(tmp_path / "db", faults=CutShort())
    assert isinstance(bench.write(k=b"v"), StorageFailed)
    bench.engine.close()


def test_every_error_of_the_system_has_a_text_without_damage(tmp_path: Path) -> None:
    for code in errno.errorcode:
        found = file_error(OSError(code, os.strerror(code)), tmp_path)
        assert not isinstance(found, CorruptStorage)
        assert str(tmp_path) in str(found)
        assert "damaged" not in str(found)
