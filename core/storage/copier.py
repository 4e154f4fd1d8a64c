"""Makes consistent copies of a whole store while commits continue.

A copy's read transaction begins immediately on the owning thread, so the caller knows which state
is copied. Copies are compacting, because LMDB's plain copy waits for the writer mutex, which the
storage thread almost always holds. The map must not grow while the copier is `busy`.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from threading import Thread

import lmdb

from quorate.core import platform
from quorate.core.storage.committer import Transaction
from quorate.core.storage.folder import sync_folder
from quorate.core.storage.permissions import new_file

CopyReply = Callable[[BaseException | None], object]


class Copier:
    """Runs each copy on its own thread, which also calls the reply. Raises `lmdb.Error`."""

    def __init__(self) -> None:
        self._threads: list[Thread] = []
        self._running = 0

    @property
    def busy(self) -> bool:
        return self._running > 0

    def start(self, env: lmdb.Environment, path: Path, reply: CopyReply) -> None:
        self._threads = [thread for thread in self._threads if thread.is_alive()]
        work = (env, path, env.begin(), reply)
        thread = Thread(target=self._run, args=work, name=f"copy {path.name}", daemon=True)
        thread.start()
        self._threads.append(thread)  # only now, because `wait` may run on another thread
        self._running += 1

    def ended(self) -> None:
        """Record, on the owning thread, that one copy has finished."""
        self._running -= 1

    def wait(self) -> None:
        for thread in self._threads:
            thread.join()

    def _run(
        self, env: lmdb.Environment, path: Path, transaction: Transaction, reply: CopyReply
    ) -> None:
        try:
            copy_store(env, transaction, path)
        except Exception as error:
            path.unlink(missing_ok=True)
            reply(error)
        else:
            reply(None)


def copy_store(env: lmdb.Environment, transaction: Transaction, path: Path) -> None:
    """Writes the copy and syncs it; ends the transaction. Raises lmdb.Error or OSError."""
    try:
        with new_file(path) as file:
            env.copyfd(file.fileno(), compact=True, txn=transaction)
            platform.sync_file(file.fileno())
        sync_folder(path.parent)
    finally:
        transaction.abort()
