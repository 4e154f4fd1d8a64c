"""Classifies LMDB errors as a full disk, a process limit, a failed disk or a damaged file.

LMDB's own codes are negative and the system's are positive. Only LMDB's own codes indicate damage.
LMDB reports every short write as EIO, so `reason_of` probes the disk for the real cause. Mistaking
an EIO for a full disk cannot cause a false acknowledgement, because LMDB refuses to continue after
a failed meta page write.
"""

import errno
import os
from pathlib import Path

import lmdb

from quorate.core.errors import (
    CorruptStorage,
    LimitExceeded,
    QuorateError,
    Stopped,
    StorageFailed,
    StorageFull,
)
from quorate.core.storage.file_errors import FULL, damaged, file_error, no_room
from quorate.core.storage.folder import DATA_FILE

_PROBE_FILE = "room.probe"
_PROBE_BYTES = 1 << 20
_LIMITS = (
    lmdb.DbsFullError,
    lmdb.MapFullError,
    lmdb.MapResizedError,
    lmdb.PanicError,
    lmdb.ReadersFullError,
    lmdb.TlsFullError,
    lmdb.TxnFullError,
)
"""LMDB errors about its own limits or state, rather than the file's contents."""


def code_of(error: BaseException) -> int:
    """The errno or LMDB code of an error, or 0."""
    if isinstance(error, OSError):
        return error.errno or 0
    return int(getattr(error, "code", 0) or 0)


def explain_commit(error: BaseException, folder: Path, wanted_bytes: int) -> QuorateError:
    """Return the error for a failed commit of about `wanted_bytes`."""
    code = code_of(error)
    if isinstance(error, Stopped):
        return error
    if isinstance(error, lmdb.TxnFullError):
        return LimitExceeded(
            f"one storage transaction of {wanted_bytes} bytes is too large: commit in smaller ones"
        )
    if code in FULL:
        return StorageFull(no_room(folder, code))
    if code == errno.ENOMEM:
        return file_error(_system(error), folder, "a write of the store in")
    return StorageFailed(
        f"a write or sync of the store in {folder} failed ({error}): what is on the disk is "
        "unknown. Check the disk, then start this host again"
    )


def explain_use(
    error: lmdb.Error, folder: Path, doing: str
) -> CorruptStorage | StorageFull | StorageFailed:
    """Return the error for a failed open or read."""
    code = code_of(error)
    if code < 0 and not isinstance(error, _LIMITS):
        return damaged(folder / DATA_FILE, f"{doing} failed: {error}")
    if code > 0:
        return file_error(_system(error), folder, doing)
    return StorageFailed(f"{doing} {folder} failed: {error}")


def reason_of(error: BaseException, folder: Path) -> BaseException:
    """Return the error, or for EIO the error of a probe write if that finds no space.

    The kernel writes what fits and reports the cause only on the next write, which LMDB does not
    make. The probe waits for the disk, so call this on the thread that wrote.
    """
    if code_of(error) != errno.EIO:
        return error
    probe = folder / _PROBE_FILE
    try:
        end = (folder / DATA_FILE).stat().st_size  # to hit a file size limit too
        handle = os.open(probe, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            written = 0
            while written < _PROBE_BYTES:
                written += os.pwrite(handle, bytes(_PROBE_BYTES - written), end + written)
        finally:
            os.close(handle)
            probe.unlink()
    except OSError as found:
        return found if found.errno in FULL else error
    return error


def _system(error: BaseException) -> OSError:
    code = code_of(error)
    return OSError(code, os.strerror(code))
