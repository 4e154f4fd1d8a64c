"""Replaces a file atomically, so that readers see either the old bytes or the new ones."""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from quorate.core.storage.permissions import new_file
from quorate.core.system import platform


def write_atomically(
    path: Path,
    data: bytes,
    *,
    is_report: bool = False,
    suffix: str = ".new",
    before_rename: Callable[[Path], object] | None = None,
) -> None:
    """Write a temporary file beside `path`, and rename it. The caller syncs the folder if needed.

    Args:
        path: The file to create or replace.
        data: Its contents.
        is_report: Whether the file follows the umask, and need not survive a crash. Any other file
            is accessible only to its owner from its creation, and is synced before the rename.
        suffix: Ends the temporary name. Concurrent writers of one path need different suffixes.
        before_rename: Receives the complete temporary file, and may raise to keep the old one.

    Raises:
        OSError: The file could not be written, and `path` is unchanged.
    """
    temporary = path.with_name(path.name + suffix)
    try:
        with temporary.open("wb") if is_report else new_file(temporary) as file:
            file.write(data)
            if not is_report:
                file.flush()
                platform.sync_file(file.fileno())
        if before_rename:
            before_rename(temporary)
        temporary.replace(path)
    except BaseException:
        with suppress(OSError):
            temporary.unlink()
        raise
