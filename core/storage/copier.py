"""Verifies a whole store and makes consistent copies of it, while commits continue.

A copy's read transaction begins immediately on the owning thread, so the caller knows which state
is copied. Copies are compacting, because LMDB's plain copy waits for the writer mutex, which the
storage thread almost always holds. The map must not grow while the copier is `busy`.

Every copy is verified first, because LMDB would pass damage on or crash on it.
"""

from collections.abc import Callable
from pathlib import Path
from threading import Event, Thread

import lmdb

from quorate.core.storage.committer import Transaction
from quorate.core.storage.folder import sync_folder
from quorate.core.storage.lmdb_open import OpenStore
from quorate.core.storage.pages import Verdict
from quorate.core.storage.permissions import new_file
from quorate.core.storage.verification import find_damage
from quorate.core.system import platform

CopyReply = Callable[[BaseException | None, Verdict], object]
"""Called with the error or None, and with the damage that prevented the copy."""


class Copier:
    """Runs each copy on its own thread, which also calls the reply. Raises `lmdb.Error`."""

    def __init__(self) -> None:
        self._threads: list[Thread] = []
        self._running = 0
        self.cancelled = Event()
        """Ends the verifications of large files with `Stopped`."""

    @property
    def busy(self) -> bool:
        return self._running > 0

    def start(self, store: OpenStore, path: Path | None, reply: CopyReply) -> None:
        """Verify the committed state and, if it is intact and there is a `path`, copy it."""
        self._threads = [thread for thread in self._threads if thread.is_alive()]
        transaction = store.env.begin()
        work = (
            store.env,
            store.file.fileno(),
            store.meta_of(transaction),
            path,
            transaction,
            reply,
        )
        thread = Thread(target=self._run, args=work, name="copy", daemon=True)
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
        self,
        env: lmdb.Environment,
        handle: int,
        meta: bytes,
        path: Path | None,
        transaction: Transaction,
        reply: CopyReply,
    ) -> None:
        try:
            with transaction:
                verdict = find_damage(handle, meta, self.cancelled)
                if path and not verdict[0]:
                    copy_store(env, transaction, path)
        except Exception as error:
            reply(error, ({}, []))
        else:
            reply(None, verdict)


def copy_store(env: lmdb.Environment, transaction: Transaction, path: Path) -> None:
    """Writes the copy and syncs it, or leaves no file. Raises lmdb.Error or OSError."""
    try:
        with new_file(path) as file:
            env.copyfd(file.fileno(), compact=True, txn=transaction)
            platform.sync_file(file.fileno())
        sync_folder(path.parent)
    except Exception:
        path.unlink(missing_ok=True)
        raise
