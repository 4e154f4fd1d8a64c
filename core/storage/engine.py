"""The storage interfaces that the journal, the state store and the tests use.

A store is a set of named tables that map bytes to bytes, in key order. It is used from one owning
thread: an event loop or the simulator. Writes are collected in the `Writer` of the one open
transaction, and `commit` makes them durable atomically, on another thread. Reads see the last
committed state, never the open transaction.

Store format 1 uses LMDB's 0.9 file format, with one named database per table. A record is a CRC32
(4 bytes, little-endian, over table name + key + value) followed by the value. The table
`quorate.format` describes the store. The file `STORE` marks the folder as initialised, so that a
lost data file is not mistaken for a new folder. The file `LOCK` names the process that holds the
folder.
"""

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Protocol

from quorate.core.errors import UsageError

KEY_BYTES_MAX = 511
"""The maximum key size, which is LMDB's compiled-in limit. The minimum is 1."""

VALUE_BYTES_MAX = 1 << 30
"""The maximum value size."""

Done = Callable[[Exception | None], object]
"""Called on the owning thread with None, `StorageFull` (recoverable) or `StorageFailed` (fatal)."""

Record = tuple[bytes, bytes]
"""(key, value)"""


class Writer(Protocol):
    """The open transaction. It does no I/O before `Engine.commit`, and the last write to a key
    wins.

    An invalid write raises `UsageError` or `LimitExceeded` and leaves the transaction unchanged. A
    write after the commit has begun raises `InvariantBroken`.
    """

    def put(self, table: str, key: bytes, value: bytes) -> None: ...

    def put_many(self, table: str, records: list[Record]) -> None:
        """As `put` for each."""
        for key, value in records:
            self.put(table, key, value)

    def delete(self, table: str, key: bytes) -> None:
        """Remove the record if it exists."""
        ...

    def delete_range(self, table: str, start: bytes, stop: bytes | None) -> None:
        """Remove the records with start <= key < stop, or to the end of the table if `stop` is
        None.

        This takes about 1 us per record on the owning thread, so delete long ranges in slices.
        Clearing a whole table (b"", None) is cheap.
        """
        ...


class LogEngine(Protocol):
    """The part of a store that a log needs. One write transaction is open at a time."""

    def writer(self) -> Writer | None:
        """Return the open transaction, or None during a commit and after a failure or `close`."""
        ...

    def when_writable(self, callback: Callable[[], object]) -> None:
        """Call `callback` once on the owning thread when `writer()` is available; never after a
        failure.
        """
        ...

    def commit(self, done: Done) -> None:
        """Commit the open transaction atomically, off the owning thread.

        `writer()` returns None until `done` runs, and then a new, empty writer. After an error the
        transaction is discarded and the caller must repeat its writes. An empty transaction
        completes without any I/O.
        """
        ...

    def commit_blocking(self) -> None:
        """Commit synchronously and raise any error, for startup and tools.

        This first waits for a commit in flight and runs its `done`.
        """
        ...

    def poll(self) -> None:
        """Run the `done` of a finished commit now, if there is one. This never waits for the disk.

        A busy owning thread should call this on each turn, because it otherwise keeps the GIL from
        the storage thread.
        """
        ...

    def get(self, table: str, key: bytes) -> bytes | None:
        """Return the committed value, or None. Raises `CorruptStorage` for a bad checksum."""
        ...

    def scan(
        self,
        table: str,
        start: bytes = b"",
        stop: bytes | None = None,
        *,
        reverse: bool = False,
        limit: int | None = None,
    ) -> list[Record]:
        """Return up to `limit` committed records with start <= key < stop, sorted by key."""
        ...

    def size_bytes(self, table: str) -> int:
        """Return the approximate size of a table's committed records."""
        ...

    def last(self, table: str) -> Record | None: ...

    def statistics(self) -> dict[str, object]: ...

    def close(self) -> None:
        """Wait for a running commit, discard uncommitted writes and close. Safe to call twice."""
        ...


class Engine(LogEngine, Protocol):
    """A `LogEngine` with the additions that the state needs, such as copying."""

    def scan(
        self,
        table: str,
        start: bytes = b"",
        stop: bytes | None = None,
        *,
        reverse: bool = False,
        limit: int | None = None,
        bytes_max: int | None = None,
    ) -> list[Record]:
        """Like `LogEngine.scan`, but stop after the record that reaches `bytes_max`."""
        ...

    @property
    def is_copying(self) -> bool:
        """Whether a copy or a rewrite is running, for which `close` would block."""
        ...

    def copy_to(self, path: Path, done: Done) -> None:
        """Write a compacted copy of the currently committed state to the new file `path`.

        The copy runs off the owning thread, and is synced before `done(None)`. An error leaves no
        file. A damaged store is not copied: `done` gets `CorruptStorage`.
        """
        ...


def no_table(table: str, tables: Iterable[str]) -> UsageError:
    return UsageError(f"this store has no table {table!r}; its tables are {', '.join(tables)}")


def check_record(table: str, key: bytes, value: bytes) -> str | None:
    """Return why the record cannot be stored, or None."""
    if not 0 < len(key) <= KEY_BYTES_MAX:
        return f"a key in table {table!r} has {len(key)} bytes; 1 to {KEY_BYTES_MAX} are allowed"
    if len(value) > VALUE_BYTES_MAX:
        return f"a value in table {table!r} has {len(value)} bytes; the limit is {VALUE_BYTES_MAX}"
    return None
