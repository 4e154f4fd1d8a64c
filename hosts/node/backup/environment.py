"""The files, random IDs and clock that `restore` and `recover` use.

The simulator replaces this class, so that the same code works on simulated disks.
"""

import secrets
from collections.abc import Iterable, Mapping
from pathlib import Path

from quorate.core.storage.engine import Engine
from quorate.core.storage.folder import DATA_FILE, remove_tree, sync_folder
from quorate.core.storage.generations import StateGenerations, copy_durably
from quorate.core.storage.lmdb_engine import LmdbEngine
from quorate.core.storage.permissions import FOLDER_MODE
from quorate.core.system.clock import SystemClock
from quorate.hosts.node.datadir.folder import LOG, STORES, UNFINISHED, open_log


class Disks:
    """The data folders of stopped hosts on the real file system. Every call blocks."""

    def fresh_id(self) -> str:
        """Return a random ID for a group or a data folder."""
        return secrets.token_hex(8)

    def fresh_session(self) -> int:
        """Return a client session number that was never used."""
        return secrets.randbits(62) | 1

    def wall(self) -> float:
        """Return this machine's time in seconds since 1970."""
        return SystemClock().wall()

    def open(
        self, folder: Path, tables: Iterable[str], version: int, identity: Mapping[str, str]
    ) -> Engine:
        """Open the database in `folder`, creating it if necessary."""
        folder.parent.mkdir(FOLDER_MODE, exist_ok=True)
        return LmdbEngine(
            folder, tables=tables, post=None, format_version=version, identity=identity
        )

    def copy(self, source: Path, target: Path) -> None:
        """Copy the closed database in `source` into the new folder `target`."""
        target.parent.mkdir(FOLDER_MODE, exist_ok=True)
        target.mkdir(FOLDER_MODE)
        copy_durably(source / DATA_FILE, target / DATA_FILE)
        sync_folder(target)

    def add_generation(self, source: Path, data: Path) -> str:
        """Copy the closed state in `source` into the data folder `data`; return its generation."""
        return StateGenerations(data / "state").create_from(source / DATA_FILE)

    def begin(self, data: Path) -> None:
        """Create an empty data folder from which no host starts until `finish`."""
        data.mkdir(FOLDER_MODE, parents=True, exist_ok=True)
        self.empty(data)
        (data / UNFINISHED).mkdir(FOLDER_MODE)
        sync_folder(data)
        (data / "state").mkdir(FOLDER_MODE)

    def require_commands(self, data: Path, version: int) -> None:
        """Make the releases without this command version refuse the closed data folder."""
        with open_log(data) as log:
            log.require_commands(version)
            log.commit_blocking()

    def finish(self, data: Path) -> None:
        """Allow a host to start from the data folder."""
        (data / UNFINISHED).rmdir()
        sync_folder(data)

    def empty(self, data: Path) -> None:
        """Remove what a restore created; the marker of an unfinished restore goes last."""
        for name in (LOG, STORES, "state", UNFINISHED):
            remove_tree(data / name)
