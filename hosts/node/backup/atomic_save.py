"""Saves a backup stream to a file atomically.

The stream goes to a temporary file in the same folder, which is synced, verified and then renamed.
The temporary file is deleted after any failure. Only the owner can read either file.
"""

import asyncio
import os
from collections.abc import AsyncIterable, Callable
from io import FileIO
from pathlib import Path

from quorate.core.errors import CorruptStorage, Unavailable, UsageError
from quorate.core.storage.folder import sync_folder
from quorate.core.storage.generations import file_error
from quorate.core.system import platform
from quorate.hosts.node.backup.info import BackupInfo
from quorate.hosts.node.backup.reader import BackupFile
from quorate.hosts.settings.value_checks import checked_path


async def save(
    path: str | Path, frames: AsyncIterable[bytes], progress: Callable[[int], object] | None = None
) -> BackupInfo:
    """Write a backup to `path`, replacing any existing file. Errors of `frames` propagate.

    Args:
        path: The target file.
        frames: The bytes of the backup.
        progress: Called with the number of bytes written so far.

    Raises:
        UsageError: The path cannot be written.
        StorageFull, StorageFailed: A write failed.
        Unavailable: The backup arrived damaged or unfinished.
    """
    target = Path(checked_path(path, "the backup file"))
    unfinished, handle = _open(target)
    try:
        size_bytes = 0
        async for data in frames:
            await asyncio.to_thread(_write, handle, data)
            size_bytes += len(data)
            if progress is not None:
                progress(size_bytes)
        return await asyncio.to_thread(_finish, unfinished, target, handle)
    except OSError as error:
        raise file_error(error, target) from error
    finally:
        handle.close()
        unfinished.unlink(missing_ok=True)


def _open(target: Path) -> tuple[Path, FileIO]:
    """Create the temporary file, and return its path and the open file."""
    if target.is_dir():
        raise UsageError(f"{target} is a folder: give the path of the backup file")
    unfinished = target.with_name(f".{target.name}.{os.getpid()}.unfinished")
    try:
        descriptor = os.open(unfinished, platform.CREATE_FLAGS, 0o600)
        return unfinished, FileIO(descriptor, "w")
    except OSError as error:
        raise UsageError(f"{target} cannot be written: {error.strerror}") from error


def _write(handle: FileIO, data: bytes) -> None:
    left = memoryview(data)
    while left:
        left = left[os.write(handle.fileno(), left) :]


def _finish(unfinished: Path, target: Path, handle: FileIO) -> BackupInfo:
    platform.sync_file(handle.fileno())
    handle.close()  # Windows cannot rename an open file
    try:
        info = BackupFile(unfinished, name=str(target)).check()
    except CorruptStorage as error:
        raise Unavailable(
            f"the backup arrived damaged or incomplete, so {target} is unchanged: retry the "
            f"backup ({error})"
        ) from error
    unfinished.replace(target)
    sync_folder(target.parent)
    return info
