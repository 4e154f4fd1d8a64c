"""The LMDB storage engine, as seen from the owning thread.

All of the engine's state changes on the owning thread. LMDB runs with its safe defaults, so every
commit is two synced writes.

The owning thread puts records into the open transaction, and `commit` passes it to the storage
thread. That thread syncs the data pages, then the meta page, and begins the next transaction.
`post` returns the outcome and the new transaction to the owning thread, which calls `done`.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from queue import SimpleQueue

import lmdb

from quorate.core.errors import (
    CorruptStorage,
    InvariantBroken,
    QuorateError,
    Stopped,
    StorageFailed,
    StorageFull,
)
from quorate.core.storage.committer import Committer, Reply, Transaction
from quorate.core.storage.completions import Completions, Post
from quorate.core.storage.copier import Copier
from quorate.core.storage.engine import Done, Record
from quorate.core.storage.faults import NO_FAULTS, StorageFaults
from quorate.core.storage.file_errors import damaged
from quorate.core.storage.folder import DATA_FILE, free_bytes
from quorate.core.storage.lmdb_errors import explain_commit
from quorate.core.storage.lmdb_map import LmdbMap
from quorate.core.storage.lmdb_open import FORMAT_TABLE, open_store
from quorate.core.storage.lmdb_reader import LmdbReader
from quorate.core.storage.lmdb_writer import LmdbWriter, Op
from quorate.core.storage.pages import Verdict
from quorate.core.storage.rewrite import OpenFile, Rewrite
from quorate.core.system.forks import tell_children

CallLater = Callable[[float, Callable[[], object]], object]
"""Runs a callback on the owning thread after some seconds (`loop.call_later`)."""

GIB = 1 << 30

_HAND_OVER_S = 0.0005
_WATCH_S = 0.001
_FREED_AT_ONCE = 2000


class LmdbEngine:
    """One LMDB environment in one folder. It implements `engine.Engine`.

    `call_later` limits how long a busy loop can starve the storage thread. `post` may be None for
    tools that use only `commit_blocking`.

    `identity`, such as {"host": "a"}, is recorded in a new store and checked in an existing one.
    Entries of `once` are recorded only if missing. A store with another `format_version` raises
    `WrongDataFolder`. `is_trusted` skips the verification of a file that has just had one.

    The map reserves address space, not disk. It starts at `map_size_bytes` and doubles when half
    used. At `map_size_max_bytes`, writes fail with `StorageFull`.
    """

    def __init__(
        self,
        path: Path | str,
        *,
        tables: Iterable[str],
        post: Post | None,
        call_later: CallLater | None = None,
        format_version: int,
        identity: Mapping[str, str] | None = None,
        once: Mapping[str, str] | None = None,
        map_size_bytes: int = GIB,
        map_size_max_bytes: int = 1 << 42,
        low_space_bytes: int = 256 << 20,
        faults: StorageFaults = NO_FAULTS,
        behind_redo: bool = False,
        is_trusted: bool = False,
    ) -> None:
        self.path = Path(path)
        self._call_later = call_later
        self._low_space_bytes = low_space_bytes
        self._faults = faults
        self._open_store = partial(
            open_store,
            tables=tuple(tables),
            format_version=format_version,
            identity=identity or {},
            once=once or {},
            behind_redo=behind_redo,
        )
        store = self._open_store(
            self.path, map_size_bytes=min(map_size_bytes, map_size_max_bytes), is_trusted=is_trusted
        )
        self.store = store
        self.map = LmdbMap(store.env, map_size_max_bytes)
        self._reader = LmdbReader(store, self.path)
        self._copier = Copier()
        self._committer = Committer(store.env, faults, self.path)
        self._writer: LmdbWriter | None = None
        self.refusal: QuorateError | None = None
        self._in_flight: tuple[LmdbWriter, Done] | None = None
        self._answers = Completions(post)
        self._commit_id = 0
        self._watched = False
        self._waiting: list[Callable[[], object]] = []
        self._after_copy: list[Callable[[], None]] = []
        self._rewrite: Rewrite | None = None
        self._after_rewrite: list[Done] = []
        self._is_held = False
        """Whether the commit in flight waits for the end of a rewrite."""
        self._rewrite_failure: QuorateError | None = None
        """Why the file must not be written. The owner learns it from its next commit."""
        self._counts = {"commits": 0, "records": 0, "bytes": 0, "replays": 0, "full": 0}
        self._closed = False
        tell_children(self.on_forked)
        try:
            self._writer = LmdbWriter(store.tables, self._begin_blocking())
        except BaseException:
            self.close()
            raise

    # --- writing ----------------------------------------------------------------------------------

    def writer(self) -> LmdbWriter | None:
        return self._writer

    def when_writable(self, callback: Callable[[], object]) -> None:
        if self._writer is not None:
            self._answers.soon(callback)
        elif self.refusal is None:
            self._waiting.append(callback)

    def commit(self, done: Done) -> None:
        if self.refusal is not None:
            self._answers.soon(partial(done, self.refusal))
            return
        writer = self._take_writer()
        if not writer.ops:
            self._writer = writer
            self._answers.soon(partial(done, None))
            return
        self._start(writer, done)

    def commit_blocking(self) -> None:
        while self._in_flight is not None and self.refusal is None:
            self._answers.wait()
        if self.refusal is not None:
            raise self.refusal
        writer = self._take_writer()
        if not writer.ops:
            self._writer = writer
            return
        self._run_blocking(partial(self._start, writer))

    def _run_blocking(self, start: Callable[[Done], None]) -> None:
        """Wait for the operation that `start` begins, and raise its error."""
        outcomes: list[Exception | None] = []
        start(outcomes.append)
        while not outcomes:
            self._answers.wait()
        if outcomes[0] is not None:
            raise outcomes[0]

    def poll(self) -> None:
        """Complete a commit that the disk has finished, if there is one.

        A busy owning thread calls this on each turn (see `IoThread.let_start`). It waits briefly
        (`_HAND_OVER_S`) for the storage thread, and never for the disk.
        """
        if not self.is_committing:
            return
        self._committer.thread.let_start(_HAND_OVER_S)
        if self._answers.take():
            return
        if self.store.env.info()["last_txnid"] >= self._commit_id:
            self._answers.wait(_HAND_OVER_S)

    @property
    def is_committing(self) -> bool:
        """Whether a commit has started on the file and not ended."""
        return self._in_flight is not None and not self._is_held

    def _take_writer(self) -> LmdbWriter:
        writer = self._writer
        if writer is None:
            raise InvariantBroken("commit() while a commit is in flight: wait for its done()")
        self._writer = None
        return writer

    # --- the steps of a commit --------------------------------------------------------------------

    def _start(self, writer: LmdbWriter, done: Done) -> None:
        writer.close()
        self._in_flight = (writer, done)
        self._is_held = self._rewrite is not None and self._rewrite.holds
        if self._rewrite_failure is not None:
            self._answers.leave(partial(self._finish, self._rewrite_failure, None))
        elif not self._is_held:
            self._submit(writer)

    def _submit(self, writer: LmdbWriter) -> None:
        """Pass the transaction to the storage thread, or replay it if the map must grow."""
        if writer.damage:
            error = damaged(self.path / DATA_FILE, f"a write failed: {writer.damage}")
            self._answers.leave(partial(self._finish, error, None))
        elif writer.overflowed:
            self._committer.abort(writer.transaction, self._answer(self._replay))
        else:
            self._commit_id = writer.transaction.id()
            self._committer.commit(writer.transaction, self._answer(self._on_committed))
            if self._call_later is not None and not self._watched:
                self._watched = True
                self._call_later(_WATCH_S, self._watch)

    def _watch(self) -> None:
        """Poll every millisecond, so that a busy loop cannot starve the storage thread."""
        self.poll()
        self._watched = self._in_flight is not None and self._call_later is not None
        if self._watched and self._call_later is not None:
            self._call_later(_WATCH_S, self._watch)

    def _on_committed(self, error: BaseException | None, fresh: Transaction | None) -> None:
        writer = self._current()[0]
        if isinstance(error, lmdb.MapFullError):
            self._replay(None, None)
            return
        if error is not None:
            self._finish(explain_commit(error, self.path, writer.bytes), fresh)
            return
        if self.store.bad_pages and self.refusal is None:
            self._reader.check_last_commit()
        self._counts["commits"] += 1
        self._counts["records"] += len(writer.ops)
        self._counts["bytes"] += writer.bytes
        if self._rewrite is not None:
            self._rewrite.record(writer)
        if (
            fresh is not None
            and self.refusal is None
            and not self._copier.busy
            and self.map.is_due()
        ):
            self._committer.abort(fresh, self._answer(self._settle_and_finish))
            return
        self._finish(None, fresh)

    def _replay(self, error: BaseException | None, fresh: Transaction | None) -> None:
        """Grow the map and repeat the overflowed transaction. No transaction may be open."""
        if self.refusal is not None:
            self._finish(self.refusal, None)
        elif self._copier.busy:
            self._after_copy.append(partial(self._replay, None, None))
        elif self.map.grow() or (self._current()[0].frees and self.map.lend()):
            self._counts["replays"] += 1
            self._committer.begin(self._answer(self._replay_onto))
        else:
            full = self.map.is_full(self.path)
            self._committer.begin(self._answer(lambda _, fresh: self._finish(full, fresh)))

    def _replay_onto(self, error: BaseException | None, fresh: Transaction | None) -> None:
        if fresh is None or self.refusal is not None:
            self._finish(self.refusal or self._begin_failed(error), None)
            return
        writer = self._current()[0]
        writer.replay(fresh)
        self._submit(writer)

    def _settle_and_finish(self, error: BaseException | None, fresh: Transaction | None) -> None:
        if self.refusal is None:
            self.map.settle()
            self._committer.begin(self._answer(self._finish_begun))
        else:
            self._finish(None, None)

    def _finish_begun(self, error: BaseException | None, fresh: Transaction | None) -> None:
        if fresh is None and self.refusal is None:
            self._become(self._begin_failed(error))
        self._finish(None, fresh)

    def _finish(self, outcome: QuorateError | None, fresh: Transaction | None) -> None:
        """End a commit: install the next writer, then call `done`. All commits end here."""
        writer, done = self._current()
        self._in_flight = None
        if self._rewrite is not None:
            self._rewrite.on_commit_ended()
        if len(writer.ops) > _FREED_AT_ONCE and self._answers.has_loop:
            self._answers.soon(partial(self._free_slowly, writer.ops))
        if isinstance(outcome, StorageFailed | CorruptStorage):
            self._become(outcome)
        elif isinstance(outcome, StorageFull):
            self._counts["full"] += 1
        if self.refusal is None:
            if fresh is None:
                self._become(self._begin_failed(None))
            else:
                self._writer = LmdbWriter(self.store.tables, fresh)
        done(outcome)
        if self._writer is not None and self._waiting:
            waiting, self._waiting = self._waiting, []
            for callback in waiting:
                self._answers.soon(callback)

    def _free_slowly(self, ops: list[Op]) -> None:
        """Free a large transaction's memory in slices, to avoid stalling the owning thread."""
        del ops[-_FREED_AT_ONCE:]
        if ops:
            self._answers.soon(partial(self._free_slowly, ops))

    def _current(self) -> tuple[LmdbWriter, Done]:
        if self._in_flight is None:
            raise InvariantBroken("the storage thread answered, but no commit is in flight")
        return self._in_flight

    def _become(self, refusal: QuorateError) -> None:
        """Reject all further calls. The first reason is kept."""
        if self.refusal is None:
            self.refusal = refusal
        self._writer = None
        self._waiting.clear()

    def _begin_failed(self, error: BaseException | None) -> StorageFailed:
        return StorageFailed(
            f"no write transaction can begin on the store in {self.path} ({error or 'unknown'}): "
            "check the disk, then start this host again"
        )

    # --- reading ----------------------------------------------------------------------------------

    def _open_reader(self) -> LmdbReader:
        if self.refusal is not None:
            raise self.refusal
        return self._reader

    def get(self, table: str, key: bytes) -> bytes | None:
        return self._open_reader().get(table, key)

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
        return self._open_reader().scan(table, start, stop, bytes_max, reverse=reverse, limit=limit)

    def size_bytes(self, table: str) -> int:
        return self._open_reader().size_bytes(table)

    def last(self, table: str) -> Record | None:
        return next(iter(self.scan(table, reverse=True, limit=1)), None)

    # --- returning free pages to the file system --------------------------------------------------

    def live_bytes(self) -> int:
        """Return the size of the pages that hold records, which a rewrite would keep."""
        return sum(map(self.size_bytes, self.store.tables))

    def rewrite(self, done: Done) -> None:
        """Replace the data file with a copy that has no free pages, or join a running rewrite.

        Reads and commits continue. `done` gets None, `StorageFull`, `Overloaded` (too much was
        written meanwhile), `Stopped` or `StorageFailed`. Only a folder that cannot be synced makes
        the store unusable.
        """
        if self.refusal is not None:
            self._answers.leave(partial(done, self.refusal))
            return
        self._rewrite = self._rewrite or Rewrite(self, self._answers, self._on_rewritten)
        self._after_rewrite.append(done)

    def rewrite_blocking(self) -> None:
        """Rewrite synchronously and raise any error, for startup."""
        self._run_blocking(self.rewrite)

    def file_mark(self) -> str:
        """Return the mark that tells a log's file from its copies, or "" for another store."""
        return self.store.file_mark(self.path) if FORMAT_TABLE in self.store.tables else ""

    def open_copy(self, folder: Path, mark: str) -> OpenFile:
        """Open a rewrite's copy, which inherits `mark`. This runs on the rewrite's thread."""
        store = self._open_store(folder, map_size_bytes=self.map.size_bytes, is_trusted=True)
        try:
            if mark:
                store.inherit_mark(folder, mark)
        except BaseException:
            store.close()
            raise
        return OpenFile(store, Committer(store.env, self._faults, self.path))

    def adopt(self, copy: OpenFile, transaction: Transaction) -> OpenFile:
        """Continue in a rewrite's copy, with its open transaction. Return the old file."""
        old = OpenFile(replace(self.store, lock=copy.store.lock), self._committer)
        env, tables = copy.store.env, copy.store.tables
        self.store.env, self.store.tables, self._committer = env, tables, copy.committer
        self.store.file = copy.store.file
        self._reader = LmdbReader(self.store, self.path)
        self.map.move(env)
        try:
            (self._writer or self._current()[0]).move(tables, transaction)
        except lmdb.Error as error:
            self._rewrite_failure = self._begin_failed(error)
        return old

    def release(self, failure: QuorateError | None) -> None:
        """Start the commit that a rewrite held back. After a `failure`, commits fail with it."""
        self._rewrite_failure = self._rewrite_failure or failure
        if self._is_held:
            self._start(*self._current())

    def close_file(self, file: OpenFile) -> None:
        """Close a file once its commit and the copies that may read it have ended."""
        file.committer.thread.stop()
        self._copier.wait()
        file.store.close()

    def _on_rewritten(self, error: Exception | None) -> None:
        waiting, self._after_rewrite, self._rewrite = self._after_rewrite, [], None
        for done in waiting:
            done(error)

    # --- copies, statistics and shutdown ----------------------------------------------------------

    @property
    def is_copying(self) -> bool:
        return self._copier.busy or self._rewrite is not None

    @property
    def damage(self) -> CorruptStorage | None:
        """The error for the file's known damage, if it has any."""
        why = "; ".join(self.store.damage.values())
        return damaged(self.path / DATA_FILE, why) if why else None

    def copy_to(self, path: Path | None, done: Done) -> None:
        """See `Engine.copy_to`. Without a `path`, only verify the file."""
        if refusal := self.refusal or (path and self.damage):
            self._answers.leave(partial(done, refusal))
            return
        folder = path.parent if path else self.path

        def reply(error: BaseException | None, verdict: Verdict) -> None:
            self._answers.leave(partial(self._copied, folder, done, error, verdict))

        try:
            self._copier.start(self.store, path, reply)
        except (lmdb.Error, OSError) as error:
            self._answers.soon(partial(done, explain_commit(error, folder, 0)))

    def _copied(
        self, folder: Path, done: Done, error: BaseException | None, verdict: Verdict
    ) -> None:
        self._copier.ended()
        self.store.is_verified |= error is None
        self.store.bad_pages.update(verdict[1])
        self._reader.note_damage(verdict[0])
        done(self.damage if error is None else explain_commit(error, folder, 0))
        waiting, self._after_copy = self._after_copy, []
        for callback in waiting:
            callback()

    @property
    def identity(self) -> dict[str, str]:
        """The identity recorded in the store."""
        return dict(self.store.identity)

    def statistics(self) -> dict[str, object]:
        free = free_bytes(self.path)
        closed = isinstance(self.refusal, Stopped)
        return {
            **self._counts,
            "state": "ready" if self.refusal is None else "closed" if closed else "failed",
            "in_flight": self._in_flight is not None,
            "waiting_for_copy": len(self._after_copy),
            "used_bytes": 0 if closed else self.map.used_bytes(),
            "grown": self.map.grown,
            "map_size_bytes": self.map.size_bytes,
            "free_bytes": free,
            "space_low": free < self._low_space_bytes,
        }

    def on_forked(self) -> None:
        """Disable the engine in a forked child. Closing would alter the shared reader table."""
        self._closed, self._in_flight, self.refusal = True, None, None
        self._become(Stopped(f"the store in {self.path} belongs to the process that forked this"))

    def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        self._become(Stopped(f"the store in {self.path} is closed"))
        self._copier.cancelled.set()
        if self._rewrite is not None:
            self._copier.wait()
            self._rewrite.close()
        self.close_file(OpenFile(self.store, self._committer))

    # --- thread handoff ---------------------------------------------------------------------------

    def _begin_blocking(self) -> Transaction:
        replies: SimpleQueue[tuple[BaseException | None, Transaction | None]] = SimpleQueue()
        self._committer.begin(lambda error, fresh: replies.put((error, fresh)))
        error, fresh = replies.get()
        if fresh is None:
            raise self._begin_failed(error)
        return fresh

    def _answer(self, then: Callable[[BaseException | None, Transaction | None], None]) -> Reply:
        """Wrap `then` so that the storage thread's reply runs on the owning thread."""
        return lambda error, fresh: self._answers.leave(partial(then, error, fresh))
