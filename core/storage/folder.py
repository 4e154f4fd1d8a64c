"""Creates, locks and checks a store's folder before LMDB opens it.

A truncated data file must be detected before it is mapped, because it would then kill the process
with SIGBUS. This module therefore reads the two meta pages itself (`struct MDB_meta` of LMDB 0.9,
which `lmdb.verify` also relies on). It never changes the stored data.
"""

import json
import os
import shutil
import struct
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import cast

from lmdb import verify

from quorate.core.errors import CorruptStorage, WrongDataFolder
from quorate.core.storage import lock_holder
from quorate.core.storage.atomic_files import write_atomically
from quorate.core.storage.file_errors import damaged, file_error
from quorate.core.storage.permissions import FILE_MODE, FOLDER_MODE
from quorate.core.system import platform
from quorate.core.system.forks import keep_from_children

DATA_FILE = "data.mdb"
LOCK_FILE = "LOCK"
STORE_FILE = "STORE"

_WORKERS_HINT = (
    " Only one process can open a data folder, so the workers of a web server (`uvicorn --workers`,"
    " gunicorn) cannot each start this host. Run the host as a separate process with `quorate host"
    " --admin ADDRESS`, and connect each worker as a client with `quorate.connect(ADDRESS)` or"
    " `quorate.sync.connect(ADDRESS)`."
)

_PAGE_HEADER_BYTES = 16
_META = struct.Struct("<IIQQ")  # magic, version, address, map size
_MAGIC = 0xBEEFC0DE
_VERSION_09 = 1
_DB_BYTES = 48
_META_DBS = _META.size
_META_TAIL = _META_DBS + 2 * _DB_BYTES  # last page number, transaction id


@dataclass(frozen=True, slots=True)
class Meta:
    """The contents of one meta page. `last_page` counts from 0."""

    page_size_bytes: int
    last_page: int
    transaction: int
    map_size_bytes: int


def free_bytes(path: Path) -> int:
    """Bytes that this process may still write on the file system of `path`."""
    found = os.statvfs(path)
    return found.f_bavail * found.f_frsize


def sync_folder(path: Path) -> None:
    """Makes names created, renamed or removed in the folder durable."""
    platform.sync_directory(path)


def make_folder(path: Path) -> None:
    """Create the folder and its parents, syncing each name before anything is put in it.

    Raises `StorageFull` or `StorageFailed`.
    """
    path = path.absolute()
    try:
        missing = [folder for folder in (path, *path.parents) if not folder.exists()]
        for folder in reversed(missing):
            folder.mkdir(FOLDER_MODE if folder == path else 0o777, exist_ok=True)
            _sync_name(folder)
        path.mkdir(exist_ok=True)  # raises when a file is in its place
    except OSError as error:
        raise file_error(error, path, "making the folder") from error


def sync_names(path: Path) -> None:
    """Sync the names of the folder and its parents, up to the mount point.

    The process that created them may have died before syncing them.
    """
    path = path.absolute()
    device = path.stat().st_dev
    for folder in (path, *path.parents):
        if folder.parent == folder or folder.parent.stat().st_dev != device:
            return
        _sync_name(folder)


def _sync_name(path: Path) -> None:
    """Sync the parent folder, which holds the name.

    If the parent is writable but not readable, sync everything. If it is not writable, this user
    did not create the name.
    """
    try:
        sync_folder(path.parent)
    except PermissionError:
        if os.access(path.parent, os.W_OK):
            os.sync()


def write_durably(path: Path, data: bytes) -> None:
    """Replaces `path` atomically: after a crash it holds the old bytes or the new ones."""
    write_atomically(path, data)
    sync_folder(path.parent)


class FolderLock:
    """An exclusive lock on a folder, even within one process. The kernel releases it on exit."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / LOCK_FILE
        self._handle: int | None = None
        keep_from_children(self)
        self._handle = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, FILE_MODE)
        try:
            platform.lock_file(self._handle)
        except OSError:
            holder = os.pread(self._handle, 64, 0).decode(errors="replace").strip()
            self.free()
            hint = "" if holder == str(os.getpid()) else _WORKERS_HINT
            raise WrongDataFolder(
                f"the data folder {folder} is {lock_holder.describe(self._path, holder)}, or give "
                f"this host a folder of its own.{hint}"
            ) from None
        with suppress(OSError):  # the lock works even if a full disk rejects the PID
            os.ftruncate(self._handle, 0)
            os.pwrite(self._handle, str(os.getpid()).encode(), 0)

    def fileno(self) -> int:
        return -1 if self._handle is None else self._handle

    def free(self) -> None:
        if self._handle is not None:
            os.close(self._handle)
            self._handle = None


def read_marker(folder: Path) -> dict[str, object] | None:
    """The contents of STORE, or None in a folder that was never initialised."""
    path = folder / STORE_FILE
    try:
        found: object = json.loads(path.read_bytes())
    except FileNotFoundError:
        return None
    except ValueError:
        raise damaged(path, "it is not the JSON that this program writes") from None
    if not isinstance(found, dict):
        raise damaged(path, "it is not the JSON that this program writes")
    return {str(key): value for key, value in found.items()}  # pyright: ignore[reportUnknownVariableType, reportUnknownArgumentType]


def write_marker(folder: Path, facts: dict[str, object]) -> None:
    write_durably(folder / STORE_FILE, json.dumps(facts, sort_keys=True).encode() + b"\n")


def check_data_file(folder: Path, *, initialised: bool) -> Meta | None:
    """Check the data file, and return its newest meta page or None if there is no data.

    A valid file can end before its last page, because pages allocated and freed in one transaction
    are never written. Such a file is verified page by page, then extended to its full length.
    Raises `CorruptStorage` or `WrongDataFolder`.
    """
    path = folder / DATA_FILE
    size = path.stat().st_size if path.exists() else 0
    if size == 0:
        if initialised:
            raise damaged(path, "it is missing or empty although the folder was initialised")
        return None
    meta = newest_meta(path)
    full = (meta.last_page + 1) * meta.page_size_bytes
    if size < full:
        _stretch(path, size, full)
    return meta


def newest_meta(path: Path) -> Meta:
    """Return the meta page that LMDB would use.

    Raises `CorruptStorage`, or `WrongDataFolder` for another LMDB file format.
    """
    with path.open("rb") as file:
        head = file.read(1 << 17)
    first = _meta_at(head, 0)
    if first is None:
        _refuse_other_formats(path, head)
        raise damaged(path, "its first page is not an LMDB meta page")
    second = _meta_at(head, first.page_size_bytes)
    if second is None:
        raise damaged(path, "its second page is not an LMDB meta page")
    return max(first, second, key=lambda meta: meta.transaction)


def verify_data_file(folder: Path) -> None:
    """Verify every page of a closed store, at about 10 MB/s. Raises `CorruptStorage`."""
    path = folder / DATA_FILE
    try:
        findings = cast("list[str]", verify.verify(str(path), subdir=False))  # pyright: ignore[reportUnknownMemberType]
    except verify.VerifyError as error:
        raise damaged(path, str(error)) from error
    except OSError as error:
        raise file_error(error, path, "reading") from error
    if findings:
        raise damaged(path, f"its pages are inconsistent ({'; '.join(findings[:3])})")


def _stretch(path: Path, size: int, full: int) -> None:
    try:
        verify_data_file(path.parent)
    except CorruptStorage:
        raise damaged(path, f"it has only {size} of {full} bytes: it was truncated") from None
    os.truncate(path, full)


def _meta_at(head: bytes, offset: int) -> Meta | None:
    at = offset + _PAGE_HEADER_BYTES
    if len(head) < at + _META_TAIL + 16:
        return None
    magic, version, _, map_size = _META.unpack_from(head, at)
    page_size = int.from_bytes(head[at + _META_DBS : at + _META_DBS + 4], "little")
    if magic != _MAGIC or version != _VERSION_09:
        return None
    if page_size < 512 or page_size > 1 << 16 or page_size & (page_size - 1):
        return None
    last_page, transaction = struct.unpack_from("<QQ", head, at + _META_TAIL)
    return Meta(page_size, last_page, transaction, map_size)


def _refuse_other_formats(path: Path, head: bytes) -> None:
    for header in (_PAGE_HEADER_BYTES, 24):
        if len(head) >= header + 8 and head[header : header + 4] == _MAGIC.to_bytes(4, "little"):
            version = int.from_bytes(head[header + 4 : header + 8], "little")
            if version != _VERSION_09:
                raise WrongDataFolder(
                    f"{path} was written by another LMDB engine (data version {version}, this "
                    f"program needs {_VERSION_09}): open it with the release that wrote it"
                )


def remove_tree(path: Path) -> None:
    """Remove a folder and its contents, if it exists."""
    shutil.rmtree(path, ignore_errors=True)
