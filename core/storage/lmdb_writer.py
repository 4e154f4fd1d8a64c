"""The owning thread's interface to the open LMDB transaction.

Writes go directly into the transaction and are also recorded. If the map is too small, they are
replayed in a new transaction instead of failing.
"""

from itertools import chain
from typing import Any

import lmdb

from quorate.core.errors import InvariantBroken, LimitExceeded
from quorate.core.storage.checksums import seal
from quorate.core.storage.committer import Transaction
from quorate.core.storage.engine import (
    KEY_BYTES_MAX,
    VALUE_BYTES_MAX,
    Record,
    Writer,
    check_record,
    no_table,
)

Table = tuple[int, Any]
"""(the CRC seed of the table's name, its lmdb database handle)"""

Op = tuple[Any, bytes, bytes | None, bool]
"""(database, key or start, record or stop, is a put). A delete is a range of one key."""

_NEXT_TO_NOTHING_BYTES = 1024
_DAMAGE = (
    lmdb.CorruptedError,
    lmdb.CursorFullError,
    lmdb.IncompatibleError,
    lmdb.PageFullError,
    lmdb.PageNotFoundError,
)


class LmdbWriter(Writer):
    """One transaction, from `Engine.writer()` to `Engine.commit`."""

    def __init__(self, tables: dict[str, Table], transaction: Transaction) -> None:
        self._tables = tables
        self._transaction: Transaction | None = transaction
        self._closed = False
        self.ops: list[Op] = []
        """All operations, in order. If it is empty, there is nothing to commit."""
        self.bytes = 0
        """Keys and values put, in bytes."""
        self.transaction = transaction
        """The transaction to commit, or to abort when `overflowed`."""
        self.overflowed = False
        """Whether the map was too small, so `ops` must be replayed in a new transaction."""
        self.damage = ""
        """LMDB's error if a write has met a damaged page. The transaction is then unusable."""

    def put(self, table: str, key: bytes, value: bytes) -> None:
        try:
            seed, database = self._tables[table]
        except KeyError:
            raise no_table(table, self._tables) from None
        if not 0 < len(key) <= KEY_BYTES_MAX or len(value) > VALUE_BYTES_MAX:
            raise LimitExceeded(check_record(table, key, value))
        record = seal(seed, key, value)
        self.bytes += len(key) + len(record)
        transaction = self._transaction
        if transaction is None:
            self._remember((database, key, record, True))
            return
        self.ops.append((database, key, record, True))
        try:
            transaction.put(key, record, db=database)
        except lmdb.Error as error:
            self._overflow(error)

    def put_many(self, table: str, records: list[Record]) -> None:
        """Put the records through one cursor, so nearby keys need no search from the root."""
        database, seed = self._database(table), self._tables[table][0]
        sealed = [
            (key, seal(seed, key, value))
            for key, value in records
            if 0 < len(key) <= KEY_BYTES_MAX and len(value) <= VALUE_BYTES_MAX
        ]
        if self._transaction is None or len(sealed) < len(records):
            super().put_many(table, records)
            return
        self.bytes += sum(map(len, chain.from_iterable(sealed)))
        self.ops += [(database, key, record, True) for key, record in sealed]
        try:
            with self._transaction.cursor(db=database) as cursor:
                cursor.putmulti(sealed)
        except lmdb.Error as error:
            self._overflow(error)

    def delete(self, table: str, key: bytes) -> None:
        if 0 < len(key) <= KEY_BYTES_MAX:
            self.apply((self._database(table), key, key + b"\0", False))

    def delete_range(self, table: str, start: bytes, stop: bytes | None) -> None:
        self.apply((self._database(table), start, stop, False))

    @property
    def frees(self) -> bool:
        """Whether the transaction deletes records and puts almost nothing."""
        return self.bytes <= _NEXT_TO_NOTHING_BYTES and not all(op[3] for op in self.ops)

    def close(self) -> None:
        """Mark the commit as started. Later writes raise `InvariantBroken`."""
        self._transaction = None
        self._closed = True

    def replay(self, transaction: Transaction) -> None:
        """Applies everything again onto a fresh transaction; may overflow again."""
        self.transaction = transaction
        self.overflowed = False
        try:
            for op in self.ops:
                apply_op(transaction, op)
        except lmdb.Error as error:
            self._overflow(error)

    def move(self, tables: dict[str, Table], transaction: Transaction) -> None:
        """Continue in another environment, with all operations so far."""
        databases = same_databases(self._tables, tables)
        self.ops = [(databases[op[0]], *op[1:]) for op in self.ops]
        self._tables = tables
        self._transaction = None if self._closed else transaction
        self.replay(transaction)

    def apply(self, op: Op) -> None:
        """Add an operation whose record already has its checksum."""
        transaction = self._transaction
        if transaction is None:
            self._remember(op)
            return
        self.ops.append(op)
        try:
            apply_op(transaction, op)
        except lmdb.Error as error:
            self._overflow(error)

    def _remember(self, op: Op) -> None:
        if self._closed:
            raise InvariantBroken("a storage writer was used after its commit began")
        self.ops.append(op)

    def _overflow(self, error: lmdb.Error) -> None:
        if isinstance(error, _DAMAGE):
            self.damage = str(error)  # the commit reports it, because a flush has no caller
        elif not isinstance(error, (lmdb.MapFullError, lmdb.BadTxnError)):
            raise error
        self._transaction = None
        self.overflowed = True

    def _database(self, table: str) -> Any:
        try:
            return self._tables[table][1]
        except KeyError:
            raise no_table(table, self._tables) from None


def same_databases(old: dict[str, Table], new: dict[str, Table]) -> dict[Any, Any]:
    """Map the database handles of one environment to those of another."""
    return {database: new[name][1] for name, (_, database) in old.items()}


def apply_op(transaction: Transaction, op: Op) -> None:
    """Puts one record, or deletes one range; raises lmdb.Error."""
    database, key, record, is_put = op
    if is_put:
        transaction.put(key, record or b"", db=database)
    elif record == key + b"\0":
        transaction.delete(key, db=database)
    elif record is None and key == b"":
        transaction.drop(database, delete=False)
    else:
        _delete_range(transaction, database, key, record)


def _delete_range(
    transaction: Transaction, database: Any, start: bytes, stop: bytes | None
) -> None:
    with transaction.cursor(db=database) as cursor:
        more = cursor.set_range(start)
        while more and (stop is None or cursor.key() < stop):
            more = cursor.delete() and cursor.key() != b""
