"""Makes point-in-time copies of a host's databases, which are read while the host keeps serving.

Each copy has a private folder inside the data folder, and is read in its own thread. It is deleted
when it is closed, or at the next start after a crash. A copy needs as much disk space as the
original.
"""

import asyncio
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, cast

from quorate.consistency.replica.replica import STATE_TABLES
from quorate.core.errors import StorageFull, Unavailable
from quorate.core.machine.store import TABLES
from quorate.core.raft.state import Done
from quorate.core.raft.state_adapter import STATE_FORMAT
from quorate.core.storage.engine import Engine
from quorate.core.storage.folder import DATA_FILE, remove_tree
from quorate.core.storage.lmdb_engine import LmdbEngine
from quorate.core.storage.rewrite import missing_bytes
from quorate.core.storage.state_store import StateStore
from quorate.core.system.tasks import resolve, retrieve_error, settle, shield
from quorate.hosts.node.datadir.folder import COPIES, STORES_FORMAT, DataFolder
from quorate.hosts.node.stores.stores import Stores


class Copy:
    """The copy of one database. Reads wait until `on_copied` has been called."""

    def __init__(self, folder: Path, tables: Iterable[str], format_version: int) -> None:
        remove_tree(folder)
        folder.parent.mkdir(mode=0o700, exist_ok=True)
        folder.mkdir(mode=0o700)
        self._folder = folder
        self._tables = tuple(tables)
        self._format_version = format_version
        self._copied: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="backup")
        self._engine: LmdbEngine | None = None
        self._closed = False

    @property
    def file(self) -> Path:
        return self._folder / DATA_FILE

    def on_copied(self, error: Exception | None) -> None:
        settle(self._copied, error)
        retrieve_error(self._copied)  # nobody may be waiting

    async def ready(self) -> int:
        """Wait for the copy and return its byte size. Raises `StorageFull`, `StorageFailed`."""
        await shield(self._copied)
        return self.file.stat().st_size

    async def read[T](self, reader: Callable[[Engine], T], /) -> T:
        """Call `reader(engine)` in the copy's thread."""
        await self.ready()
        if self._closed:
            raise Unavailable("the copy was closed while it was being read: retry the backup")
        return await asyncio.get_running_loop().run_in_executor(
            self._thread, self._read_in_thread, reader
        )

    def _read_in_thread[T](self, reader: Callable[[Engine], T]) -> T:
        if self._engine is None:
            self._engine = LmdbEngine(
                self._folder,
                tables=self._tables,
                post=None,
                format_version=self._format_version,
                is_trusted=True,
            )
        return reader(self._engine)

    async def close(self) -> None:
        """Delete the copy, after waiting for it to be written. Safe to call twice."""
        if self._closed:
            return
        self._closed = True
        await asyncio.wait([self._copied])
        await asyncio.get_running_loop().run_in_executor(self._thread, self._remove)
        self._thread.shutdown(wait=False)

    def _remove(self) -> None:
        if self._engine is not None:
            self._engine.close()
        remove_tree(self._folder)


class Copies:
    """Makes the copies of one host.

    Each method returns as soon as the copy's point in time is fixed. It can raise `StorageFull` or
    `StorageFailed`.
    """

    def __init__(self, data: DataFolder, stores: Stores) -> None:
        self._data = data
        self._stores = stores
        self._folder = data.path / COPIES
        if self._folder.exists():
            remove_tree(self._folder)

    async def group(self, name: str) -> Copy:
        """Copy the group's state as this host has applied it."""
        state = self._data.state
        copy = self._new(f"{name}-group", state.store, TABLES, STATE_FORMAT)
        begun = asyncio.get_running_loop().create_future()
        state.copy_to(copy.file, partial(resolve, begun), _tell(copy, begun))
        return await self._begun(copy, begun)

    async def stores(self, name: str) -> Copy:
        """Flush and copy the states of all stores."""
        parts = self._stores.parts
        copy = self._new(f"{name}-stores", parts.folder.state, STATE_TABLES, STORES_FORMAT)
        begun = asyncio.get_running_loop().create_future()
        tell = _tell(copy, begun)

        def flushed(error: Exception | None) -> None:
            if error is not None:
                tell(error)
                return
            parts.folder.copy_to(copy.file, tell)
            resolve(begun)

        parts.replica.flusher.at_once(flushed)
        return await self._begun(copy, begun)

    def _new(self, name: str, of: StateStore, tables: Iterable[str], version: int) -> Copy:
        self._check_for_room(cast(Any, of.statistics())["engine"].get("used_bytes", 0))
        return Copy(self._folder / name, tables, version)

    async def _begun(self, copy: Copy, begun: asyncio.Future[None]) -> Copy:
        try:
            await begun
        except BaseException:
            if not begun.done() or begun.cancelled():
                copy.on_copied(Unavailable("the copy was cancelled"))
            await copy.close()
            raise
        return copy

    def _check_for_room(self, wanted: int) -> None:
        path = self._data.path
        if (missing := missing_bytes(path, wanted)) > 0:
            raise StorageFull(
                f"a copy of the data in {path} needs {(missing >> 20) + 1} MiB more than are free: "
                "free space on its file system; nothing was written"
            )


def _tell(copy: Copy, begun: asyncio.Future[None]) -> Done:
    """Return a callback that completes the copy, and fails `begun` if the copy never started."""

    def done(error: Exception | None) -> None:
        copy.on_copied(error)
        if error is not None:
            settle(begun, error)

    return done
