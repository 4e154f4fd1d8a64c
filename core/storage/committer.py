"""The storage thread, which begins, commits and aborts all write transactions.

LMDB's writer mutex belongs to the thread that took it, so every transaction must start and end
here. In between, the owning thread does the puts. A put takes about 1 us and does no I/O, but it
releases the GIL, so puts on a second thread would be very slow beside a busy event loop.
"""

import operator
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import lmdb

from quorate.core.storage.faults import StorageFaults
from quorate.core.storage.io_thread import IoThread
from quorate.core.storage.lmdb_errors import reason_of
from quorate.core.system import platform

type Transaction = lmdb.Transaction[bytes]
type Reply = Callable[[BaseException | None, Transaction | None], object]
"""Called with the commit's error or None, and the next transaction or None."""


class Committer:
    """Runs commits in order on its own thread. Replies run on that thread and must only pass
    results on.
    """

    def __init__(self, env: lmdb.Environment, faults: StorageFaults, folder: Path) -> None:
        self._env = env
        self._folder = folder
        self._faults = faults
        self._open: Transaction | None = None
        self.thread = IoThread[Callable[[], object]](
            f"storage {folder.name}", operator.call, self._at_end
        )

    def begin(self, reply: Reply) -> None:
        """Begin a transaction. None may be open."""
        self.thread.give(lambda: reply(*self._begin(None)))

    def commit(self, transaction: Transaction, reply: Reply) -> None:
        """Commit and sync the transaction, then begin the next one."""
        self.thread.give(lambda: reply(*self._commit(transaction)))

    def abort(self, transaction: Transaction, reply: Reply) -> None:
        """Abort the transaction without beginning another, so that the map can grow."""

        def job() -> None:
            self._abort(transaction)
            reply(None, None)

        self.thread.give(job)

    def _at_end(self) -> None:
        if self._open is not None:
            self._abort(self._open)

    def _commit(self, transaction: Transaction) -> tuple[BaseException | None, Transaction | None]:
        self._open = None
        try:
            self._faults.before_commit()
            transaction.commit()
            sync_meta_page(self._env)
            self._faults.after_commit()
        except lmdb.MapFullError as error:
            self._abort(transaction)
            return error, None
        except Exception as error:
            self._abort(transaction)
            return self._begin(reason_of(error, self._folder))
        return self._begin(None)

    def _begin(
        self, outcome: BaseException | None
    ) -> tuple[BaseException | None, Transaction | None]:
        """Begin a transaction, and return it with the previous commit's `outcome` or the begin's
        error.
        """
        try:
            self._open = self._env.begin(write=True)
        except Exception as error:
            return outcome or error, None
        return outcome, self._open

    def _abort(self, transaction: Transaction) -> None:
        self._open = None
        with suppress(lmdb.Error):  # a failed commit may have ended it already
            transaction.abort()


def sync_meta_page(env: lmdb.Environment) -> None:
    """Make the commit that has just returned durable on macOS too.

    LMDB syncs the data pages with `F_FULLFSYNC` there. It then writes the meta page, which
    completes the commit, with `O_DSYNC` only.
    """
    if not platform.DSYNC_IS_DURABLE:
        env.sync(True)
