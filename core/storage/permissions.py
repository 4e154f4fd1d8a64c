"""Keeps a data folder's files accessible only to their owner, regardless of the umask.

New files and folders get these modes, and existing ones are restricted at the next start.
Permissions are only ever removed.
"""

import os
import stat
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from typing import BinaryIO, cast

FOLDER_MODE = 0o700
FILE_MODE = 0o600
OTHERS = stat.S_IRWXG | stat.S_IRWXO


def new_file(path: Path) -> BinaryIO:
    """Create or truncate `path`, and open it for writing."""
    return cast("BinaryIO", open(path, "wb", opener=_opener))


def _opener(path: str, flags: int) -> int:
    return os.open(path, flags, FILE_MODE)


def anybody_can_read(path: Path | str) -> bool:
    """Return whether the file exists and is world-readable."""
    try:
        return bool(os.stat(path).st_mode & stat.S_IROTH)
    except OSError:
        return False


@dataclass(slots=True)
class PermissionReport:
    """The paths that `close_to_others` found accessible to other users."""

    closed: list[Path] = field(default_factory=list[Path])
    refused: list[Path] = field(default_factory=list[Path])
    """Paths that are still accessible: another user owns them, or the file system has no
    permissions.
    """
    shared: bool = False
    """Whether the folder also holds other files, and therefore keeps its permissions."""


def close_to_others(folder: Path, ours: Collection[str]) -> PermissionReport:
    """Remove group and other permissions from the entries of `folder` that match `ours`,
    recursively.

    The folder itself is restricted too, unless it holds other entries.
    """
    found = PermissionReport()
    names = {entry.name for entry in folder.iterdir()}
    known = {name for name in names if any(fnmatchcase(name, one) for one in ours)}
    found.shared = known != names
    paths = [] if found.shared else [folder]
    for name in sorted(known):
        paths += _tree((folder / name).resolve())
    for path in paths:
        mode = stat.S_IMODE(path.stat().st_mode)
        if not mode & OTHERS:
            continue
        try:
            path.chmod(mode & ~OTHERS)
            found.closed.append(path)
        except OSError:
            found.refused.append(path)
    return found


def _tree(top: Path) -> Iterator[Path]:
    """Yield a path and everything below it, except symbolic links, whose targets may be foreign."""
    if top.is_symlink():
        return
    yield top
    if top.is_dir():
        for entry in top.iterdir():
            yield from _tree(entry)
