"""Opens and closes the databases in a host's data folder.

The folder contains `log/` (the Raft log), `state/<generation>/` and `snapshots/`. `stores/`
holds the replica's log and state.

The log records the host ID and the cluster name. A folder of another host or cluster is rejected
with `WrongDataFolder` before anything is written. So is a folder whose log records a command
version that the release does not support.
"""

import asyncio
import os
import secrets
import shutil
from collections.abc import Callable, Generator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from glob import glob
from pathlib import Path
from typing import Any, cast

from quorate.consistency.catalog import has_definitions
from quorate.consistency.replica.replica import LOG_TABLES, STATE_TABLES
from quorate.core.errors import (
    CorruptStorage,
    InvariantBroken,
    QuorateError,
    StorageFailed,
    StorageFull,
    UsageError,
    WrongDataFolder,
)
from quorate.core.machine.commands import version_of
from quorate.core.raft.config import LOG_MAP_BYTES_MIN
from quorate.core.raft.entries import batches_of
from quorate.core.raft.journal import TABLES, Journal
from quorate.core.raft.members import Configuration
from quorate.core.raft.state import Done
from quorate.core.raft.state_adapter import LmdbGenerations, StateAdapter
from quorate.core.storage.faults import NO_FAULTS, StorageFaults
from quorate.core.storage.file_errors import damaged
from quorate.core.storage.folder import DATA_FILE, make_folder
from quorate.core.storage.generations import FIRST_GENERATION
from quorate.core.storage.lmdb_engine import LmdbEngine
from quorate.core.storage.redo_engine import RedoEngine
from quorate.core.storage.rollback_detection import RollbackDetector
from quorate.core.storage.state_store import StateStore
from quorate.core.system import platform
from quorate.core.system.clock import Scheduler
from quorate.core.system.tasks import settle, shield
from quorate.core.version import COMMAND_VERSION, GUARDED_VERSION
from quorate.hosts.node.datadir.diverged import has_quarantined
from quorate.hosts.node.datadir.free_pages import rewrite_at_start
from quorate.hosts.node.datadir.permissions import keep_private
from quorate.hosts.settings.config import Settings

LOG = "log"
LOG_FORMAT = 1
STORES = "stores"
STORES_FORMAT = 1
UNUSED = "stores-unused"
"""A marker that exists while the files in `STORES` are only prepared."""
USED = "stores-used"
"""A marker that exists once they may have data."""
ADDRESS = "address"
"""The file with the address that was last announced to the group; see `addresses.py`."""
COPIES = "copies"
"""The folder for temporary copies while a backup is made."""
KEPT = "before-recovery"
"""The folder for logs as they were before `quorate recover`."""
UNFINISHED = "restoring"
"""A marker that exists until `quorate restore` has completed the data folder."""
SECOND_CLUSTER = "SECOND-CLUSTER"
"""A marker with the reason why this folder's cluster must not serve; see `bootstrap.py`."""
COPIED = "this data folder is a copy, and may be older than what it replaced"
RESTORED = "this data folder is a restored copy (`restored` is set), and may lack recent writes"


class DataFolder:
    """The open Raft log and state of a host.

    Raises:
        WrongDataFolder, CorruptStorage, StorageFailed: The folder cannot be opened.
    """

    _rollback_detector: RollbackDetector | None = None
    _prepared: Future[StoreFolder] | None = None
    _guarded_up_to = COMMAND_VERSION
    """The versions up to this one need no further mark. A simulated folder needs none."""

    def __init__(
        self,
        path: Path,
        host_id: str,
        settings: Settings,
        loop: asyncio.AbstractEventLoop,
        faults: StorageFaults = NO_FAULTS,
    ) -> None:
        if not platform.CAN_HOST:
            raise UsageError(
                "a host cannot run on Windows: run it on Linux or macOS, and connect to it from "
                "here with quorate.connect()"
            )
        make_folder(path)
        if (path / UNFINISHED).exists():
            raise WrongDataFolder(
                f"{path} is incomplete, because `quorate restore` did not finish: run it again "
                "with the same folders"
            )
        if (path / SECOND_CLUSTER).exists():
            raise WrongDataFolder((path / SECOND_CLUSTER).read_text("utf-8"))
        _require_log(path)
        self.path = path
        self.faults = faults
        self.log = RedoEngine(
            path / LOG,
            tables=TABLES,
            post=loop.call_soon_threadsafe,
            call_later=loop.call_later,
            format_version=LOG_FORMAT,
            identity={"host": host_id, "cluster": settings.cluster},
            once={"folder": secrets.token_hex(8)},
            map_size_max_bytes=max(settings.log_map_bytes_max, LOG_MAP_BYTES_MIN),
            faults=faults,
        )
        try:
            seal = self._rollback_detector = RollbackDetector(self.log)
            keep_private(path)
            seal.renew(running=True)
            self.journal = Journal(self.log, folder_id=self.log.identity["folder"], mark=seal.mark)
            if seal.overwritten:  # the first release stored no mark that could differ
                self.distrust(COPIED)
            if latest_configuration(self.journal).members:
                _require(path / "state" / (self.journal.generation or FIRST_GENERATION))
            self.state: StateAdapter = LmdbGenerations(
                path,
                cluster_id=settings.cluster,
                post=loop.call_soon_threadsafe,
                call_later=loop.call_later,
                faults=faults,
            ).open_state(self.journal.generation, cast(Scheduler, loop))
            self.journal.on_add = self._guard_entry
            self._guarded_up_to = GUARDED_VERSION - 1
            self.guard_state()
            rewrite_at_start(self.log.lmdb, self.state.store.engine)
        except BaseException:
            self.log.close()
            raise
        try:
            self._require_stores()
        except CorruptStorage:
            self.close(flush=False)
            raise

    def _require_stores(self) -> None:
        """Raise `CorruptStorage` if the stores were used, and one of their databases is gone."""
        journal = self.journal
        path = self.path
        # Earlier releases left no marker. A restored folder has no entries, and no stores' log yet.
        has_run = journal.last_index > journal.base_index and not (path / UNUSED).exists()
        if (path / USED).exists() or (has_run and has_definitions(self.state.machine)):
            _require(path / STORES / "state")
            _require(path / STORES / LOG)

    def guard_state(self) -> None:
        """Close the folder to releases that cannot use its state, which a snapshot may replace."""
        if self._guard(self.state.machine.command_version):
            self.journal.touch()

    def _guard_entry(self, command: bytes) -> None:
        """Close the folder to releases that cannot apply an entry, in the commit that stores it."""
        for version in map(version_of, batches_of(command)):
            self._guard(version)

    def _guard(self, version: int) -> bool:
        """Record a version in the log's format, and return whether that is new."""
        if not self._guarded_up_to < version <= COMMAND_VERSION:
            return False
        self._guarded_up_to = version
        self.log.require_commands(version)
        if version == COMMAND_VERSION:  # no later entry can need more, so save the decoding
            self.journal.on_add = None
        return True

    def space(self) -> tuple[int, int]:
        """Return the disk's free and total bytes, or zeros if it has no size. Raises `OSError`."""
        usage = shutil.disk_usage(self.path)
        return usage.free, usage.used + usage.free

    def distrust(self, why: str) -> None:
        """Withhold this folder's vote until it has caught up. A folder without a group has none."""
        if latest_configuration(self.journal).members:
            self.journal.set_doubt(why)

    @property
    def has_stores(self) -> bool:
        """Whether the folder contains store data."""
        return (self.path / STORES).is_dir() and not (self.path / UNUSED).exists()

    async def prepare_stores(self, host_id: str, settings: Settings) -> None:
        """Create or verify the store databases in a thread, which their first use cannot await."""
        if self._rollback_detector is None:  # simulated
            return
        arguments = (self.path, host_id, settings, asyncio.get_running_loop(), self.faults)
        with suppress(OSError, RuntimeError, QuorateError), ThreadPoolExecutor(1) as thread:
            if not self.has_stores:
                (self.path / UNUSED).touch(0o600)
            self._prepared = thread.submit(StoreFolder, *arguments)
            await shield(asyncio.wrap_future(self._prepared))

    def _take_prepared(self) -> StoreFolder | None:
        prepared, self._prepared = self._prepared, None
        return prepared.result() if prepared and not prepared.exception() else None

    def open_stores(
        self, host_id: str, settings: Settings, loop: asyncio.AbstractEventLoop
    ) -> StoreFolder:
        """Open or create the store databases. Raises the same errors as the constructor."""
        path = self.path
        stores = self._take_prepared() or StoreFolder(path, host_id, settings, loop, self.faults)
        (path / UNUSED).unlink(missing_ok=True)
        with suppress(OSError):  # a full disk must not keep the stores from being read
            (path / USED).touch(0o600)
        return stores

    async def make_snapshot(self) -> dict[str, Any]:
        """Flush and export the state, and return {id, index, term, size_bytes, sha256}.

        Raises:
            StorageFull, Overloaded: The snapshot cannot be made now.
        """
        state = self.state
        journal = self.journal
        await completion(state.flush)
        await completion(lambda done: state.export(lambda i: journal.configuration_at(i)[1], done))
        latest = state.latest()
        if latest is None:
            raise InvariantBroken("a snapshot was exported but cannot be found")
        return {
            "id": latest.id,
            "index": latest.index,
            "term": latest.term,
            "size_bytes": latest.size,
            "sha256": latest.sha256,
        }

    def close(self, *, flush: bool) -> None:
        """Close all databases.

        With `flush`, persist the state so that the next start replays nothing.
        """
        if flush:
            with suppress(StorageFull, StorageFailed, CorruptStorage):  # the log has every entry
                self.state.flush_blocking()
                self.log.commit_blocking()
                if self._rollback_detector is not None:
                    self._rollback_detector.renew(running=False)
        if unused := self._take_prepared():
            unused.close()
        snapshots: Any = self.state.snapshots
        if hasattr(snapshots, "close"):
            snapshots.close()
        self.state.close()
        self.log.close()


class StoreFolder:
    """The open `stores/log` and `stores/state` of a replica. Raises like `DataFolder`."""

    _rollback_detector: RollbackDetector | None = None

    def __init__(
        self,
        path: Path,
        host_id: str,
        settings: Settings,
        loop: asyncio.AbstractEventLoop,
        faults: StorageFaults = NO_FAULTS,
    ) -> None:
        folder = path / STORES
        make_folder(folder)
        # A thread may be creating the engines, so their callbacks wait until they are open.
        held: list[Callable[[], object]] | None = []

        def hold(schedule: Callable[..., object], *args: object) -> object:
            calls = held
            return schedule(*args) if calls is None else calls.append(partial(schedule, *args))

        how: dict[str, Any] = {
            "post": partial(hold, loop.call_soon_threadsafe),
            "call_later": partial(hold, loop.call_later),
            "format_version": STORES_FORMAT,
            "identity": {"host": host_id, "cluster": settings.cluster},
            "faults": faults,
        }
        self.log = RedoEngine(folder / "log", tables=LOG_TABLES, **how)
        try:
            self._rollback_detector = RollbackDetector(self.log)
            self._rollback_detector.renew(running=True)
            self.mark = self._rollback_detector.mark
            self._engine = LmdbEngine(folder / "state", tables=STATE_TABLES, **how)
        except BaseException:
            self.log.close()
            raise
        # The replica caches states itself, so the state store keeps no clean records.
        scheduler = cast(Scheduler, loop)
        self.state = StateStore(self._engine, scheduler, tables=STATE_TABLES, clean_records_max=0)
        rewrite_at_start(self.log.lmdb, self._engine)
        calls, held = held, None
        for call in calls:
            loop.call_soon_threadsafe(call)

    def copy_to(self, path: Path, done: Done) -> None:
        """Copy the last flushed states into the new file `path`."""
        self._engine.copy_to(path, done)

    def seal(self) -> None:
        """Record a clean stop, after the last write. Raises `StorageFailed`."""
        if self._rollback_detector is not None:
            self._rollback_detector.renew(running=False)

    def close(self) -> None:
        self.state.close()
        self.log.close()


def latest_configuration(journal: Journal) -> Configuration:
    """Return the last configuration in a log, which may not be committed yet."""
    return journal.configuration_at(journal.last_index)[1]


def _require(database: Path) -> None:
    """Raise `CorruptStorage` if a database is gone. Opening it would create an empty one."""
    if not os.path.exists(database / DATA_FILE):
        raise damaged(database, f"the folder or its {DATA_FILE} is missing")


def _require_log(path: Path) -> None:
    """Raise `CorruptStorage` if the log is gone, although databases that came after it exist."""
    later = [path / "state"] if has_quarantined(path) else [path / "state", path / STORES]
    if any(glob(f"*/{DATA_FILE}", root_dir=folder) for folder in later):
        _require(path / LOG)


def completion(start: Callable[[Done], None]) -> asyncio.Future[None]:
    """Call `start` with a completion callback, and return a future for the outcome."""
    future: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    start(partial(settle, future))
    return future


@contextmanager
def read_log(path: Path) -> Generator[RedoEngine | None]:
    """Open the log of a data folder without changing it, or yield None for a new folder."""
    _require_log(path)
    if not os.path.isdir(path / LOG):  # an unreadable folder is reported when the host starts
        yield None
        return
    with open_log(path, is_trusted=True) as log:
        yield log


def open_log(path: Path, **options: Any) -> closing[RedoEngine]:
    """Open the log of a stopped host, for a `with` block. `options` go to `RedoEngine`."""
    return closing(
        RedoEngine(path / LOG, tables=TABLES, post=None, format_version=LOG_FORMAT, **options)
    )


def known_host(path: Path) -> str | None:
    """Return the ID of the host that owns a data folder, or None for a new folder."""
    with read_log(path) as log:
        return None if log is None else log.identity.get("host")
