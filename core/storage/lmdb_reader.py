"""Reads the last committed state of an LMDB store.

Each call opens a read transaction (well under 1 us, by reusing a spare), copies the results,
verifies their checksums and ends the transaction. No reader pins old pages or outlives a remap.

LMDB reports a key that damage hides as missing. A table that is damaged or not yet verified is
therefore read through `pages.py`, which is about a hundred times slower and proves an absence.
"""

from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

import lmdb

from quorate.core.errors import CorruptStorage, StorageFailed, StorageFull
from quorate.core.storage.checksums import unseal
from quorate.core.storage.committer import Transaction
from quorate.core.storage.engine import Record, no_table
from quorate.core.storage.file_errors import damaged
from quorate.core.storage.folder import DATA_FILE, write_marker
from quorate.core.storage.lmdb_errors import explain_use
from quorate.core.storage.lmdb_open import SPREAD, OpenStore
from quorate.core.storage.pages import END, WHOLE_FILE, Damage, Pages


class LmdbReader:
    """Verified reads. Damage raises `CorruptStorage`, which names the table, key and file."""

    def __init__(self, store: OpenStore, folder: Path) -> None:
        self._store = store
        self._begin = store.env.begin
        self._tables = store.tables
        self._folder = folder
        self._suspects: set[str] = set()
        """The tables that LMDB must not read."""
        self.note_damage({})

    def note_damage(self, damage: dict[str, str]) -> None:
        """Add to the store's damage, and choose how each table is read from now on."""
        store = self._store
        store.damage.update(damage | store.damage)
        is_confined = store.is_verified and WHOLE_FILE not in store.damage
        self._suspects = set(store.damage if is_confined else self._tables)

    def check_last_commit(self) -> None:
        """Distrust the whole file, also after a restart, if LMDB has rewritten a bad page.

        Its split or merge can leave keys on the wrong side of an intact page.
        """
        store, why = self._store, "a write has spread the damage of a page"
        with self._begin() as transaction, suppress(Damage, OSError):
            freed = Pages(store.file.fileno(), store.meta_of(transaction)).last_freed()
            if not store.bad_pages.isdisjoint(freed):
                store.bad_pages.clear()
                self.note_damage({WHOLE_FILE: why})
                write_marker(self._folder, {SPREAD: why})

    def get(self, table: str, key: bytes) -> bytes | None:
        try:
            seed, database = self._tables[table]
        except KeyError:
            raise no_table(table, self._tables) from None
        if not key:
            return None
        if table in self._suspects:
            return dict(self.scan(table, key, key + b"\0", None, reverse=False, limit=1)).get(key)
        try:
            transaction = self._begin()
            try:
                record = transaction.get(key, db=database)
            finally:
                transaction.abort()
        except lmdb.Error as error:
            raise self._broken(table, error, key) from error
        if record is None:
            return None
        if (value := unseal(seed, key, record)) is None:
            raise self._corrupt(table, key)
        return value

    def scan(
        self,
        table: str,
        start: bytes,
        stop: bytes | None,
        bytes_max: int | None,
        *,
        reverse: bool,
        limit: int | None,
    ) -> list[Record]:
        try:
            seed, database = self._tables[table]
        except KeyError:
            raise no_table(table, self._tables) from None
        found: list[Record] = []
        if limit is not None and limit <= 0:
            return found
        try:
            with self._begin() as transaction, transaction.cursor(db=database) as cursor:
                if table in self._suspects:
                    edge = start if not reverse else END if stop is None else stop
                    records = self._read_pages(transaction, table, edge, reverse=reverse)
                elif _seek_back(cursor, stop) if reverse else cursor.set_range(start):
                    records = cursor.iterprev() if reverse else cursor.iternext()
                else:
                    return found
                for key, record in islice(records, limit):
                    if key < start if reverse else stop is not None and key >= stop:
                        break
                    if (value := unseal(seed, key, record)) is None:
                        raise self._corrupt(table, key)
                    found.append((key, value))
                    if (
                        bytes_max is not None
                        and (bytes_max := bytes_max - len(key) - len(value)) <= 0
                    ):
                        break
        except lmdb.Error as error:
            raise self._broken(table, error, start) from error
        except Damage as error:
            raise self._damaged(table, f"{error}, in table {table!r}") from None
        return found

    def _read_pages(
        self, transaction: Transaction, table: str, edge: bytes, *, reverse: bool
    ) -> Iterator[Record]:
        store = self._store
        if store.bad_pages:  # the engine may not have heard of the last commit yet
            self.check_last_commit()
        if WHOLE_FILE in store.damage:
            raise Damage(store.damage[WHOLE_FILE])
        pages = Pages(store.file.fileno(), store.meta_of(transaction))
        return pages.read(table, edge, reverse=reverse)

    def size_bytes(self, table: str) -> int:
        """Return the size of the table's pages."""
        try:
            with self._begin() as transaction:
                found = transaction.stat(self._tables[table][1])
        except lmdb.Error as error:
            raise self._broken(table, error, b"") from error
        pages = found["branch_pages"] + found["leaf_pages"] + found["overflow_pages"]
        return int(found["psize"] * pages)

    def _corrupt(self, table: str, key: bytes) -> CorruptStorage:
        shown = key[:64].hex() + ("..." if len(key) > 64 else "")
        why = f"the record {shown} (hex) of table {table!r} fails its checksum"
        return self._damaged(table, why)

    def _damaged(self, table: str, why: str) -> CorruptStorage:
        self.note_damage({table: why})
        return damaged(self._folder / DATA_FILE, why)

    def _broken(
        self, table: str, error: lmdb.Error, key: bytes
    ) -> CorruptStorage | StorageFailed | StorageFull:
        doing = f"reading table {table!r} near {key[:64].hex()} of"
        explained = explain_use(error, self._folder, doing)
        if isinstance(explained, CorruptStorage):
            self.note_damage({table: f"{doing} it failed: {error}"})
        return explained


def _seek_back(cursor: lmdb.Cursor[bytes], stop: bytes | None) -> bool:
    """Positions on the last key below `stop`."""
    if stop is None or not cursor.set_range(stop):
        return cursor.last()
    return cursor.prev()
