"""A store that commits with one synced write, to a redo file in front of LMDB, which needs two.

A commit is appended to the redo file and added to the `active` layer. Every `FOLLOW_S`, that layer
becomes `frozen` and is checkpointed to LMDB with a mark of the last record. Some commits go
directly to LMDB, along with everything that it lacks: range deletions, large commits, the first
commit, and all commits while space is low.

Invariants:

- A redo file is reused only once LMDB has everything in it.
- Each direct commit draws a new salt, which invalidates whatever a crash or a full disk left in the
  files. Until then, a commit that failed for lack of space can reappear after a crash. A log
  tolerates that, because its owner repeats the commit anyway.
- While LMDB has a mark, only a `RedoEngine` can open it.
"""

import os
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final

from quorate.core.errors import InvariantBroken, LimitExceeded, Stopped, StorageFailed, StorageFull
from quorate.core.storage.completions import Completions, Post
from quorate.core.storage.engine import (
    KEY_BYTES_MAX,
    VALUE_BYTES_MAX,
    Done,
    Record,
    Writer,
    check_record,
    no_table,
)
from quorate.core.storage.faults import NO_FAULTS, StorageFaults
from quorate.core.storage.folder import free_bytes
from quorate.core.storage.lmdb_engine import CallLater, LmdbEngine
from quorate.core.storage.lmdb_errors import explain_commit
from quorate.core.storage.overlay import Layer, scan_layers
from quorate.core.storage.redo_files import RedoFiles, read_both
from quorate.core.storage.redo_records import SALT_BYTES, RedoCheckpoint, record_of, writes_behind
from quorate.core.storage.state_store import need, put_all
from quorate.core.system.forks import tell_children

FOLLOW_S: Final = 0.25
FILE_BYTES_MAX: Final = 4 << 20
"""The size of a redo file. A checkpoint starts at half of it."""
COMMIT_BYTES_MAX: Final = 256 << 10
"""A larger commit bypasses the file, because writing it twice takes longer than a second sync."""
ROOM_FILES: Final = 16
"""Redo files are used only while the map and the disk have room for this many, for checkpoints."""
HAND_OVER_S: Final = 0.0005
CHECK_S: Final = 0.00005
WATCH_S: Final = 0.002


class RedoEngine:
    """A `LogEngine` that takes the arguments of `LmdbEngine`.

    Without `post`, it reads existing redo files but writes none.
    """

    def __init__(
        self,
        path: Path,
        *,
        tables: Iterable[str],
        post: Post | None,
        call_later: CallLater | None = None,
        faults: StorageFaults = NO_FAULTS,
        **more: Any,
    ) -> None:
        self.path, self._tables, self._call_later = path, tuple(tables), call_later
        lmdb = self.lmdb = LmdbEngine(
            path,
            tables=self._tables,
            post=post,
            call_later=call_later,
            faults=faults,
            behind_redo=True,
            **more,
        )
        self.identity = lmdb.identity
        self._answers = Completions(post)
        self._active = Layer(self._tables)
        self._frozen: Layer | None = None
        self._marked = lmdb.store.redo_mark is not None
        self._stored_facts = lmdb.store.facts
        self._mark: RedoCheckpoint | None = None
        """The mark of the last record, or None if the next commit must go directly to LMDB."""
        self._file = self._at = 0
        self._writer: RedoWriter | None = RedoWriter(self._tables)
        self._flight: tuple[RedoWriter, Done] | None = None
        self._in_file = self._following = self._planned = self._due = self._watched = False
        self._waiting: list[Callable[[], object]] = []
        self._refusal: Exception | None = None
        self._redone = 0
        self._files: RedoFiles | None = None
        try:
            if lmdb.store.redo_mark is not None:
                for writes in writes_behind(lmdb.store.redo_mark, read_both(path), path):
                    self._take(writes)
            if post is not None:
                self._files = RedoFiles(
                    path, faults, lambda error: self._answers.leave(partial(self._written, error))
                )
        except BaseException:
            lmdb.close()
            raise
        tell_children(self.on_forked)

    # --- committing -------------------------------------------------------------------------------

    def writer(self) -> RedoWriter | None:
        return self._writer

    def when_writable(self, callback: Callable[[], object]) -> None:
        if self._writer is not None:
            self._answers.soon(callback)
        elif self._refusal is None:
            self._waiting.append(callback)

    def require_commands(self, version: int) -> None:
        """Make releases without this command version refuse the store, from the next commit on.

        That commit goes directly to LMDB, because they check its format before the redo files.
        """
        if version > self.lmdb.store.command_version:
            self.lmdb.store.require_commands(version)

    def commit(self, done: Done) -> None:
        if self._refusal is not None or (self._writer is not None and not self._writer.writes):
            self._answers.soon(partial(done, self._refusal))
            return
        writer = self._begin(done)
        mark = self._mark if self._stored_facts is self.lmdb.store.facts else None
        if mark and self._files and not writer.has_ranges and writer.bytes <= COMMIT_BYTES_MAX:
            mark = RedoCheckpoint(mark.salt, mark.number + 1)
            record = record_of(mark, writer.writes)
            if self._at + len(record) <= FILE_BYTES_MAX:
                self._files.thread.give((self._file, self._at, record))
                self._mark, self._at, self._in_file = mark, self._at + len(record), True
                if not self._watched:
                    self._watch(None)
                return
        self._go_through()

    def commit_blocking(self) -> None:
        """Commit synchronously, leaving all data in LMDB and no mark."""
        while self._refusal is None and (self._flight is not None or self._following):
            if self._in_file:
                self._answers.wait()
            else:
                self.lmdb.commit_blocking()
        if self._refusal is not None:
            raise self._refusal
        has_new_facts = self._stored_facts is not self.lmdb.store.facts
        if self._marked or has_new_facts or (self._writer is not None and self._writer.writes):
            outcome: list[Exception | None] = []
            self._begin(outcome.append)
            self._go_through(go_on=False)
            if not outcome:
                self.lmdb.commit_blocking()
            if outcome[0] is not None:
                raise outcome[0]

    def _begin(self, done: Done) -> RedoWriter:
        writer, self._writer = self._writer, None
        if writer is None:
            raise InvariantBroken("commit() while a commit is in flight: wait for its done()")
        writer.closed, self._flight = True, (writer, done)
        return writer

    def _written(self, error: Exception | None) -> None:
        if self._flight is None:  # in a forked child
            return
        if error is not None:
            self._in_file = False
            error = explain_commit(error, self.path, 0)
            if isinstance(error, StorageFull):  # LMDB may have free pages
                self._go_through()
                return
        else:
            self._redone += 1
            self._take(self._flight[0].writes)
            if self._due or 2 * self._at >= FILE_BYTES_MAX:
                self._follow()
            elif not self._planned and self._call_later is not None:
                self._planned = True
                self._call_later(FOLLOW_S, self._on_time)
        self._finish(error)

    def _take(self, writes: list[Any]) -> None:
        for at in range(0, len(writes), 3):
            self._active.put(*writes[at : at + 3])

    def _go_through(self, *, go_on: bool = True) -> None:
        """Commit directly to LMDB. With `go_on`, later commits use the redo files again."""
        self._mark = None
        if self._refusal is not None:
            self._finish(self._refusal)
        elif not self._following and self._flight is not None:
            writer = self._flight[0]
            go_on = go_on and self._files is not None and self._has_room(writer.bytes)
            mark = RedoCheckpoint(os.urandom(SALT_BYTES), 0) if go_on else None
            self._hand_over(writer, mark, partial(self._went_through, mark, self.lmdb.store.facts))

    def _went_through(
        self, mark: RedoCheckpoint | None, facts: dict[str, object], error: Exception | None
    ) -> None:
        if error is None:
            self._stored_facts = facts
            self._active, self._frozen = Layer(self._tables), None
            self._mark, self._marked, self._at, self._due = mark, mark is not None, 0, False
        self._refusal = self._refusal or self.lmdb.refusal
        self._finish(error)

    def _finish(self, error: Exception | None) -> None:
        """End a commit. All commits end here."""
        assert self._flight is not None
        done, self._flight, self._in_file = self._flight[1], None, False
        if error is not None and not isinstance(error, StorageFull):
            self._refusal = self._refusal or error
        elif not isinstance(self._refusal, Stopped):  # the next commit reports an LMDB failure
            self._writer = RedoWriter(self._tables)
        done(error)
        while self._writer is not None and self._waiting:
            self._answers.soon(self._waiting.pop(0))

    # --- checkpoints ------------------------------------------------------------------------------

    def _on_time(self) -> None:
        self._planned, self._due = False, True
        if self._flight is None:
            self._follow()

    def _follow(self) -> None:
        """Checkpoint the records so far to LMDB, and switch to the other redo file."""
        self._due = self._following
        if self._following or self._mark is None or self._refusal or not self._active.records:
            return
        self._frozen, self._active = self._active, Layer(self._tables)
        self._file, self._at, self._following = 1 - self._file, 0, True
        self._hand_over(RedoWriter(()), self._mark, self._followed)

    def _hand_over(self, more: RedoWriter, mark: RedoCheckpoint | None, done: Done) -> None:
        """Commit to LMDB everything that it lacks, plus `more` and the new mark."""
        try:
            writer = need(self.lmdb.writer())
            for layer in (self._frozen, self._active):
                for part in layer.slices(layer.records) if layer else ():
                    put_all(writer, part)
            more.repeat_on(writer)
            if mark or self._marked or self._stored_facts is not self.lmdb.store.facts:
                self.lmdb.store.put_redo_mark(writer, mark)
        except Exception as error:  # this runs in a callback, where an exception would be lost
            self._refusal = StorageFailed(f"the store in {self.path} cannot be written: {error}")
            done(self._refusal)
        else:
            self.lmdb.commit(done)

    def _followed(self, error: Exception | None) -> None:
        self._following = False
        if error is None:
            self._frozen = None
        self._refusal = self._refusal or self.lmdb.refusal
        if error or self._refusal or not self._has_room(0):
            self._mark = None
        if self._flight is not None and not self._in_file:
            self._go_through()
        elif self._flight is None and self._due:
            self._follow()

    def _has_room(self, more_bytes: int) -> bool:
        try:
            room_bytes = min(self.lmdb.map.room_bytes(), free_bytes(self.path))
        except OSError:  # the folder has been renamed
            return False
        return room_bytes > ROOM_FILES * FILE_BYTES_MAX + 2 * more_bytes

    # --- polling from a busy loop -----------------------------------------------------------------

    def poll(self) -> None:
        if not self._in_file:
            self.lmdb.poll()
        elif self._files is not None:
            self._files.thread.let_start(HAND_OVER_S)
            self._answers.take()

    def _watch(self, seen: RedoCheckpoint | None) -> None:
        """Briefly release the GIL during a slow write, in case its thread is waiting for it."""
        if self._in_file and seen is not None and seen is self._mark:
            self._answers.wait(CHECK_S)
        self._watched = self._in_file
        if self._watched and self._call_later is not None:
            self._call_later(WATCH_S, partial(self._watch, self._mark))

    # --- reading ----------------------------------------------------------------------------------

    def get(self, table: str, key: bytes) -> bytes | None:
        value = self.lmdb.get(table, key)
        for layer in (self._frozen, self._active):
            value = layer.tables[table].records.get(key, value) if layer else value
        return value

    def scan(
        self,
        table: str,
        start: bytes = b"",
        stop: bytes | None = None,
        *,
        reverse: bool = False,
        limit: int | None = None,
    ) -> list[Record]:
        layers = (self._frozen, self._active) if table in self._tables else ()
        return scan_layers(self.lmdb, layers, table, (start, stop), reverse=reverse, limit=limit)

    def last(self, table: str) -> Record | None:
        return next(iter(self.scan(table, reverse=True, limit=1)), None)

    def size_bytes(self, table: str) -> int:
        return self.lmdb.size_bytes(table) + self._ahead_bytes()

    def _ahead_bytes(self) -> int:
        return self._active.bytes + (self._frozen.bytes if self._frozen else 0)

    def statistics(self) -> dict[str, object]:
        own = {"redo_commits": self._redone, "redo_bytes": self._ahead_bytes()}
        return self.lmdb.statistics() | own

    # --- shutdown ---------------------------------------------------------------------------------

    def on_forked(self) -> None:
        """Disable the engine in a forked child. The thread and the files belong to the parent."""
        self._files = self._flight = self._writer = None
        self._refusal = Stopped(f"the store in {self.path} belongs to the process that forked this")

    def close(self) -> None:
        self._refusal, self._writer = Stopped(f"the store in {self.path} is closed"), None
        files, self._files = self._files, None
        if files is not None:
            files.close()
        self.lmdb.close()


class RedoWriter(Writer):
    """See `engine.Writer`."""

    def __init__(self, tables: Collection[str]) -> None:
        self._tables = tables
        self.writes: list[Any] = []
        """A flat list of table, key and operation: a value, None for a delete, or [stop] for a
        range.
        """
        self.bytes = 0
        self.has_ranges = self.closed = False

    def put(self, table: str, key: bytes, value: bytes) -> None:
        if not 0 < len(key) <= KEY_BYTES_MAX or len(value) > VALUE_BYTES_MAX:
            raise LimitExceeded(check_record(table, key, value))
        self._add(table, key, value)
        self.bytes += len(value)

    def delete(self, table: str, key: bytes) -> None:
        if 0 < len(key) <= KEY_BYTES_MAX:
            self._add(table, key, None)

    def delete_range(self, table: str, start: bytes, stop: bytes | None) -> None:
        self._add(table, start, [stop])
        self.has_ranges = True

    def _add(self, table: str, key: bytes, what: object) -> None:
        if self.closed:
            raise InvariantBroken("a storage writer was used after its commit began")
        if table not in self._tables:
            raise no_table(table, self._tables)
        self.writes += (table, key, what)

    def repeat_on(self, writer: Writer) -> None:
        for table, key, what in triples(self.writes):
            if what is None:
                writer.delete(table, key)
            elif type(what) is list:
                writer.delete_range(table, key, *what)  # pyright: ignore[reportUnknownArgumentType]
            else:
                writer.put(table, key, what)


def triples(writes: list[Any]) -> Iterator[tuple[str, bytes, Any]]:
    """Group a flat list into (table, key, operation)."""
    parts = iter(writes)
    return zip(parts, parts, parts, strict=True)
