"""A rewrite shrinks an LMDB file and loses no commit, whatever interrupts it."""

import errno
import os
import random
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.core.errors import Overloaded, Stopped, StorageFailed, StorageFull
from quorate.core.storage import copier, rewrite
from quorate.core.storage.faults import SwitchedFaults
from quorate.core.storage.rewrite import Rewrite
from quorate.core.storage.rollback_detection import RollbackDetector
from tests.core.storage.storage_tools import lmdb_bench, redo_bench

pytestmark = pytest.mark.slow

STEPS = ("_copy", "_on_copied", "_begin", "_catch_up", "_replay", "_rename", "_on_renamed", "_end")


class Load:
    """Random commits to a mostly free store, and the records that it must hold."""

    def __init__(self, bench, seed=0):
        self.bench, self.engine, self.rng = bench, bench.engine, random.Random(seed)
        self.records = {}
        assert bench.write(**{f"junk{n}": bytes(100_000) for n in range(60)}) is None
        self.engine.writer().delete_range("log", b"", None)
        assert self.commit() is None

    def stage(self):
        """Write to the open transaction, and return the records after its commit."""
        writer, records = self.engine.writer(), dict(self.records)
        for _ in range(20):
            key, choice = b"%03d" % self.rng.randrange(300), self.rng.random()
            if choice < 0.8:
                records[key] = self.rng.randbytes(self.rng.choice((10, 3000)))
                writer.put("log", key, records[key])
            elif choice < 0.99:
                records.pop(key, None)
                writer.delete("log", key)
            else:
                records = {k: v for k, v in records.items() if not key <= k < key[:2] + b":"}
                writer.delete_range("log", key, key[:2] + b":")
        return records

    def commit(self):
        records = self.stage()
        error = self.bench.commit()
        if error is None:
            self.records = records
        return error

    def rewrite(self, commit=None):
        """Commit until a rewrite ends, and return its outcome."""
        heard = []
        getattr(self.engine, "lmdb", self.engine).rewrite(heard.append)
        while not heard:
            assert (commit or self.commit)() is None
        return heard[0]

    def check(self):
        assert dict(self.engine.scan("log")) == self.records

    def check_reopened(self, opener=lmdb_bench):
        self.check()
        self.engine.close()
        assert not list(self.engine.path.glob("rewrite-*"))
        self.engine = opener(self.engine.path).engine
        self.check()
        self.engine.close()


def before(monkeypatch, step, action):
    real = getattr(Rewrite, step)

    def hooked(self, *args):
        action()
        return real(self, *args)

    monkeypatch.setattr(Rewrite, step, hooked)


def fail_with(code):
    def fail(*args):
        raise OSError(code, os.strerror(code))

    return fail


@pytest.mark.parametrize("opener", [lmdb_bench, redo_bench])
def test_commits_during_rewrites_are_kept(tmp_path, opener):
    load = Load(opener(tmp_path))
    for _ in range(10):
        assert load.rewrite() is None
        load.check()
    assert (tmp_path / "data.mdb").stat().st_size < 3_000_000
    load.check_reopened(opener)


def test_a_rewrite_that_forgets_commits_is_found(tmp_path, monkeypatch):
    monkeypatch.setattr(Rewrite, "record", lambda self, writer: None)
    load = Load(lmdb_bench(tmp_path))
    with pytest.raises(AssertionError):
        for _ in range(10):
            load.rewrite()
            load.check()
    load.engine.close()


def test_blocking_commits_advance_a_rewrite(tmp_path):
    load = Load(lmdb_bench(tmp_path))

    def commit_blocking():
        load.records = load.stage()
        load.engine.commit_blocking()

    assert load.rewrite(commit_blocking) is None
    load.check_reopened()


def test_an_open_transaction_moves_to_the_new_file_uncommitted(tmp_path):
    load = Load(lmdb_bench(tmp_path))
    writer, staged = load.engine.writer(), load.stage()
    load.engine.rewrite_blocking()
    load.check()
    writer.put("log", b"late", b"1")
    assert load.bench.commit() is None
    load.records = staged | {b"late": b"1"}
    load.check_reopened()


def test_a_backup_copy_outlives_the_file_that_it_reads(tmp_path, monkeypatch):
    load, heard = Load(lmdb_bench(tmp_path / "db")), []
    (tmp_path / "copy").mkdir()
    target = tmp_path / "copy" / "data.mdb"
    before(monkeypatch, "_on_renamed", lambda: load.engine.copy_to(target, heard.append))
    load.engine.rewrite_blocking()
    load.bench.run_until(lambda: heard == [None])
    load.check_reopened(lambda _: lmdb_bench(target.parent))


@pytest.mark.parametrize("step", STEPS)
def test_closing_at_any_step_loses_nothing(tmp_path, monkeypatch, step):
    load, reached, heard = Load(lmdb_bench(tmp_path)), [], []
    before(monkeypatch, step, lambda: reached.append(step))
    before(monkeypatch, "_on_copied", load.commit)
    load.engine.rewrite(heard.append)
    load.bench.run_until(lambda: bool(reached))
    load.check_reopened()
    load.bench.run_until(lambda: bool(heard))
    assert isinstance(heard[0], Stopped)


@pytest.mark.parametrize("where", ["check", "copy", "replay", "rename"])
def test_a_full_disk_leaves_the_store_unchanged_and_usable(tmp_path, monkeypatch, where):
    faults = SwitchedFaults()
    load = Load(lmdb_bench(tmp_path, faults))
    if where == "check":
        monkeypatch.setattr(rewrite, "free_bytes", lambda path: rewrite.RESERVE_BYTES)
    elif where == "copy":
        monkeypatch.setattr(copier.platform, "sync_file", fail_with(errno.ENOSPC))
    elif where == "replay":
        before(monkeypatch, "_on_copied", load.commit)
        before(monkeypatch, "_replay", lambda: setattr(faults, "full", True))
    else:
        monkeypatch.setattr(Path, "replace", fail_with(errno.ENOSPC))
    with pytest.raises(StorageFull, match="is unchanged"):
        load.engine.rewrite_blocking()
    assert not list(tmp_path.glob("rewrite-*"))
    monkeypatch.undo()
    faults.full = False
    assert load.rewrite() is None
    load.check_reopened()


def test_a_rewrite_that_falls_behind_gives_up(tmp_path, monkeypatch):
    load = Load(lmdb_bench(tmp_path))
    monkeypatch.setattr(rewrite, "BACKLOG_BYTES_MAX", 1000)
    assert isinstance(load.rewrite(), Overloaded)
    load.check_reopened()


def test_no_commit_is_acknowledged_after_a_rename_that_may_not_last(tmp_path, monkeypatch):
    load = Load(lmdb_bench(tmp_path))
    monkeypatch.setattr(rewrite, "sync_folder", fail_with(errno.EIO))
    with pytest.raises(StorageFailed, match="cannot be synced"):
        load.engine.rewrite_blocking()
    assert isinstance(load.commit(), StorageFailed)
    load.engine.close()
    load.engine = lmdb_bench(tmp_path).engine
    load.check_reopened()


def test_a_rewritten_log_keeps_its_mark_and_a_copy_does_not(tmp_path):
    def mark_after_rewrite_and_crash(folder):
        log = redo_bench(folder).engine
        seal = RollbackDetector(log)
        seal.renew(running=True)
        log.lmdb.rewrite_blocking()
        log.close()
        return seal.overwritten, log_mark(folder)

    def log_mark(folder):
        log = redo_bench(folder).engine
        try:
            return RollbackDetector(log).mark
        finally:
            log.close()

    mark = log_mark(tmp_path / "log")
    for _ in range(3):
        assert mark_after_rewrite_and_crash(tmp_path / "log") == (False, mark)
    shutil.copytree(tmp_path / "log", tmp_path / "copy")
    assert not log_mark(tmp_path / "copy").startswith(mark)


KILLED = """
import os, signal, sys
from quorate.core.storage.rewrite import Rewrite
from tests.core.storage.storage_tools import lmdb_bench
setattr(Rewrite, sys.argv[2], lambda *args: os.kill(os.getpid(), signal.SIGKILL))
bench = lmdb_bench(sys.argv[1])
for number in range(len(bench.engine.scan("log")), 100_000):
    bench.engine.rewrite(lambda error: None)
    assert bench.write(**{f"{number:06}": bytes(3000)}) is None
    print(number + 1, flush=True)
"""


def test_kill_9_at_each_step_loses_no_acknowledged_commit(tmp_path):
    root, acknowledged = Path(__file__).resolve().parents[3], 0
    for step in (*STEPS, "_finish"):
        child = subprocess.run(
            [sys.executable, "-c", KILLED, str(tmp_path), step],
            capture_output=True,
            env={**os.environ, "PYTHONPATH": str(root)},
            timeout=60,
            check=False,
        )
        assert child.returncode == -9, child.stderr
        acknowledged = max([acknowledged, *map(int, child.stdout.split())])
        engine = lmdb_bench(tmp_path).engine
        keys = [int(key) for key, _ in engine.scan("log")]
        engine.close()
        assert keys in (list(range(acknowledged)), list(range(acknowledged + 1))), step
        assert not list(tmp_path.glob("rewrite-*"))
        acknowledged = len(keys)


@pytest.mark.parametrize("is_linked", [False, True])
def test_an_inherited_descriptor_keeps_no_space_but_a_hard_link_its_data(tmp_path, is_linked):
    load = Load(lmdb_bench(tmp_path / "store"))
    path = load.engine.path / "data.mdb"
    if is_linked:
        (tmp_path / "link").hardlink_to(path)
    with path.open("rb") as inherited:
        assert load.rewrite() is None
        assert bool(inherited.read(1)) == is_linked
    load.check_reopened()
