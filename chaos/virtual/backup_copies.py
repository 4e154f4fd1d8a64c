"""The copies that a running host makes for a backup, kept on its simulated disk."""

import asyncio
from collections.abc import Callable, Iterable
from pathlib import Path

from quorate.chaos.virtual.storage.disk_model import DiskModel
from quorate.chaos.virtual.storage.memory_engine import MemoryEngine
from quorate.core.errors import Unavailable
from quorate.core.storage.engine import Engine
from quorate.core.storage.state_store import StateStore
from quorate.core.system.tasks import shield
from quorate.hosts.node.backup.restore import NO_LOOP
from quorate.hosts.node.datadir.folder import DataFolder
from quorate.hosts.node.runtime.database_copies import Copies, Copy
from quorate.hosts.node.stores.stores import Stores


class VirtualCopies(Copies):
    """Makes copies without files or threads."""

    def __init__(self, disk: DiskModel, data: DataFolder, stores: Stores) -> None:
        super().__init__(data, stores)
        self._disk = disk
        disk.copies.clear()  # left by a crash

    def _new(self, name: str, of: StateStore, tables: Iterable[str], version: int) -> Copy:
        return _VirtualCopy(self._disk, self._folder / name, tables)


class _VirtualCopy(Copy):
    def __init__(self, disk: DiskModel, folder: Path, tables: Iterable[str]) -> None:
        self._disk, self._folder, self._tables = disk, folder, tuple(tables)
        self._copied = asyncio.get_running_loop().create_future()
        self._reader: MemoryEngine | None = None
        self._closed = False

    async def ready(self) -> int:
        await shield(self._copied)
        if self._closed:
            raise Unavailable("the copy was closed while it was read: start the backup again")
        if self._reader is None:
            image = self._disk.copies[self.file]
            self._reader = MemoryEngine(self._tables, NO_LOOP, self._disk, image=image)
        return sum(map(self._reader.size_bytes, self._tables))

    async def read[T](self, look: Callable[[Engine], T]) -> T:
        await self.ready()
        assert self._reader is not None
        return look(self._reader)

    async def close(self) -> None:
        self._closed = True
        await asyncio.wait([self._copied])
        self._disk.copies.pop(self.file, None)
