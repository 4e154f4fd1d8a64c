"""Reads the last committed state of an LMDB store.

Each call opens a read transaction (well under 1 us, by reusing a spare), copies the results,
verifies their checksums and ends the transaction. No reader pins old pages or outlives a remap.
"""

from __future__ import annotations

from pathlib import Path
from zlib import crc32

import lmdb

from quorate.core.errors import CorruptStorage, StorageFailed, StorageFull
from quorate.core.storage.checksums import unseal
from quorate.core.storage.engine import Record, no_table
from quorate.core.storage.file_errors import damaged
from quorate.core.storage.folder import DATA_FILE
from quorate.core.storage.lmdb_errors import explain_use
from quorate.core.storage.lmdb_writer import Table


class LmdbReader:
    """Verified reads. Damage raises `CorruptStorage`, which names the table, key and file."""

    def __init__(self, env: lmdb.Environment, tables: dict[str, Table], folder: Path) -> None:
        self._begin = env.begin
        self._tables = tables
        self._folder = folder

    def get(self, table: str, key: bytes) -> bytes | None:
        try:
            seed, database = self._tables[table]
        except KeyError:
            raise no_table(table, self._tables) from None
        if not key:
            return None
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
        value = record[4:]
        if crc32(value, crc32(key, seed)).to_bytes(4, "little") != record[:4]:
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
        left = -1 if limit is None else limit
        try:
            with self._begin() as transaction, transaction.cursor(db=database) as cursor:
                more = _seek_back(cursor, stop) if reverse else cursor.set_range(start)
                if not more:
                    return found
                for key, record in cursor.iterprev() if reverse else cursor.iternext():
                    past = key < start if reverse else stop is not None and key >= stop
                    if past or left == 0:
                        break
                    value = unseal(seed, key, record)
                    if value is None:
                        raise self._corrupt(table, key)
                    found.append((key, value))
                    left -= 1
                    if bytes_max is not None:
                        bytes_max -= len(key) + len(value)
                        if bytes_max <= 0:
                            break
        except lmdb.Error as error:
            raise self._broken(table, error, start) from error
        return found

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
        return damaged(
            self._folder / DATA_FILE,
            f"the record {shown} (hex) of table {table!r} fails its checksum",
        )

    def _broken(
        self, table: str, error: lmdb.Error, key: bytes
    ) -> CorruptStorage | StorageFailed | StorageFull:
        doing = f"reading table {table!r} near {key[:64].hex()} of"
        return explain_use(error, self._folder, doing)


def _seek_back(cursor: lmdb.Cursor[bytes], stop: bytes | None) -> bool:
    """Positions on the last key below `stop`."""
    if stop is None or not cursor.set_range(stop):
        return cursor.last()
    return cursor.prev()
