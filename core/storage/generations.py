"""State generations: folders that each hold one complete state.

A generation appears atomically, by a rename, so a host killed at any point finds either the old one
or the new one. The Raft journal names the current generation, and the others are removed. A
generation may be a copy of another host's state, so the host's identity is stored with the journal
instead.
"""

import os
import re
import shutil
from pathlib import Path

from quorate.core.errors import UsageError
from quorate.core.storage.file_errors import file_error
from quorate.core.storage.folder import (
    DATA_FILE,
    check_data_file,
    make_folder,
    newest_meta,
    remove_tree,
    sync_folder,
)
from quorate.core.storage.permissions import FOLDER_MODE, new_file
from quorate.core.system import platform

FIRST_GENERATION = "state-000001"

_NAME = re.compile(r"state-(\d{6,12})")
_HALF = ".new"


class StateGenerations:
    """The generations in one folder. `create_from` blocks, so call it on a worker thread."""

    def __init__(self, folder: Path | str) -> None:
        self._folder = Path(folder)
        make_folder(self._folder)
        for half in self._folder.glob(f"*{_HALF}"):
            remove_tree(half)

    def path_of(self, generation: str) -> Path:
        """Return a generation's folder. The engine creates the first generation's folder itself."""
        if not _NAME.fullmatch(generation):
            raise UsageError(f"{generation!r} is not the name of a state generation")
        return self._folder / generation

    def names(self) -> list[str]:
        """The complete generations, oldest first."""
        found = [entry.name for entry in self._folder.iterdir() if _NAME.fullmatch(entry.name)]
        return sorted(found, key=_number)

    def create_from(self, snapshot_file: Path) -> str:
        """Create a durable generation from a snapshot file, and return its name.

        Raises `StorageFull`, `StorageFailed` or `CorruptStorage`.
        """
        names = self.names()
        number = 1 + (_number(names[-1]) if names else _number(FIRST_GENERATION))
        name = f"state-{number:06d}"
        half = self._folder / (name + _HALF)
        remove_tree(half)
        try:
            half.mkdir(FOLDER_MODE)
            copy_durably(snapshot_file, half / DATA_FILE)
            newest_meta(half / DATA_FILE)
            check_data_file(half, initialised=True)
            sync_folder(half)
            half.rename(self._folder / name)
            sync_folder(self._folder)
        except OSError as error:
            remove_tree(half)
            raise file_error(error, half) from error
        except BaseException:
            remove_tree(half)
            raise
        return name

    def remove_others(self, keep: str) -> None:
        """Remove all generations except `keep`, which the journal must name. Close their engines
        first.
        """
        self.path_of(keep)
        for name in self.names():
            if name != keep:
                doomed = self._folder / (name + _HALF)
                (self._folder / name).rename(doomed)
                remove_tree(doomed)
        sync_folder(self._folder)


def copy_durably(source: Path, target: Path) -> None:
    new_file(target).close()
    shutil.copyfile(source, target)
    handle = os.open(target, os.O_RDWR)
    try:
        platform.sync_file(handle)
    finally:
        os.close(handle)


def _number(name: str) -> int:
    found = _NAME.fullmatch(name)
    return int(found[1]) if found else 0
