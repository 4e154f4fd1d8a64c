"""The state machine's store: an in-memory overlay on an engine, flushed in the background.

A write is a dict operation, and later reads see it immediately. Flushes make writes durable
atomically and in order. Until then the Raft log protects them: the applied index is an ordinary
record in the same transaction, and after a crash the caller replays the entries that follow it.

A flush turns the `active` layer into the `frozen` one and commits that to the engine. Reads check
`active`, `frozen` and the engine, in that order. Small records recently read from the engine are
cached in `clean`. The layers hide stale entries until a flush updates them, so puts ignore the
cache.

The store owns its engine's writer, and is used only from the owning thread.
"""

from collections.abc import Iterable, Iterator
from functools import partial

from quorate.core.errors import (
    InvariantBroken,
    LimitExceeded,
    Stopped,
    StorageFailed,
    StorageFull,
    UsageError,
)
from quorate.core.storage.engine import KEY_BYTES_MAX, Done, Engine, Record, Writer, check_record
from quorate.core.storage.overlay import ABSENT, Layer, Slice, scan_layers
from quorate.core.system.clock import Scheduler

FLUSH_SLICE_RECORDS = 200
"""The puts per event loop iteration during a flush. They take about 0.3 ms."""
OVERTAKE = 2
"""Extra puts for each record written meanwhile, which keeps the replay after a restart short."""

FLUSH_RECORDS = 30_000
FLUSH_BYTES = 16 << 20
DIRTY_BYTES_MAX = 64 << 20
CLEAN_RECORDS_MAX = 32_768
"""The number of cached records per table. The cache is cleared when it is full."""
CLEAN_VALUE_BYTES_MAX = 512
"""Larger values are not cached, because reading them costs little compared with using them."""


class StateStore:
    """The store of one state machine. It never blocks or rejects writes for size.

    `wants_flush` is true once the active layer reaches `flush_records` or `FLUSH_BYTES`.
    `overloaded` is true from `dirty_bytes_max`, and the caller must then stop applying until a
    flush completes.
    """

    def __init__(
        self,
        engine: Engine,
        scheduler: Scheduler,
        *,
        tables: Iterable[str],
        flush_slice_records: int = FLUSH_SLICE_RECORDS,
        flush_records: int = FLUSH_RECORDS,
        dirty_bytes_max: int = DIRTY_BYTES_MAX,
        clean_records_max: int = CLEAN_RECORDS_MAX,
    ) -> None:
        self._engine = engine
        self._scheduler = scheduler
        self._names = tuple(tables)
        self._slice_records = flush_slice_records
        self._flush_records = flush_records
        self._dirty_bytes_max = dirty_bytes_max
        self._active = Layer(self._names)
        self._frozen: Layer | None = None
        self._clean_records_max = clean_records_max
        self._clean: dict[str, dict[bytes, bytes]] = {name: {} for name in self._names}
        self._running = False
        self._flush_waiters: list[Done] = []
        self._waiting: list[Done] = []
        self._failure: Exception | None = None
        self._epoch = 0
        self._counts = {"flushes": 0, "flushed_records": 0, "full": 0}

    @property
    def engine(self) -> Engine:
        """The engine that holds the flushed records. `replace` changes it."""
        return self._engine

    # --- the hot path -----------------------------------------------------------------------------

    def get(self, table: str, key: bytes) -> bytes | None:
        """Return the latest value, or None. Raises `CorruptStorage`."""
        try:
            value = self._active.tables[table].records.get(key, ABSENT)
        except KeyError:
            raise self._no_table(table) from None
        if value is ABSENT and self._frozen is not None:
            value = self._frozen.tables[table].records.get(key, ABSENT)
        if value is ABSENT:
            value = self._clean[table].get(key)
            if value is None:
                value = self._engine.get(table, key)
                if value is not None and len(value) <= CLEAN_VALUE_BYTES_MAX:
                    self._keep_clean(self._clean[table], key, value)
        return value  # pyright: ignore[reportReturnType]  (ABSENT is handled above)

    def get_many(self, table: str, keys: list[bytes]) -> list[bytes | None]:
        """As `get` for each."""
        if len(keys) == 1:
            return [self.get(table, keys[0])]
        if table not in self._clean:
            raise self._no_table(table)
        active, clean = self._active.tables[table].records, self._clean[table]
        frozen = {} if self._frozen is None else self._frozen.tables[table].records
        return [
            active[key]
            if key in active
            else frozen[key]
            if key in frozen
            else clean.get(key) or self.get(table, key)
            for key in keys
        ]

    def _keep_clean(self, clean: dict[bytes, bytes], key: bytes, value: bytes) -> None:
        if self._clean_records_max:
            if len(clean) >= self._clean_records_max:
                clean.clear()
            clean[key] = value

    def put(self, table: str, key: bytes, value: bytes) -> None:
        """Raises LimitExceeded for a key or value that the engine could not take."""
        if not 0 < len(key) <= KEY_BYTES_MAX:
            raise LimitExceeded(check_record(table, key, value))
        try:
            self._active.put(table, key, value)
        except KeyError:
            raise self._no_table(table) from None

    def put_many(self, table: str, records: dict[bytes, bytes]) -> None:
        """Like `put` for each record. The caller must have checked the keys."""
        if table not in self._clean:
            raise self._no_table(table)
        self._active.put_many(table, records)

    def delete(self, table: str, key: bytes) -> None:
        """Delete the key if it exists."""
        if 0 < len(key) <= KEY_BYTES_MAX:
            try:
                self._active.put(table, key, None)
            except KeyError:
                raise self._no_table(table) from None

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
        """Like `Engine.scan`, with the unflushed writes. It reads only as far as needed."""
        if table not in self._active.tables:
            raise self._no_table(table)
        layers, span = (self._frozen, self._active), (start, stop)
        return scan_layers(
            self._engine, layers, table, span, reverse=reverse, limit=limit, bytes_max=bytes_max
        )

    # --- unflushed data ---------------------------------------------------------------------------

    @property
    def dirty_records(self) -> int:
        """Records that are not in the engine yet."""
        return self._active.records + (self._frozen.records if self._frozen is not None else 0)

    @property
    def dirty_bytes(self) -> int:
        """The approximate memory used by the records that are not in the engine yet."""
        return self._active.bytes + (self._frozen.bytes if self._frozen is not None else 0)

    @property
    def flushing(self) -> bool:
        return self._running

    @property
    def wants_flush(self) -> bool:
        active = self._active
        return active.records >= self._flush_records or active.bytes >= FLUSH_BYTES

    @property
    def overloaded(self) -> bool:
        dirty_bytes = self._active.bytes if self._frozen is None else self.dirty_bytes
        return dirty_bytes >= self._dirty_bytes_max

    # --- flushing ---------------------------------------------------------------------------------

    def flush(self, done: Done) -> None:
        """Make all writes so far durable in one transaction, then call `done(None)`.

        `done(StorageFull)` means that nothing was lost and the flush can be retried. Other errors
        are fatal. A request during a flush waits for it, and then flushes the state between two
        turns of the owner, never part of a turn.
        """
        if self._failure is not None:
            self._scheduler.call_soon(partial(done, self._failure))
            return
        if self._running:
            self._waiting.append(done)
            return
        self._flush_waiters.append(done)
        self._freeze()
        self._running = True
        if self._frozen is None:
            self._scheduler.call_soon(partial(self._finish, self._epoch, None))
        else:
            self._start_filling(self._epoch, self._frozen.slices(self._slice_records))

    def flush_blocking(self) -> None:
        """Flush synchronously and raise any error, for tools and shutdown."""
        if self._engine.writer() is None:
            self._engine.commit_blocking()
        if self._failure is not None:
            raise self._failure
        self._epoch += 1
        self._freeze()
        self._running = True
        try:
            if self._frozen is not None:
                for part in self._frozen.slices(self._slice_records):
                    put_all(need(self._engine.writer()), part)
                self._engine.commit_blocking()
        except (StorageFull, StorageFailed) as error:
            self._on_committed(self._epoch, error)
            raise
        self._on_committed(self._epoch, None)

    def replace(self, engine: Engine) -> Engine:
        """Switch to the engine of an installed snapshot, and discard all unflushed writes.

        Returns the old engine for the caller to close. Pending flushes end with `Stopped`.
        """
        old, self._engine = self._engine, engine
        for clean in self._clean.values():
            clean.clear()
        self._epoch += 1
        self._running = False
        self._active, self._frozen = Layer(self._names), None
        waiters = self._flush_waiters + self._waiting
        self._flush_waiters, self._waiting = [], []
        for done in waiters:
            done(Stopped("the state was replaced by a snapshot"))
        return old

    def close(self) -> None:
        """Abandon the flush in progress, and close the engine."""
        self._epoch += 1
        self._engine.close()

    def _freeze(self) -> None:
        """Freeze the active layer, on top of any frozen layer that a full disk left unflushed."""
        if self._active.records == 0:
            return
        if self._frozen is None:
            self._frozen = self._active
        else:
            self._frozen.take(self._active)
        self._active = Layer(self._names)

    def _start_filling(self, epoch: int, slices: Iterator[Slice]) -> None:
        if epoch != self._epoch:
            return
        if self._engine.writer() is None:
            self._engine.when_writable(partial(self._start_filling, epoch, slices))
            return
        self._fill(epoch, slices, self._active.records)

    def _fill(self, epoch: int, slices: Iterator[Slice], seen: int) -> None:
        """Write some slices on each loop iteration, then commit.

        `seen` is the number of active records at the previous iteration.
        """
        if epoch != self._epoch:
            return
        active = self._active.records
        for _ in range(1 + OVERTAKE * (active - seen) // self._slice_records):
            part = next(slices, None)
            if part is None:
                self._engine.commit(partial(self._on_committed, epoch))
                return
            put_all(need(self._engine.writer()), part)
        self._scheduler.call_soon(partial(self._fill, epoch, slices, active))

    def _on_committed(self, epoch: int, error: Exception | None) -> None:
        if epoch != self._epoch:
            return
        if error is None and self._frozen is not None:
            self._counts["flushes"] += 1
            self._counts["flushed_records"] += self._frozen.records
            self._renew_clean(self._frozen)
            self._frozen = None
        self._finish(epoch, error)

    def _renew_clean(self, written: Layer) -> None:
        """Update the cached records that the flushed layer was hiding."""
        for name, clean in self._clean.items():
            records = written.tables[name].records
            for key in clean.keys() & records.keys():
                if (value := records[key]) is None or len(value) > CLEAN_VALUE_BYTES_MAX:
                    del clean[key]
                else:
                    clean[key] = value

    def _finish(self, epoch: int, error: Exception | None) -> None:
        """End a flush. All flushes end here."""
        if epoch != self._epoch:
            return
        self._running = False
        if isinstance(error, StorageFull):
            self._counts["full"] += 1
        elif error is not None:
            self._failure = error
        waiters, self._flush_waiters = self._flush_waiters, []
        waiting, self._waiting = self._waiting, []
        for done in waiters:
            done(error)
        for done in waiting:
            self.flush(done)

    def statistics(self) -> dict[str, object]:
        return {
            **self._counts,
            "dirty_records": self.dirty_records,
            "dirty_bytes": self.dirty_bytes,
            "dirty_bytes_max": self._dirty_bytes_max,
            "flushing": self._running,
            "failed": self._failure is not None,
            "engine": self._engine.statistics(),
        }

    def _no_table(self, table: str) -> UsageError:
        return UsageError(f"no table {table!r}; the tables are {', '.join(self._names)}")


def put_all(writer: Writer, part: Slice) -> None:
    table, entries = part
    puts = [(key, value) for key, value in entries if value is not None]
    writer.put_many(table, puts)
    if len(puts) < len(entries):
        for key, value in entries:
            if value is None:
                writer.delete(table, key)


def need(writer: Writer | None) -> Writer:
    if writer is None:
        raise InvariantBroken(
            "the state store's engine has no writer: another commit may be in progress"
        )
    return writer
