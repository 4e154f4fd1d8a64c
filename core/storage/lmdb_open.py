"""Opens an LMDB store: checks the folder, maps the file, verifies the format and opens the tables.

An `OpenStore` is locked and has a verified format and identity. This code runs on the owning
thread, before the storage thread exists.
"""

import json
import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

import lmdb

from quorate.core.errors import UsageError, WrongDataFolder
from quorate.core.storage.checksums import seal, seed_of, unseal
from quorate.core.storage.committer import Transaction, sync_meta_page
from quorate.core.storage.engine import Writer
from quorate.core.storage.file_errors import KEEP_FOLDER, damaged, file_error
from quorate.core.storage.file_identity import file_mark
from quorate.core.storage.folder import (
    DATA_FILE,
    FolderLock,
    Meta,
    check_data_file,
    make_folder,
    read_marker,
    remove_tree,
    sync_folder,
    sync_names,
    write_marker,
)
from quorate.core.storage.lmdb_errors import explain_use
from quorate.core.storage.lmdb_writer import Table
from quorate.core.storage.pages import META_BYTES, Damage, Pages, Verdict
from quorate.core.storage.permissions import FILE_MODE
from quorate.core.storage.redo_records import RedoCheckpoint
from quorate.core.version import COMMAND_VERSION, VERSION

FORMAT_TABLE = "quorate.format"
ENGINE_NAME = "lmdb-0.9"
RECORD_FORMAT = 1
LIB_VERSION = 0
"""Selects LMDB 0.9. py-lmdb 3 bundles two engines with incompatible files."""
REWRITE_PREFIX = "rewrite-"
"""How the name of the folder starts in which `rewrite.py` builds a new data file."""
SPREAD = "spread"
"""The field of the marker that says why no key of the store can be trusted any more."""
VERIFY_AT_OPEN_BYTES_MAX = 64 << 20
"""A larger file is verified after it is opened, because opening blocks the event loop."""

_FORMAT_KEY = b"format"
_REDO = "redo 1"
_COMMANDS, _RELEASE = "commands", "release"
"""The command version that a log needs, and the release that recorded it. The releases that know
neither field refuse the store, and show both in their error.
"""
_IDENTITY_KEY = b"identity"
_ORIGIN_KEY = b"origin"
"""In a rewritten log: {the mark of this file: the mark of the file that it continues}."""


@dataclass(slots=True)
class OpenStore:
    """An open, locked and verified LMDB environment."""

    env: lmdb.Environment
    tables: dict[str, Table]
    lock: FolderLock
    identity: dict[str, str]
    facts: dict[str, object]
    """The store's format record at the time of opening, with the changes of `require_commands`."""
    file: BinaryIO
    """The data file, which `pages.py` reads."""
    damage: dict[str, str]
    """What is known to be damaged, as in `Pages.verify`. It only grows."""
    bad_pages: set[int]
    """The pages that are known to be unreadable."""
    is_verified: bool
    """Whether every page has been looked at, so that tables without `damage` are intact."""

    def meta_of(self, transaction: Transaction) -> bytes:
        """Return the meta page of a read transaction that has just begun."""
        at = transaction.id() % 2 * self.env.stat()["psize"]
        return os.pread(self.file.fileno(), META_BYTES, at)

    @property
    def command_version(self) -> int:
        """The command version that a release needs to open this store, or 0 for any."""
        return _command_version(self.facts)

    def require_commands(self, version: int) -> None:
        """Set the command version, or 0 for any, that the next `put_redo_mark` stores."""
        required = {_COMMANDS: version, _RELEASE: VERSION} if version else {}
        self.facts = _without_commands(self.facts) | required

    @property
    def redo_mark(self) -> RedoCheckpoint | None:
        """The redo mark at the time of opening, or None if the redo files hold nothing newer."""
        if _REDO not in self.facts:
            return None
        salt, number = str(self.facts[_REDO]).split()
        return RedoCheckpoint(bytes.fromhex(salt), int(number))

    def put_redo_mark(self, writer: Writer, mark: RedoCheckpoint | None) -> None:
        """Store the mark in the format record, which makes the first release refuse the store."""
        facts = _without_mark(self.facts)
        if mark is not None:
            facts[_REDO] = f"{mark.salt.hex()} {mark.number}"
        writer.put(FORMAT_TABLE, _FORMAT_KEY, json.dumps(facts, sort_keys=True).encode())

    def file_mark(self, folder: Path) -> str:
        """Return the mark of a log's data file, which changes with a copy but not a rewrite."""
        mark = file_mark(folder / DATA_FILE)
        with self.env.begin() as transaction:
            origin = _read(transaction, self.tables[FORMAT_TABLE][1], _ORIGIN_KEY, folder)
        return str((origin or {}).get(mark, mark))

    def inherit_mark(self, folder: Path, mark: str) -> None:
        """Make `file_mark` return `mark` for this very file. No transaction may be open."""
        origin = {file_mark(folder / DATA_FILE): mark}
        with self.env.begin(write=True) as transaction:
            _write(transaction, self.tables[FORMAT_TABLE][1], _ORIGIN_KEY, origin)
        sync_meta_page(self.env)

    def close(self) -> None:
        self.env.close()
        self.file.close()
        self.lock.free()


def open_store(
    folder: Path,
    *,
    tables: Iterable[str],
    format_version: int,
    identity: Mapping[str, str],
    once: Mapping[str, str],
    map_size_bytes: int,
    behind_redo: bool = False,
    is_trusted: bool = False,
) -> OpenStore:
    """Open or create a store. After an error, nothing is left open.

    The file is verified first, unless it is large or `is_trusted`. Damage that is confined to some
    keys is only recorded.

    Raises `WrongDataFolder`, `CorruptStorage`, `StorageFailed` or `StorageFull`.
    """
    names = tuple(tables)
    if FORMAT_TABLE in names or len(set(names)) != len(names):
        raise UsageError(f"table names must be unique and not {FORMAT_TABLE!r}: {names}")
    make_folder(folder)
    try:
        lock = FolderLock(folder)
    except OSError as error:
        raise file_error(error, folder, "opening") from error
    try:
        store = _open_locked(
            folder,
            names,
            format_version,
            identity,
            once,
            map_size_bytes,
            lock,
            is_trusted=is_trusted,
        )
    except OSError as error:
        lock.free()
        raise file_error(error, folder, "opening") from error
    except BaseException:
        lock.free()
        raise
    if not behind_redo:
        del store.tables[FORMAT_TABLE]
        if store.redo_mark is not None:
            store.close()
            raise WrongDataFolder(f"{folder} has writes in redo files: open it as a RedoEngine")
    return store


def _open_locked(
    folder: Path,
    names: tuple[str, ...],
    format_version: int,
    identity: Mapping[str, str],
    once: Mapping[str, str],
    map_size_bytes: int,
    lock: FolderLock,
    *,
    is_trusted: bool,
) -> OpenStore:
    for leftover in folder.glob(f"{REWRITE_PREFIX}*"):
        remove_tree(leftover)
    marker = read_marker(folder)
    if marker and SPREAD in marker:
        raise damaged(folder / DATA_FILE, str(marker[SPREAD]))
    found = check_data_file(folder, initialised=marker is not None)
    used = 0 if found is None else (found.last_page + 1) * found.page_size_bytes
    is_small = used <= VERIFY_AT_OPEN_BYTES_MAX
    only = None if is_small and not is_trusted else FORMAT_TABLE
    damage, bad_pages = ({}, ()) if found is None else _verify(folder / DATA_FILE, found, only)
    for table in damage.keys() - names:  # a damaged name would make LMDB create an empty table
        raise damaged(folder / DATA_FILE, damage[table])
    try:
        env = lmdb.open(
            str(folder),
            mode=FILE_MODE,
            map_size=max(map_size_bytes, 2 * used),
            max_dbs=len(names) + 8,
            max_spare_txns=4,
            readahead=True,
            meminit=True,
            lib_version=LIB_VERSION,
        )
    except lmdb.Error as error:
        raise explain_use(error, folder, "opening") from error
    try:
        fresh = found is None
        handles = _prepare(env, folder, names, format_version, identity, once, fresh=fresh)
        if marker is None:  # an existing marker means that the folder names are durable
            sync_folder(folder)
            sync_names(folder)
            write_marker(folder, {"engine": ENGINE_NAME, "format_version": format_version})
        file = (folder / DATA_FILE).open("rb")
    except BaseException:
        env.close()
        raise
    known, held, facts = handles
    return OpenStore(
        env, known, lock, held, facts, file, damage, set(bad_pages), is_small or is_trusted
    )


def _verify(path: Path, newest: Meta, only: str | None) -> Verdict:
    with path.open("rb") as file:
        handle = file.fileno()
        metas = [
            Pages(handle, os.pread(handle, META_BYTES, at)) for at in (0, newest.page_size_bytes)
        ]
        try:
            # With a damaged number, the newer meta page could pass for the older one.
            metas[1 - newest.transaction % 2].last_freed()
        except Damage as error:
            raise damaged(path, str(error)) from None
        return metas[newest.transaction % 2].verify(only)


def _prepare(
    env: lmdb.Environment,
    folder: Path,
    names: tuple[str, ...],
    format_version: int,
    identity: Mapping[str, str],
    once: Mapping[str, str],
    *,
    fresh: bool,
) -> tuple[dict[str, Table], dict[str, str], dict[str, object]]:
    """Checks or writes format and identity, and opens every table, in one transaction."""
    try:
        with env.begin(write=True) as transaction:
            about = env.open_db(FORMAT_TABLE.encode(), txn=transaction)
            facts = {"engine": ENGINE_NAME, "record": RECORD_FORMAT, "version": format_version}
            if fresh:
                _write(transaction, about, _FORMAT_KEY, facts)
            found = _read(transaction, about, _FORMAT_KEY, folder)
            _check_format(folder, found and _without_mark(found), facts)
            held = _read(transaction, about, _IDENTITY_KEY, folder) or {}
            known = {**once, **{k: str(v) for k, v in held.items()}}
            merged = _check_identity(folder, known, identity)
            if merged != held:
                _write(transaction, about, _IDENTITY_KEY, merged)
            opened = {
                name: (seed_of(name), env.open_db(name.encode(), txn=transaction))
                for name in (*names, FORMAT_TABLE)
            }
        sync_meta_page(env)
    except lmdb.Error as error:
        raise explain_use(error, folder, "opening") from error
    return opened, merged, found or {}


def _without_mark(facts: Mapping[str, object]) -> dict[str, object]:
    return {name: fact for name, fact in facts.items() if name != _REDO}


def _without_commands(facts: Mapping[str, object]) -> dict[str, object]:
    return {name: fact for name, fact in facts.items() if name not in (_COMMANDS, _RELEASE)}


def _command_version(facts: Mapping[str, object]) -> int:
    return int(str(facts.get(_COMMANDS, 0)))


def _check_format(
    folder: Path, found: dict[str, object] | None, wanted: Mapping[str, object]
) -> None:
    if found is None:
        raise WrongDataFolder(
            f"{folder} holds an LMDB file that this program did not write (it has no "
            f"{FORMAT_TABLE!r} table): choose an empty folder"
        )
    if _command_version(found) > COMMAND_VERSION:
        raise WrongDataFolder(
            f"{folder} was upgraded by quorate {found.get(_RELEASE)} to command version "
            f"{found[_COMMANDS]}, and quorate {VERSION} supports only {COMMAND_VERSION}: install "
            f"the newer release again. {KEEP_FOLDER}"
        )
    if _without_commands(found) != wanted:
        raise WrongDataFolder(
            f"{folder} has store format {found}, this program needs {dict(wanted)}: open it with "
            f"the release that wrote it. {KEEP_FOLDER}"
        )


def _check_identity(
    folder: Path, held: dict[str, str], wanted: Mapping[str, str]
) -> dict[str, str]:
    for name, value in wanted.items():
        if held.get(name, value) != value:
            raise WrongDataFolder(
                f"{folder} belongs to {name} {held[name]!r}, not to {name} {value!r}: give this "
                "host its own folder, or start it under the name the folder belongs to"
            )
    return {**held, **wanted}


def _read(
    transaction: lmdb.Transaction[bytes], about: object, key: bytes, folder: Path
) -> dict[str, object] | None:
    record = transaction.get(key, db=about)  # pyright: ignore[reportArgumentType]
    if record is None:
        return None
    value = unseal(seed_of(FORMAT_TABLE), key, record)
    if value is None:
        raise damaged(
            folder / DATA_FILE, f"the record {key!r} of {FORMAT_TABLE!r} fails its checksum"
        )
    return json.loads(value)


def _write(
    transaction: lmdb.Transaction[bytes], about: object, key: bytes, facts: Mapping[str, object]
) -> None:
    value = json.dumps(facts, sort_keys=True).encode()
    transaction.put(key, seal(seed_of(FORMAT_TABLE), key, value), db=about)  # pyright: ignore[reportArgumentType]
