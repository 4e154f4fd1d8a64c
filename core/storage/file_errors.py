"""Converts operating system errors on files into quorate errors with advice.

A folder is reported as damaged only if its contents were read and are inconsistent. Missing
permissions, memory or space are reported as such. No message advises deleting a folder, because it
may be the last copy.
"""

import errno
import os
from pathlib import Path

from quorate.core.errors import CorruptStorage, StorageFailed, StorageFull

FULL = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
"""The errors for a full file system, an exhausted quota and the process's file size limit."""

KEEP_FOLDER = (
    "Keep the folder, it may be the last copy. If a majority of the other members is healthy, "
    "move it aside and start this host with an empty one: it will rejoin automatically. If no "
    "majority is left, see `quorate recover`"
)
"""What to do with a folder whose contents cannot be trusted."""

_ADVICE = {
    errno.ENOMEM: (
        "this process cannot get more memory or address space. Raise its limit (`ulimit -v`, "
        "`LimitAS=`, or the container's memory)"
    ),
    errno.EMFILE: "this process may not open more files. Raise its limit (`ulimit -n`)",
    errno.ENFILE: "the system cannot open more files. Raise its limit (fs.file-max)",
    errno.EROFS: "the file system is mounted read-only. Mount it for writing",
    errno.ENOTDIR: "part of the path is a file, not a folder. Choose another folder",
    errno.EEXIST: "a file with that name already exists. Choose another folder",
}
_WHOLE = ". Nothing was changed, and this error does not affect the stored data"


def damaged(path: Path, why: str) -> CorruptStorage:
    """Return the error for a file or folder whose contents were read and are inconsistent."""
    return CorruptStorage(f"{path} is damaged: {why}. {KEEP_FOLDER}")


def file_error(error: OSError, path: Path, doing: str = "writing") -> StorageFull | StorageFailed:
    """Return the error for an operation on `path` that failed with `error`."""
    code = error.errno or 0
    if code in FULL:
        return StorageFull(no_room(path, code))
    if code in (errno.EACCES, errno.EPERM):
        return StorageFailed(f"{doing} {path} failed: {_rights(error, path)}{_WHOLE}")
    if code in _ADVICE:
        return StorageFailed(f"{doing} {path} failed: {_ADVICE[code]}{_WHOLE}")
    return StorageFailed(f"{doing} {path} failed: {error.strerror or error}")


def no_room(path: Path, code: int) -> str:
    """Describe which space limit was reached, and how to raise it."""
    if code == errno.EFBIG:
        return (
            f"{path} cannot grow: this process has reached its file size limit. Raise that limit "
            "(`ulimit -f`, `LimitFSIZE=`); writes resume automatically"
        )
    if code == errno.EDQUOT:
        return (
            f"no space left for {path}: the disk quota is used up. Raise it or free space; writes "
            "resume automatically"
        )
    return f"no space left for {path}: free space on its file system; writes resume automatically"


def _rights(error: OSError, path: Path) -> str:
    place = Path(os.fsdecode(error.filename)) if error.filename else path
    for known in (place, *place.parents):  # an inaccessible folder hides its entries
        try:
            owner = known.stat().st_uid
        except OSError:
            continue
        return (
            f"user {os.geteuid()} has no permission to access {known}, which belongs to user "
            f"{owner}. Start the host as that user, or give the current user read and write "
            "permission"
        )
    return f"user {os.geteuid()} has no permission to access {place}"
