"""Detects that the files of a log were overwritten in place with an older copy.

An overwritten file keeps its inode, so `file_mark` of the data file does not change. The log
therefore records the mark of an empty file beside it, `seal.<number>`, which is replaced at every
start and at every clean stop. An older copy names a seal that has since been deleted. Copying it
back makes a new inode, and `chown` or `chmod` do not.

A copy taken during a run that ended in a crash names the current seal. Only change times show that
it was put back, because no tool can set them. After a crash, `chown` and `chmod` look the same and
are treated the same.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from quorate.core.errors import StorageFull
from quorate.core.storage.file_errors import damaged, file_error
from quorate.core.storage.folder import DATA_FILE, sync_folder
from quorate.core.storage.permissions import new_file
from quorate.core.storage.redo_engine import RedoEngine
from quorate.core.storage.redo_files import NAMES as REDO_FILES
from quorate.core.storage.state_store import need
from quorate.core.system import platform
from quorate.core.values import codec

TABLE: Final = "meta"
KEY: Final = b"seal"
PREFIX: Final = "seal."
WRITE_SLACK_NS: Final = 1_000_000
"""A write sets the change time and the modification time of a file to within this much."""


class Record(NamedTuple):
    """What the log stores about its seal."""

    number: int = 0
    """0 until the first seal exists."""
    mark: str = ""
    overwrites: int = 0
    """How often an overwrite was detected."""
    changed_ns: dict[str, int] | None = None
    """The change time of each file when the run began; None after a clean stop."""


class RollbackDetector:
    """The seal of one open log, which must have a table `meta`.

    Attributes:
        overwritten: Whether the files may have been overwritten since the log was last open.

    Raises:
        CorruptStorage: The log's record of its seal cannot be read.
        StorageFailed: The folder cannot be read.
    """

    def __init__(self, log: RedoEngine) -> None:
        self._log, self._folder = log, log.path
        stored = self._read()
        try:
            self._file_mark = log.lmdb.file_mark()
            self.overwritten = self._is_broken(stored)
        except OSError as error:
            raise file_error(error, self._folder, "opening") from error
        self._is_stored = stored is not None
        record = stored or Record()
        self._record = record._replace(overwrites=record.overwrites + self.overwritten)

    @property
    def mark(self) -> str:
        """A string that changes whenever the log is found to be a copy or overwritten."""
        mark, overwrites = self._file_mark, self._record.overwrites
        return f"{mark}.{overwrites}" if overwrites else mark

    def renew(self, *, running: bool) -> None:
        """Replace the seal, blocking. On a full disk the old seal stays.

        Args:
            running: True at a start, False after the last write of a clean stop.

        Raises:
            StorageFailed: The folder or the log cannot be written.
        """
        with suppress(StorageFull):
            try:
                self._replace(running=running)
            except OSError as error:
                raise file_error(error, self._folder) from error

    def _replace(self, *, running: bool) -> None:
        if not self._is_stored:  # so that a seal without a record always means an overwrite
            self._write(self._record)
        number = self._record.number + 1
        seal = self._folder / f"{PREFIX}{number}"
        seal.unlink(missing_ok=True)
        with new_file(seal) as file:
            platform.sync_file(file.fileno())
        sync_folder(self._folder)
        files = [path for path in (seal, *self._data_files()) if running]
        changed_ns = {path.name: path.stat().st_ctime_ns for path in files} or None
        self._write(Record(number, _seal_mark(seal), self._record.overwrites, changed_ns))
        for other in self._seals():
            if other != seal:
                other.unlink()
        sync_folder(self._folder)

    def _is_broken(self, record: Record | None) -> bool:
        if record is None:  # a new log, or one of a release without seals
            return bool(self._seals())
        if not record.number:
            return False
        seal = self._folder / f"{PREFIX}{record.number}"
        if not seal.exists() or _seal_mark(seal) != record.mark:
            return True
        if record.changed_ns is None:
            return False
        if seal.stat().st_ctime_ns != record.changed_ns.get(seal.name):
            return True
        # rsync skips the unchanged seal, but it backdates the files that it does copy.
        return any(_is_backdated(path, record.changed_ns) for path in self._data_files())

    def _seals(self) -> list[Path]:
        return list(self._folder.glob(f"{PREFIX}*"))

    def _data_files(self) -> list[Path]:
        paths = (self._folder / name for name in (DATA_FILE, *REDO_FILES))
        return [path for path in paths if path.exists()]

    def _read(self) -> Record | None:
        body = self._log.get(TABLE, KEY)
        try:
            return None if body is None else Record(*codec.loads(body))
        except (codec.Malformed, TypeError) as error:
            raise damaged(self._folder, f"the record of its seal is unreadable: {error}") from error

    def _write(self, record: Record) -> None:
        need(self._log.writer()).put(TABLE, KEY, codec.dumps(list(record)))
        self._log.commit_blocking()
        self._record, self._is_stored = record, True


def _seal_mark(seal: Path) -> str:
    """Inode numbers are reused, so the change time stands in where there is no birth time."""
    status = seal.stat()
    return f"{status.st_ino:x}.{platform.birth_time_ns(seal) or status.st_ctime_ns:x}"


def _is_backdated(path: Path, changed_ns: dict[str, int]) -> bool:
    """Whether the last change of a file since the run began was something other than a write."""
    status = path.stat()
    changed = status.st_ctime_ns != changed_ns.get(path.name)
    return changed and abs(status.st_ctime_ns - status.st_mtime_ns) > WRITE_SLACK_NS
