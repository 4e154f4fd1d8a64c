"""Redo files under power loss at every write, corruption, full or failing disks, and injected
bugs.
"""

import errno
import fcntl
import os
import random
import shutil
import threading
from contextlib import closing

import lmdb
import pytest

from quorate.core.errors import CorruptStorage, StorageFailed, StorageFull, WrongDataFolder
from quorate.core.storage import redo_engine, redo_files, redo_records
from quorate.core.storage.faults import SwitchedFaults
from quorate.core.storage.redo_engine import RedoEngine
from quorate.core.storage.redo_records import BLOCK_BYTES
from tests.core.storage.crash_images import SECTOR_BYTES
from tests.core.storage.storage_tools import TABLES, lmdb_bench, redo_bench

pytestmark = pytest.mark.slow

SEEDS = range(40 if os.environ.get("QUORATE_SOAK") == "1" else 2)


@pytest.fixture(autouse=True)
def small_files(monkeypatch):
    monkeypatch.setattr(redo_engine, "FILE_BYTES_MAX", 10 * BLOCK_BYTES)
    monkeypatch.setattr(redo_engine, "COMMIT_BYTES_MAX", 10 * BLOCK_BYTES // 4)
    monkeypatch.setattr(redo_files, "GROWTH_BYTES", 2 * BLOCK_BYTES)


class OfLmdb(SwitchedFaults):
    """Faults that leave the redo files alone."""

    def before_commit(self):
        if threading.current_thread().name.startswith("storage"):
            super().before_commit()

    def after_commit(self):
        if threading.current_thread().name.startswith("storage"):
            super().after_commit()


def contents(folder):
    with closing(RedoEngine(folder, tables=TABLES, post=None, format_version=1)) as engine:
        return dict(engine.scan("log"))


def files(folder):
    return {name: (folder / name).read_bytes() for name in ("data.mdb", "STORE", *redo_files.NAMES)}


def made_of(image, folder):
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    for name, data in image.items():
        (folder / name).write_bytes(data)
    return folder


def torn(old, new, rng):
    """Some of the sectors of the blocks that were written arrive, and one may be noise."""
    image = bytearray(old.ljust(len(new), b"\0"))
    for block in range(0, len(new), BLOCK_BYTES):
        if image[block : block + BLOCK_BYTES] != new[block : block + BLOCK_BYTES]:
            for at in range(block, block + BLOCK_BYTES, SECTOR_BYTES):
                span = slice(at, at + SECTOR_BYTES)
                ways = (new[span], image[span], rng.randbytes(SECTOR_BYTES))
                image[span] = rng.choices(ways, (6, 3, 1))[0]
    return bytes(image[: rng.choice((len(old), len(new)))])


def change(writer, model, rng):
    model = dict(model)
    for _ in range(rng.randint(1, 3)):
        key, kind = bytes([rng.randint(1, 40)]), rng.random()
        if kind < 0.02:
            writer.delete_range("log", key, None)
            model = {one: value for one, value in model.items() if one < key}
        elif kind < 0.2:
            writer.delete("log", key)
            model.pop(key, None)
        else:
            model[key] = rng.randbytes(rng.choice((0, 100, 100, 900, 5000)))
            writer.put("log", key, model[key])
    return model


def power_losses(seed, tmp_path):
    """LMDB is blocked until released, so in the images it lags as far as possible.
    `test_crash_images.py` covers LMDB's own torn commits.
    """
    rng, disk, model, folder = random.Random(seed), OfLmdb(), {}, tmp_path / "db"
    bench, images = redo_bench(folder, faults=disk), 0
    try:
        for _ in range(60):
            disk.stall()
            engine, before, heard = bench.engine, files(folder), []
            wanted = change(engine.writer(), model, rng)
            engine.commit(heard.append)
            in_file = engine._in_file
            if not in_file:
                disk.resume()
            bench.run_until(heard.__len__)
            after = files(folder)
            assert heard == [None] and dict(engine.scan("log")) == wanted
            assert contents(made_of(after, tmp_path / "image")) == wanted, "an answered one is lost"
            for _ in range(2 * in_file):
                image = before | {n: torn(before[n], after[n], rng) for n in redo_files.NAMES}
                found, images = contents(made_of(image, tmp_path / "image")), images + 1
                assert found in (model, wanted), "neither all nor nothing"
            model = wanted
            if in_file and rng.random() < 0.05:  # continue from the last image
                disk.resume()
                engine.close()
                bench, model = redo_bench(made_of(image, folder), faults=disk), found
            elif rng.random() < 0.3:
                disk.resume()
                bench.run_until(lambda engine=engine: not engine._following)
    finally:
        disk.resume()
        bench.engine.close()
    return images


@pytest.mark.heavy_if(lambda seed: seed > 0)
@pytest.mark.parametrize("seed", SEEDS)
def test_the_power_goes_at_every_write(seed, tmp_path):
    assert power_losses(seed, tmp_path) > 60


def same_file(patch, follow=RedoEngine._follow):
    patch(RedoEngine, "_follow", lambda self: (follow(self), setattr(self, "_file", 0)))


MUTANTS = {
    "a file is written anew before LMDB has it": same_file,
    "no checksum": lambda patch: patch(redo_records, "crc32", lambda *_: 0),
    "one salt for ever": lambda patch: patch(redo_engine.os, "urandom", bytes),
    "records share blocks": lambda patch: patch(redo_records, "BLOCK_BYTES", SECTOR_BYTES),
}


@pytest.mark.parametrize("plant", MUTANTS)
def test_an_injected_fault_is_found(plant, tmp_path, monkeypatch):
    MUTANTS[plant](monkeypatch.setattr)
    with pytest.raises((AssertionError, CorruptStorage, ValueError)):
        power_losses(0, tmp_path)


def test_a_commit_is_one_write_that_waits_for_the_disk(tmp_path, monkeypatch):
    bench, flags, write = redo_bench(tmp_path), [], os.pwrite

    def counted(file, *rest):
        flags.append(fcntl.fcntl(file, fcntl.F_GETFL) & os.O_DSYNC)
        return write(file, *rest)

    monkeypatch.setattr(os, "pwrite", counted)
    with closing(bench.engine) as engine:
        assert [bench.write(k=b"v") for _ in range(3)] == [None] * 3
        assert (flags, engine.statistics()["commits"]) == ([os.O_DSYNC] * 3, 1)


def test_damage_is_reported_and_the_store_is_unreadable_without_its_redo_files(tmp_path):
    bench = redo_bench(tmp_path / "db")
    assert [bench.write(a=b"1"), bench.write(b=b"2")] == [None] * 2
    image = files(tmp_path / "db")
    bench.engine.commit_blocking()
    bench.engine.close()
    with closing(lmdb_bench(tmp_path / "db").engine) as plain:
        assert len(plain.scan("log")) == 2
    with pytest.raises(WrongDataFolder, match="redo"):
        lmdb_bench(made_of(image, tmp_path / "image"))
    for at in range(33):
        data = bytearray(image["redo.0"])
        data[at] ^= 1
        with pytest.raises(CorruptStorage, match="commit 2, but commit 1 is missing"):
            contents(made_of(image | {"redo.0": data}, tmp_path / "image"))
    del image["redo.0"]
    with pytest.raises(CorruptStorage, match="is missing"):
        contents(made_of(image, tmp_path / "image"))


def write_until_refused(bench):
    for number in range(100):
        if error := bench.write(**{f"k{number}": b"v"}):
            return number, error
    raise AssertionError("nobody was told")


@pytest.mark.parametrize("kind", [SwitchedFaults, OfLmdb])
def test_a_full_disk_refuses_and_loses_nothing(tmp_path, kind):
    disk = kind()
    bench = redo_bench(tmp_path / "db", faults=disk)
    with closing(bench.engine):
        assert bench.write(first=b"1") is None
        disk.full = True
        count, error = write_until_refused(bench)
        assert isinstance(error, StorageFull)
        assert len(contents(made_of(files(tmp_path / "db"), tmp_path / "image"))) == count + 1
        disk.full = False
        assert [bench.write(x=b"1"), bench.write(y=b"1")] == [None] * 2
    assert len(contents(tmp_path / "db")) == count + 3


def test_a_file_that_cannot_grow_leaves_the_commit_to_lmdb(tmp_path, monkeypatch):
    def cut_short(file, data, at, write=os.pwrite):
        if at % BLOCK_BYTES:
            raise OSError(errno.ENOSPC, "full")
        return write(file, data[:30], at)

    bench = redo_bench(tmp_path)
    monkeypatch.setattr(os, "pwrite", cut_short)
    with closing(bench.engine):
        assert bench.write(k=b"v" * 99) is None
    assert contents(tmp_path) == {b"k": b"v" * 99}


@pytest.mark.parametrize("kind", [SwitchedFaults, OfLmdb])
def test_a_sync_that_failed_ends_all_writing(tmp_path, kind):
    disk = kind()
    bench = redo_bench(tmp_path, faults=disk)
    with closing(bench.engine):
        disk.fsync_fails = True
        count, error = write_until_refused(bench)
        disk.fsync_fails = False
        assert isinstance(error, StorageFailed) and bench.commit() is error
    assert len(contents(tmp_path)) >= count


def test_a_store_that_cannot_follow_is_reported_and_loses_nothing(tmp_path, monkeypatch):
    def damaged(*_):
        raise lmdb.CorruptedError("a page is of the wrong type")

    bench = redo_bench(tmp_path)
    monkeypatch.setattr(redo_engine, "put_all", damaged)
    with closing(bench.engine):
        count, error = write_until_refused(bench)
    assert isinstance(error, StorageFailed) and len(contents(tmp_path)) == count > 0


def test_a_single_write_reaches_lmdb_by_itself(tmp_path):
    timers = {}
    bench = redo_bench(tmp_path, call_later=timers.__setitem__)
    with closing(bench.engine) as engine:
        assert bench.write(k=b"v") is None and engine.statistics()["redo_bytes"]
        timers[redo_engine.FOLLOW_S]()
        bench.run_until(lambda: not engine.statistics()["redo_bytes"])
        assert engine.get("log", b"k") == b"v"
