"""Replaces an LMDB file with a copy that has no free pages, while its store stays in use.

A thread copies the committed state, and the commits made meanwhile are recorded and replayed onto
the copy. For the last of them, the engine holds back new commits. The copy is then renamed over
the old file, and the engine continues in it.

Invariants:

- At the rename both files are synced and hold the same records, so a crash may leave either.
- No commit starts on the copy before the rename is durable.
- An error before the rename removes the copy and changes nothing else.
"""

import os
import shutil
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final, Protocol

from quorate.core.errors import Overloaded, QuorateError, Stopped, StorageFailed, StorageFull
from quorate.core.storage.committer import Committer, Transaction
from quorate.core.storage.completions import Completions
from quorate.core.storage.engine import Done
from quorate.core.storage.file_errors import FULL
from quorate.core.storage.folder import DATA_FILE, free_bytes, remove_tree, sync_folder
from quorate.core.storage.lmdb_errors import code_of
from quorate.core.storage.lmdb_open import REWRITE_PREFIX, OpenStore
from quorate.core.storage.lmdb_writer import LmdbWriter, Op, same_databases
from quorate.core.storage.permissions import FOLDER_MODE
from quorate.core.storage.worker import Worker

RESERVE_BYTES: Final = 32 << 20
"""The disk space that the copy must leave for the store's own commits, or less on a small disk."""
BACKLOG_BYTES_MAX: Final = 256 << 20
"""The rewrite is abandoned if the commits that the copy lacks take more memory than this."""
OP_OVERHEAD_BYTES: Final = 160
SLICE_BYTES: Final = 256 << 10
"""How much is replayed in one iteration of the event loop."""
TRANSACTION_SLICES: Final = 64
HOLD_STEP_BYTES: Final = 1 << 20
"""Commits are held once the backlog is below this much for each transaction replayed so far, so
that a rewrite also ends under constant load.
"""


@dataclass(frozen=True, slots=True)
class OpenFile:
    """An LMDB environment and the thread that commits to it."""

    store: OpenStore
    committer: Committer


class RewritableEngine(Protocol):
    """The engine whose file is rewritten."""

    path: Path
    store: OpenStore
    refusal: QuorateError | None

    @property
    def is_committing(self) -> bool: ...
    def live_bytes(self) -> int: ...
    def copy_to(self, path: Path, done: Done) -> None: ...
    def file_mark(self) -> str: ...
    def open_copy(self, folder: Path, mark: str) -> OpenFile: ...
    def adopt(self, copy: OpenFile, transaction: Transaction) -> OpenFile: ...
    def release(self, failure: QuorateError | None) -> None: ...
    def close_file(self, file: OpenFile) -> None: ...


class Rewrite:
    """One rewrite. It starts at once, and calls `done` after it has removed the unused file.

    Every step goes through `answers`, so a blocking commit of the engine also advances it.
    """

    def __init__(self, engine: RewritableEngine, answers: Completions, done: Done) -> None:
        self._engine, self._answers, self._done = engine, answers, done
        self.holds = False
        """Whether the engine must hold back new commits until its `release` is called."""
        # py-lmdb knows an environment by its first path, which the adopted copy never gives up.
        self._folder = engine.path / f"{REWRITE_PREFIX}{os.urandom(4).hex()}"
        self._mark = engine.file_mark()
        self._worker = Worker(answers.leave, f"rewrite {engine.path.name}")
        self._spare: OpenFile | None = None
        """The file that the engine does not use: first the copy, and in the end the old one."""
        self._old_file: BinaryIO | None = None
        self._backlog: deque[Op] = deque()
        self._backlog_bytes = self._transactions = 0
        self._after_commit: Callable[[], None] | None = None
        self._error: BaseException | None = None
        self._is_renamed = self._is_adopted = self._is_ending = self._is_closed = False
        self._worker.run(partial(self._prepare, engine.live_bytes()), self._step(self._copy))

    def record(self, writer: LmdbWriter) -> None:
        """Add a commit to the backlog. Replaying one that the copy already has changes nothing."""
        if self._error is not None or self._is_ending:
            return
        self._backlog.extend(writer.ops)
        self._backlog_bytes += sum(map(_size_bytes, writer.ops))
        if self._backlog_bytes > BACKLOG_BYTES_MAX:
            self._error = Overloaded(f"more than {BACKLOG_BYTES_MAX >> 20} MiB were written to it")
            self._backlog.clear()

    def on_commit_ended(self) -> None:
        """Continue if the rewrite waits for the engine's commit, whatever its outcome."""
        if self._after_commit is not None:
            self._answers.leave(self._after_commit)
            self._after_commit = None

    def close(self) -> None:
        """Wait for the running step and remove the unused file. The engine must be closing."""
        self._is_closed, self.holds = True, False
        self._worker.close()
        self._clean_up()
        self._answers.leave(partial(self._engine.release, self._engine.refusal))
        self._answers.leave(partial(self._done, self._engine.refusal))

    # --- the steps, in order ----------------------------------------------------------------------

    def _prepare(self, live_bytes: int) -> None:
        if (missing := missing_bytes(self._engine.path, live_bytes)) > 0:
            raise StorageFull(f"a copy needs {(missing >> 20) + 1} MiB more than are free")
        self._folder.mkdir(FOLDER_MODE)

    def _copy(self, _: None) -> None:
        self._engine.copy_to(self._folder / DATA_FILE, partial(self._step(self._on_copied), None))

    def _on_copied(self, _: None) -> None:
        self._worker.run(self._open, self._step(self._begin))

    def _open(self) -> None:
        self._spare = self._engine.open_copy(self._folder, self._mark)

    def _begin(self, _: None) -> None:
        assert self._spare is not None
        self._spare.committer.begin(self._on_transaction)

    def _on_transaction(self, error: BaseException | None, fresh: Transaction | None) -> None:
        self._answers.leave(partial(self._step(self._catch_up), fresh, error))

    def _catch_up(self, transaction: Transaction) -> None:
        assert self._spare is not None
        self._transactions += 1
        self.holds |= self._backlog_bytes <= self._transactions * HOLD_STEP_BYTES
        if self._backlog:
            self._replay(TRANSACTION_SLICES, LmdbWriter(self._spare.store.tables, transaction))
        elif self._engine.is_committing:
            self._after_commit = partial(self._step(self._catch_up), transaction, None)
        else:
            self._worker.run(self._rename, lambda _, error: self._on_renamed(transaction, error))

    def _replay(self, slices_left: int, writer: LmdbWriter) -> None:
        """Apply one slice. Puts release the GIL, so another thread would be too slow for them."""
        assert self._spare is not None
        databases = same_databases(self._engine.store.tables, self._spare.store.tables)
        until_bytes = self._backlog_bytes - SLICE_BYTES
        while self._backlog and self._backlog_bytes > until_bytes:
            op = self._backlog.popleft()
            self._backlog_bytes -= _size_bytes(op)
            writer.apply((databases[op[0]], *op[1:]))
        if writer.overflowed:
            raise Overloaded("the writes to it did not fit the memory map of the copy")
        if self._backlog and slices_left:
            again = self._step(partial(self._replay, slices_left - 1))
            self._answers.leave(partial(again, writer, None))
        else:
            self._spare.committer.commit(writer.transaction, self._on_transaction)

    def _rename(self) -> None:
        target = self._engine.path / DATA_FILE
        self._old_file = target.open("r+b")
        (self._folder / DATA_FILE).replace(target)
        self._is_renamed = True
        os.utime(
            target
        )  # to `rollback_detection.py`, a change time without a write looks like an overwrite
        sync_folder(target.parent)

    def _on_renamed(self, transaction: Transaction, error: Exception | None) -> None:
        assert self._spare is not None
        if self._is_closed:
            return
        if error is None:
            self._spare = self._engine.adopt(self._spare, transaction)
            self._is_adopted = True
        self._end(error)

    def _step(self, action: Callable[..., None]) -> Callable[[object, BaseException | None], None]:
        """Return a callback that passes a result to `action`, or ends the rewrite on any error."""

        def step(result: object, error: BaseException | None) -> None:
            if self._is_closed:
                return
            error = error or self._error or self._engine.refusal
            if error is None:
                try:
                    action(result)
                except Exception as raised:  # in a callback, it would leave commits held for ever
                    error = raised
            if error is not None:
                self._end(error)

        return step

    def _end(self, error: BaseException | None) -> None:
        self._is_ending, self.holds = True, False
        self._backlog.clear()
        outcome = None if error is None else self._explain(error)
        self._worker.run(self._clean_up, lambda _, error: self._finish(outcome or error))
        self._engine.release(outcome if self._is_renamed else None)

    def _clean_up(self) -> None:
        """Close the unused file. The kernel then frees its blocks, which can take seconds."""
        spare, self._spare = self._spare, None
        if spare is not None:
            self._engine.close_file(spare)
        old_file, self._old_file = self._old_file, None
        if old_file is not None:
            with old_file, suppress(OSError):
                # A forked child would keep the blocks. A hard link is somebody's copy, and stays.
                if self._is_adopted and not os.fstat(old_file.fileno()).st_nlink:
                    old_file.truncate(0)
        remove_tree(self._folder)

    def _finish(self, outcome: Exception | None) -> None:
        if not self._is_closed:
            self._worker.close()
            self._done(outcome)

    def _explain(self, error: BaseException) -> QuorateError:
        path = self._engine.path / DATA_FILE
        if self._is_renamed:
            return StorageFailed(
                f"{path} was compacted, but its folder cannot be synced ({error}): check the disk, "
                "then start this host again"
            )
        text = f"{path} was not compacted and is unchanged: {error}"
        if isinstance(error, (Overloaded, Stopped, StorageFull)):
            return type(error)(text)
        return StorageFull(text) if code_of(error) in FULL else StorageFailed(text)


def missing_bytes(folder: Path, live_bytes: int) -> int:
    """Return how much space the disk lacks for a copy of this size. Raises `OSError`."""
    reserve_bytes = min(RESERVE_BYTES, shutil.disk_usage(folder).total // 16)
    return live_bytes + reserve_bytes - free_bytes(folder)


def _size_bytes(op: Op) -> int:
    return OP_OVERHEAD_BYTES + len(op[1]) + len(op[2] or b"")
