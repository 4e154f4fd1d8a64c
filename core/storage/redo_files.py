"""A store's two redo files, and the thread that writes them.

Writes use `O_DSYNC`. The files are extended with zeros in large steps and never shrink, so most
writes change no metadata and cost one sync.
"""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from quorate.core.storage.faults import StorageFaults
from quorate.core.storage.file_errors import damaged, file_error
from quorate.core.storage.folder import sync_folder
from quorate.core.storage.io_thread import IoThread
from quorate.core.storage.permissions import FILE_MODE
from quorate.core.system import platform

NAMES: Final = ("redo.0", "redo.1")
GROWTH_BYTES: Final = 256 << 10


def read_both(folder: Path) -> list[bytes]:
    """Sync and read both redo files. Raises `CorruptStorage` or `StorageFailed`."""
    contents: list[bytes] = []
    for path in (folder / name for name in NAMES):
        try:
            with path.open("rb") as file:
                # A killed process may have left these records in the page cache only.
                platform.sync_file(file.fileno())
                contents.append(file.read())
        except FileNotFoundError:
            raise damaged(
                folder, f"{path.name} is missing, and may have held its newest writes"
            ) from None
        except OSError as error:
            raise file_error(error, path, "reading") from error
    return contents


class RedoFiles:
    """Writes redo records on its own thread. Opening raises `StorageFull` or `StorageFailed`.

    `written(error)` runs on that thread, and must only pass the result on.
    """

    def __init__(
        self, folder: Path, faults: StorageFaults, written: Callable[[Exception | None], object]
    ) -> None:
        self._faults, self._written = faults, written
        self._files: list[int] = []
        try:
            for name in NAMES:
                flags = os.O_WRONLY | os.O_CREAT | os.O_DSYNC
                self._files.append(os.open(folder / name, flags, FILE_MODE))
            sync_folder(folder)
        except OSError as error:
            self._close_files()
            raise file_error(error, folder, "opening") from error
        self._sizes = [os.fstat(file).st_size for file in self._files]
        self.thread = IoThread(f"redo {folder.name}", self._write)
        """Takes jobs of the form (file number, offset, record)."""

    def _write(self, job: tuple[int, int, bytes]) -> None:
        which, at, data = job
        if at + len(data) > self._sizes[which]:
            data += bytes(GROWTH_BYTES)
        try:
            self._faults.before_commit()
            while data:
                count = os.pwrite(self._files[which], data, at)
                at, data = at + count, data[count:]
            if not platform.DSYNC_IS_DURABLE:
                platform.sync_file(self._files[which])
            self._sizes[which] = max(self._sizes[which], at)
            self._faults.after_commit()
        except Exception as error:
            self._written(error)
        else:
            self._written(None)

    def close(self) -> None:
        """Wait for the write in progress, and close the files."""
        self.thread.stop()
        self._close_files()

    def _close_files(self) -> None:
        while self._files:
            os.close(self._files.pop())
