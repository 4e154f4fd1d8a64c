"""A log whose files were overwritten in place is detected, and an ordinary restart is not."""

import os
import shutil
import subprocess
import time

import pytest

from quorate.core.errors import CorruptStorage, StorageFull
from quorate.core.storage.redo_engine import RedoEngine
from quorate.core.storage.rollback_detection import KEY, RollbackDetector
from quorate.core.system import platform

TICK_S = 0.012
"""File times advance in steps of up to 10 ms."""


def open_log(folder):
    return RedoEngine(folder, tables=["meta"], post=lambda call: None, format_version=1)


def write(log):
    time.sleep(TICK_S)  # tidy-ok: the file system has its own clock
    log.writer().put("meta", b"data", os.urandom(8))
    log.commit_blocking()


def run(folder, *, crash=False, copy_to=None, sealed=True):
    """Open the log, write and close. Returns whether an overwrite was found, and the mark."""
    log = open_log(folder)
    seal = RollbackDetector(log)
    if sealed:
        seal.renew(running=True)
    write(log)
    if copy_to is not None:
        shutil.copytree(folder, copy_to)
        write(log)
    if sealed and not crash:
        seal.renew(running=False)
    log.close()
    time.sleep(TICK_S)  # tidy-ok: the file system has its own clock
    return seal.overwritten, seal.mark


def cp_archive(copy, folder):
    shutil.copytree(copy, folder, dirs_exist_ok=True)


def cp_plain(copy, folder):
    shutil.copytree(copy, folder, dirs_exist_ok=True, copy_function=shutil.copyfile)


def rsync_inplace_delete(copy, folder):
    """Like rsync, skip the files whose size and modification time match."""

    def quick_check(path):
        return path.exists() and (path.stat().st_size, path.stat().st_mtime_ns)

    for path in copy.iterdir():
        if quick_check(path) != quick_check(folder / path.name):
            shutil.copy2(path, folder / path.name)
    for path in folder.iterdir():
        if not (copy / path.name).exists():
            path.unlink()


def tar_overwrite(copy, folder):
    archive = subprocess.run(["tar", "-cC", copy, "."], check=True, capture_output=True).stdout
    subprocess.run(["tar", "-x", "--overwrite", "-C", folder], input=archive, check=True)


def data_file_only(copy, folder):
    shutil.copy2(copy / "data.mdb", folder / "data.mdb")


def chown_recursively(folder):
    for path in (folder, *folder.iterdir()):
        os.chown(path, os.getuid(), os.getgid())
        path.chmod(path.stat().st_mode | 0o060)


@pytest.mark.parametrize(
    "put_back", [cp_archive, cp_plain, rsync_inplace_delete, tar_overwrite, data_file_only]
)
@pytest.mark.parametrize("taken", ["stopped", "crashed", "running", "released"])
@pytest.mark.parametrize("crash", [False, True])
def test_an_older_copy_is_detected_once(tmp_path, put_back, taken, crash):
    folder, copy = tmp_path / "log", tmp_path / "copy"
    if taken == "running":
        _, mark = run(folder, crash=crash, copy_to=copy)
    else:
        _, mark = run(folder, crash=taken == "crashed", sealed=taken != "released")
        shutil.copytree(folder, copy)
        run(folder, crash=crash)
    put_back(copy, folder)
    overwritten, new_mark = run(folder, crash=crash)
    if (taken, put_back) == ("released", rsync_inplace_delete):
        assert not overwritten, "nothing is left of the newer version: the documented limit"
    else:
        assert overwritten and new_mark != mark
    assert run(folder) == (False, new_mark)


def test_restarts_and_crashes_raise_no_alarm(tmp_path):
    first = run(tmp_path, sealed=False)
    assert not first[0]
    for crash in (False, True, True, False, False):
        assert run(tmp_path, crash=crash) == first
    assert len(list(tmp_path.glob("seal.*"))) == 1


def test_a_change_of_owner_is_harmless_after_a_clean_stop(tmp_path):
    first = run(tmp_path)
    if not platform.birth_time_ns(tmp_path):
        pytest.skip("this file system has no birth times")
    chown_recursively(tmp_path)
    assert run(tmp_path, crash=True) == first
    assert run(tmp_path) == first


@pytest.mark.parametrize("step", ["_write", "_seals"])
@pytest.mark.parametrize("error", [KeyboardInterrupt, StorageFull])
def test_an_interrupted_renewal_raises_no_alarm(tmp_path, monkeypatch, step, error):
    first = run(tmp_path)
    log = open_log(tmp_path)
    seal = RollbackDetector(log)

    def fail(*_):
        raise error("injected")

    monkeypatch.setattr(seal, step, fail)
    if error is StorageFull:
        seal.renew(running=True)
    else:
        with pytest.raises(error):
            seal.renew(running=True)
    log.close()
    assert run(tmp_path) == first


def test_without_birth_times_an_older_copy_is_detected(tmp_path, monkeypatch):
    monkeypatch.setattr(platform, "birth_time_ns", lambda path: 0)
    folder, copy = tmp_path / "log", tmp_path / "copy"
    run(folder)
    shutil.copytree(folder, copy)
    assert not run(folder)[0]
    rsync_inplace_delete(copy, folder)
    assert run(folder)[0]


def test_an_unreadable_record_is_corrupt_storage(tmp_path):
    log = open_log(tmp_path)
    log.writer().put("meta", KEY, b"\x01")
    log.commit_blocking()
    with pytest.raises(CorruptStorage, match="seal"):
        RollbackDetector(log)
    log.close()
