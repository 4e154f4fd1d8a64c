"""Damage anywhere in a data file: a read gives the stored value or raises, and no copy is made."""

import os
import random
import struct
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate.core.errors import CorruptStorage, Overloaded, Stopped, WrongDataFolder
from quorate.core.storage import copier, lmdb_open, pages, verification
from quorate.core.storage.folder import DATA_FILE, newest_meta
from quorate.core.storage.lmdb_reader import LmdbReader
from tests.core.storage.snapshot_hosts import FileSite, send
from tests.core.storage.storage_tools import TABLES, Bench, lmdb_bench

pytestmark = pytest.mark.slow

SECTOR = 512
CASES = 20_000 if os.environ.get("QUORATE_SOAK") else 150
Model = dict[str, dict[bytes, bytes]]


def churn(bench: Bench, model: Model, rng: random.Random, writes: int) -> None:
    """Commit random writes, which leave large records, free pages and outdated copies of pages."""
    writer = bench.engine.writer()
    for _ in range(writes):
        table, key = rng.choice(TABLES), b"key-%04d" % rng.randrange(250)
        if rng.random() < 0.2:
            writer.delete(table, key)
            model[table].pop(key, None)
        else:
            model[table][key] = rng.randbytes(5000 if rng.random() < 0.02 else rng.randrange(120))
            writer.put(table, key, model[table][key])
    assert bench.commit() is None


def filled(folder: Path, seed: int = 0) -> Model:
    model: Model = {table: {} for table in TABLES}
    bench, rng = lmdb_bench(folder), random.Random(seed)
    for writes in (400, 100, 5, 5, 5):
        churn(bench, model, rng, writes)
    bench.engine.close()
    return model


def with_damage(data: bytes, rng: random.Random, page_bytes: int) -> bytes:
    """Zero a sector or flip a bit, most often where a page keeps its structure."""
    damaged = bytearray(data)
    page = rng.randrange(len(data) // page_bytes) * page_bytes
    anywhere = rng.randrange(page_bytes)
    kind = rng.randrange(5)
    if kind == 0:
        at = page + anywhere // SECTOR * SECTOR
        damaged[at : at + SECTOR] = bytes(SECTOR)
        return bytes(damaged)
    node = struct.unpack_from("<H", data, page + 16 + 2 * rng.randrange(3))[0]
    in_node = (node + rng.randrange(18)) % page_bytes
    in_meta = rng.randrange(2) * page_bytes + rng.randrange(pages.META_BYTES)
    at = (page + anywhere, page + rng.randrange(24), page + in_node, in_meta)[kind - 1]
    damaged[at] ^= 1 << rng.randrange(8)
    return bytes(damaged)


def wrong_answers(engine: Any, model: Model, rng: random.Random) -> Iterator[str]:
    for table, records in model.items():
        rows = sorted(records.items())
        for key in (b"key-%04d" % number for number in range(250)):
            with suppress(CorruptStorage):
                if engine.get(table, key) != records.get(key):
                    yield f"get {table} {key!r}"
        for _ in range(10):
            start, stop = sorted(b"key-%04d" % rng.randrange(260) for _ in range(2))
            reverse, limit = rng.random() < 0.5, rng.choice((1, 7, None))
            expected = [row for row in rows if start <= row[0] < stop][:: -1 if reverse else 1]
            with suppress(CorruptStorage):
                if (
                    engine.scan(table, start, stop, reverse=reverse, limit=limit)
                    != expected[:limit]
                ):
                    yield f"scan {table} {start!r} {stop!r}"


def wrong_answers_after(folder: Path, data: bytes, model: Model) -> list[str]:
    (folder / DATA_FILE).write_bytes(data)
    try:
        bench = lmdb_bench(folder)
    except CorruptStorage, WrongDataFolder:
        return []
    with closing(bench.engine):
        return list(wrong_answers(bench.engine, model, random.Random(0)))


def copy(bench: Bench, path: Path | None) -> Exception | None:
    outcomes: list[Exception | None] = []
    bench.engine.copy_to(path, outcomes.append)
    bench.run_until(lambda: bool(outcomes))
    return outcomes[0]


def hide(folder: Path, key: bytes) -> None:
    """Change a key in place, so that LMDB no longer finds it."""
    with (folder / DATA_FILE).open("r+b") as file:
        data = file.read().replace(key, key[:-1] + bytes([key[-1] ^ 0x40]))
        file.seek(0)
        file.write(data)


def test_no_read_is_wrong_after_seeded_damage(tmp_path: Path) -> None:
    model = filled(tmp_path)
    data = (tmp_path / DATA_FILE).read_bytes()
    page_bytes = newest_meta(tmp_path / DATA_FILE).page_size_bytes
    for seed in range(CASES):
        damaged = with_damage(data, random.Random(seed), page_bytes)
        assert wrong_answers_after(tmp_path, damaged, model) == [], f"seed {seed}"


def test_the_check_catches_a_reader_that_ignores_damage(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    model = filled(tmp_path)
    hide(tmp_path, min(model["log"]))
    data = (tmp_path / DATA_FILE).read_bytes()
    assert wrong_answers_after(tmp_path, data, model) == []
    monkeypatch.setattr(LmdbReader, "note_damage", lambda self, damage: None)
    assert wrong_answers_after(tmp_path, data, model)


@pytest.mark.parametrize("slot", [0, 1])
def test_a_damaged_transaction_number_does_not_undo_a_commit(tmp_path: Path, slot: int) -> None:
    model = filled(tmp_path)
    data = (tmp_path / DATA_FILE).read_bytes()
    at = slot * newest_meta(tmp_path / DATA_FILE).page_size_bytes + pages.META_BYTES - 8
    for bit in range(4):
        damaged = bytearray(data)
        damaged[at] ^= 1 << bit
        assert wrong_answers_after(tmp_path, bytes(damaged), model) == []


def test_a_key_that_damage_has_moved_down_is_not_reported_as_missing(tmp_path: Path) -> None:
    bench = lmdb_bench(tmp_path)
    assert bench.write(key_1_x=b"1", key_2_x=b"2", key_3_x=b"3") is None
    bench.engine.close()
    hide(tmp_path, b"key_2_x")
    with closing(lmdb_bench(tmp_path).engine) as engine:
        with pytest.raises(CorruptStorage):
            engine.get("log", b"key_2_x")
        assert engine.get("log", b"key_3_x") == b"3"


def test_a_damaged_table_name_does_not_empty_the_table(tmp_path: Path) -> None:
    filled(tmp_path)
    hide(tmp_path, b"meta")
    with pytest.raises(CorruptStorage, match="Keep the folder"):
        lmdb_bench(tmp_path)


def test_a_damaged_file_serves_and_takes_its_other_keys(tmp_path: Path) -> None:
    model = filled(tmp_path)
    key = max(model["log"])
    hide(tmp_path, model["log"].pop(key)[:20])
    bench = lmdb_bench(tmp_path)
    with closing(bench.engine) as engine:
        with pytest.raises(CorruptStorage, match=key.hex()):
            engine.get("log", key)
        assert {name: engine.get("log", name) for name in model["log"]} == model["log"]
        assert engine.get("log", b"added") is None
        assert bench.write(added=b"1") is None
        assert engine.get("log", b"added") == b"1"


def test_a_large_file_proves_each_read_until_it_is_verified(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lmdb_open, "VERIFY_AT_OPEN_BYTES_MAX", 0)
    model = filled(tmp_path)
    hide(tmp_path, min(model["log"]))
    bench = lmdb_bench(tmp_path)
    with closing(bench.engine) as engine:
        assert not engine.store.is_verified
        assert list(wrong_answers(engine, model, random.Random(0))) == []
        assert isinstance(copy(bench, None), CorruptStorage)
        assert engine.store.is_verified


def test_a_verification_in_a_thread_ends_when_it_is_cancelled(tmp_path: Path) -> None:
    filled(tmp_path)
    cancelled = threading.Event()
    cancelled.set()
    with closing(lmdb_bench(tmp_path).engine) as engine, engine.store.env.begin() as transaction:
        meta = engine.store.meta_of(transaction)
        with pytest.raises(quorate.Stopped):
            verification.find_damage(engine.store.file.fileno(), meta, cancelled)


@pytest.mark.parametrize("how", ["thread", "process", "broken process"])
def test_later_damage_is_not_copied(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, how: str
) -> None:
    if how != "thread":
        monkeypatch.setattr(verification, "THREAD_BYTES_MAX", 0)
    if how == "process":
        monkeypatch.setattr(verification.pages, "Pages", None)
    if how == "broken process":
        monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))
    model = filled(tmp_path / "db")
    bench = lmdb_bench(tmp_path / "db")
    with closing(bench.engine) as engine:
        assert copy(bench, tmp_path / "intact") is None
        hide(tmp_path / "db", min(model["log"]))
        assert isinstance(copy(bench, tmp_path / "damaged"), CorruptStorage)
        assert not (tmp_path / "damaged").exists()
        assert list(wrong_answers(engine, model, random.Random(0))) == []


def test_closing_ends_a_verification(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "slow.py").write_text("import time; time.sleep(600)")
    monkeypatch.setattr(verification, "THREAD_BYTES_MAX", 0)
    monkeypatch.setattr(pages, "__file__", str(tmp_path / "slow.py"))
    bench = lmdb_bench(tmp_path / "db")
    outcomes: list[Exception | None] = []
    bench.engine.copy_to(None, outcomes.append)
    bench.engine.close()
    bench.run_until(lambda: bool(outcomes))
    assert isinstance(outcomes[0], Stopped)


def test_a_write_that_meets_a_damaged_page_fails_its_commit(tmp_path: Path) -> None:
    model = filled(tmp_path)
    key = min(model["log"])
    data = bytearray((tmp_path / DATA_FILE).read_bytes())
    page_bytes = newest_meta(tmp_path / DATA_FILE).page_size_bytes
    for at in range(0, len(data), page_bytes):
        if model["log"][key] in data[at : at + page_bytes]:
            data[at : at + SECTOR] = bytes(SECTOR)
    (tmp_path / DATA_FILE).write_bytes(data)
    bench = lmdb_bench(tmp_path)
    with closing(bench.engine) as engine:
        engine.writer().put("log", key, b"new")
        assert isinstance(bench.commit(), CorruptStorage)


@pytest.mark.parametrize("is_checked", [True, False])
def test_writes_do_not_turn_a_damaged_page_into_wrong_answers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_checked: bool
) -> None:
    if not is_checked:  # the injected bug
        monkeypatch.setattr(LmdbReader, "check_last_commit", lambda self: None)
    model = filled(tmp_path, 3)
    if newest_meta(tmp_path / DATA_FILE).page_size_bytes != 4096:
        pytest.skip("the seed depends on the page size")
    damaged = with_damage((tmp_path / DATA_FILE).read_bytes(), random.Random(257), 4096)
    (tmp_path / DATA_FILE).write_bytes(damaged)
    bench = lmdb_bench(tmp_path)
    with closing(bench.engine) as engine:
        churn(bench, model, random.Random(257), 300)
        assert any(wrong_answers(engine, model, random.Random(0))) != is_checked
    if is_checked:
        with pytest.raises(CorruptStorage, match="has spread"):
            lmdb_bench(tmp_path)


def test_a_damaged_key_of_a_branch_is_not_confined_to_one_page(tmp_path: Path) -> None:
    filled(tmp_path)
    data = bytearray((tmp_path / DATA_FILE).read_bytes())
    page_bytes = newest_meta(tmp_path / DATA_FILE).page_size_bytes
    for at in range(2 * page_bytes, len(data), page_bytes):
        if data[at + 10] == 1:  # a branch: raise the key of its second child
            node = at + struct.unpack_from("<H", data, at + 18)[0]
            data[node + 8 + len(b"key-000")] += 1
    (tmp_path / DATA_FILE).write_bytes(data)
    with pytest.raises(CorruptStorage, match="leads to a wrong page"):
        lmdb_bench(tmp_path)


def test_a_healthy_file_is_never_reported_during_writes_and_rewrites(tmp_path: Path) -> None:
    model: Model = {table: {} for table in TABLES}
    bench, rng = lmdb_bench(tmp_path, map_size_bytes=1 << 17), random.Random(1)
    outcomes: list[Exception | None] = []
    with closing(bench.engine) as engine:
        for step in range(60):
            start: Callable[[Any], None] = lambda done: engine.copy_to(None, done)  # noqa: E731
            (engine.rewrite if step % 10 == 5 else start)(outcomes.append)
            if step % 7 == 0:
                engine.writer().delete_range("log", rng.choice((b"", b"key-0100")), None)
            churn(bench, model, rng, rng.choice((1, 300)))
        bench.run_until(lambda: len(outcomes) == 60)
        # A rewrite may outgrow the small map.
        assert [error for error in outcomes if error and not isinstance(error, Overloaded)] == []
        assert engine.damage is None


def test_a_snapshot_that_is_damaged_on_its_sender_is_dropped(tmp_path: Path) -> None:
    source, target = FileSite(tmp_path / "a"), FileSite(tmp_path / "b")
    source.fill(1)
    manifest = source.export(7)
    with next((tmp_path / "a").rglob("*.snap")).open("r+b") as file:
        os.pwrite(file.fileno(), bytes(SECTOR), manifest["size_bytes"] - SECTOR)
    send(source, target, manifest)
    assert isinstance(target.finish(manifest["id"]), CorruptStorage)
    source.run_until(lambda: source.snapshots.latest() is None)
    manifest = source.export(7)
    send(source, target, manifest)
    assert target.finish(manifest["id"]) is None
    source.stop()
    target.stop()


def test_a_snapshot_of_an_unverified_state_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, target = FileSite(tmp_path / "a"), FileSite(tmp_path / "b")
    hide(source.engine.path, source.fill(1)[70][1])
    monkeypatch.setattr(copier, "find_damage", lambda *_: ({}, []))  # as in an earlier release
    manifest = source.export(7)
    send(source, target, manifest)
    assert "fails its checksum" in str(target.finish(manifest["id"]))
    assert target.snapshots.latest() is None
    source.stop()
    target.stop()
