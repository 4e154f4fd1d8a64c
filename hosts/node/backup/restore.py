"""Restores a cluster from a backup."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import Final, NamedTuple, cast

from quorate.consistency.replica.definitions import Conflict
from quorate.consistency.replica.import_export import NewStates, seen_by
from quorate.consistency.replica.replica import STATE_TABLES
from quorate.consistency.replica.states import KeyState, Vector, joined
from quorate.consistency.ring.placement import Placement, Ring
from quorate.core.errors import ConfigError, StorageFull, WrongDataFolder
from quorate.core.machine.machine import Machine
from quorate.core.machine.store import TABLES
from quorate.core.raft.journal import TABLES as LOG_TABLES
from quorate.core.raft.journal import Journal
from quorate.core.raft.members import Configuration, Member
from quorate.core.raft.state_adapter import STATE_FORMAT
from quorate.core.storage.engine import Engine, LogEngine
from quorate.core.storage.folder import remove_tree
from quorate.core.storage.generations import FIRST_GENERATION, file_error
from quorate.core.storage.state_store import StateStore
from quorate.core.system.clock import Scheduler
from quorate.core.version import COMMAND_VERSION_MIN
from quorate.hosts.node.backup import bootstrap_entry, revisions
from quorate.hosts.node.backup.environment import Disks
from quorate.hosts.node.backup.format import Part
from quorate.hosts.node.backup.info import BackupInfo, size_text
from quorate.hosts.node.backup.reader import BackupFile, Progress
from quorate.hosts.node.datadir.folder import LOG, LOG_FORMAT, STORES, STORES_FORMAT, UNFINISHED
from quorate.hosts.settings.config import check_host_id
from quorate.hosts.settings.value_checks import checked_path

# --------------------------------------------------------------------------------------------------
# Writes the stores of a backup into the data folders of new hosts.
#
# While all hosts get the same data, it is written once and copied at the end. Each host gets its
# own database from the first store that has fewer replicas than there are hosts.

NO_LOOP: Final = cast(Scheduler, None)
"""No scheduler is needed, because all writes here are blocking."""


class NewStores:
    """Writes the stores.

    Call `begin`, `take` and `take_conflicts` in backup order, then `finish`.
    """

    def __init__(self, folders: Mapping[str, Path], cluster: str, disks: Disks) -> None:
        """Prepare to write into `folders`, the data folder of each host by ID."""
        self._folders = {host: folder / STORES / "state" for host, folder in folders.items()}
        self._cluster = cluster
        self._disks = disks
        self._placement = Placement(Ring.of(1, sorted(folders)))
        self._engines: list[Engine] = []
        self._states: list[NewStates] = []
        """One writer shared by all hosts, or one for each host."""
        self._seen: Vector = {}

    def begin(self, store: str, replicas: int) -> None:
        """Start a store whose keys each have `replicas` owners."""
        if not self._states:
            self._open([next(iter(self._folders))])
        if replicas < len(self._folders) and len(self._states) == 1:
            self._part()
        for states in self._states:
            states.begin(store, replicas)

    def take(self, rows: Sequence[tuple[str, KeyState]]) -> None:
        """Write key states of the current store."""
        for _, state in rows:
            self._seen = joined(seen_by(state), self._seen)
        for states in self._states:
            states.take(rows)

    def take_conflicts(self, conflicts: Sequence[Conflict]) -> None:
        """Write conflict feed entries of the current store, oldest first."""
        for states in self._states:
            states.take_conflicts(conflicts)

    def finish(self, applied: Vector, actors: dict[int, str], ring: Ring | None) -> None:
        """Persist everything, and mark every update that any state refers to as applied.

        Such an update is either here or was lost with the old group, so no host must wait for it.
        """
        for states in self._states:
            states.finish(joined(self._seen, applied), actors, ring)
        is_one = len(self._states) == 1
        self.close()
        if is_one:
            self._copy_to_others()

    def close(self) -> None:
        """Close what is open; safe to call twice."""
        self._states.clear()
        while self._engines:
            self._engines.pop().close()

    # --- shared and separate databases ------------------------------------------------------------

    def _open(self, hosts: Sequence[str]) -> None:
        """Open the databases without a host ID. The first host that opens one becomes its owner."""
        for host in hosts:
            identity = {"cluster": self._cluster}
            engine = self._disks.open(self._folders[host], STATE_TABLES, STORES_FORMAT, identity)
            self._engines.append(engine)
            disk = StateStore(engine, NO_LOOP, tables=STATE_TABLES, clean_records_max=0)
            self._states.append(NewStates(disk, partial(self._placement.owned, host)))

    def _part(self) -> None:
        self._states[0].save()
        self.close()
        self._copy_to_others()
        self._open(list(self._folders))

    def _copy_to_others(self) -> None:
        first, *others = self._folders.values()
        for folder in others:
            self._disks.copy(first, folder)


# --------------------------------------------------------------------------------------------------
# Creates the data folders of a new cluster from a backup.
#
# A folder that is not empty is rejected before anything is written, and partial folders are removed
# after a failure. The new group continues from the old group's state. It has a new group ID, so old
# and new hosts reject each other. The old hosts' leases remain until they expire.

FIRST_PORT: Final = 7401
COMMIT_BYTES_MAX: Final = 16 << 20
SIZE_RATIO: Final = 1.5
"""The approximate size of a host's folder relative to the backup file."""


class RestoredHost(NamedTuple):
    """A host of the new group."""

    id: str
    folder: Path
    address: str
    """The address at which peers will dial the host."""


def hosts_of(
    data: Sequence[str | Path], peers: Mapping[str, str] | None = None
) -> tuple[RestoredHost, ...]:
    """Return the new hosts, each named after its folder.

    A host's address comes from `peers`, or else is a loopback address.

    Raises:
        ConfigError: The folders or `peers` are invalid.
        WrongDataFolder: A folder is not empty.
    """
    if isinstance(data, str | Path) or not data:
        raise ConfigError("give the folders of the new hosts as a list, at least one")
    known = dict(peers or {})
    found: dict[str, RestoredHost] = {}
    for number, folder in enumerate(Path(checked_path(one, "data")) for one in data):
        host_id = check_host_id(folder.absolute().name.lower())
        if host_id in found:
            raise ConfigError(
                f"{found[host_id].folder} and {folder} would both be host {host_id!r}: a host is "
                "named after its folder, so rename one of them"
            )
        address = known.pop(host_id, f"127.0.0.1:{FIRST_PORT + number}")
        found[host_id] = RestoredHost(host_id, folder, address)
        if not is_free(folder):
            raise WrongDataFolder(
                f"{folder} is not empty: restore into a new or empty folder; nothing was written"
            )
    if known:
        raise ConfigError(
            f"there is an address for host {next(iter(known))!r}, and no folder of that name; "
            f"folders are given for {', '.join(found)}"
        )
    return tuple(found.values())


def is_free(folder: Path) -> bool:
    """Return whether a folder is missing, empty, or left over from an interrupted restore."""
    if not folder.exists():
        return True
    return folder.is_dir() and ((folder / UNFINISHED).exists() or not any(folder.iterdir()))


def restore(
    path: str | Path,
    data: Sequence[str | Path] = (),
    *,
    check: bool = False,
    peers: Mapping[str, str] | None = None,
    progress: Progress | None = None,
    revision_above: int = 0,
    paused: bool = False,
) -> BackupInfo:
    """Create the data folders of a new cluster from a backup. Blocks while it works.

    Args:
        path: The backup file.
        data: One folder for each new host. The folder's name becomes the host's ID.
        check: Only read and verify the whole file.
        peers: The address of each new host, as ID -> "address:port". Defaults to loopback ports
            from 7401 upwards.
        progress: Called with the bytes read so far and the size of the file.
        revision_above: Make all new revisions and fencing tokens greater than this number. It is
            needed only if this machine's clock, or that of an earlier restore, was wrong.
        paused: Start no steps, jobs, schedules, reminders or handlers until `Host.resume` is
            called. Use it for every copy of a production cluster.

    Returns:
        A summary of the backup.

    Raises:
        UsageError: The file is not a backup.
        ConfigError: An argument is invalid, or the clock is after the year 2112.
        WrongDataFolder: A folder is not empty.
        CorruptStorage: The file is damaged. The partial folders are removed.
        StorageFull: The disk is full. The partial folders are removed.
        StorageFailed: A folder could not be written. The partial folders are removed.
    """
    revisions.check_above(revision_above)
    file = BackupFile(path, progress)
    if check:
        return file.check()
    hosts = hosts_of(data, peers)
    there = [host.folder for host in hosts if host.folder.exists()]
    disks = Disks()
    work = RestoreJob(file, hosts, disks, revision_above)
    try:
        work.run(paused=paused)
    except BaseException as error:
        work.close()
        for host in hosts:
            disks.empty(host.folder)
            if host.folder not in there:
                remove_tree(host.folder)
        if isinstance(error, OSError):
            error = file_error(error, hosts[0].folder)
        if isinstance(error, StorageFull):
            raise _no_room(file.path, hosts) from error
        raise error
    assert file.info is not None
    return file.info


def _no_room(path: str | Path, hosts: Sequence[RestoredHost]) -> StorageFull:
    each = size_text(SIZE_RATIO * Path(path).stat().st_size)
    folders = ", ".join(str(host.folder) for host in hosts)
    return StorageFull(
        f"there is no room for {folders}: a host's folder takes about {each}. The partial folders "
        "were removed; free space, or use a larger disk"
    )


class RestoreJob:
    """One restore: `run` writes the data folders of `hosts` on `disks`."""

    def __init__(
        self, file: BackupFile, hosts: Sequence[RestoredHost], disks: Disks, revision_above: int = 0
    ) -> None:
        self._disks = disks
        self._revision_above = revision_above
        self._file = file
        self._hosts = hosts
        self._open = ExitStack()

    def run(self, *, paused: bool = False) -> None:
        for host in self._hosts:
            self._disks.begin(host.folder)
        first = self._hosts[0].folder / "state" / FIRST_GENERATION
        parts = self._file.parts()
        head = list(islice(parts, 1))  # this reads the file's facts
        group = self._engine(first, TABLES, STATE_FORMAT, {})
        folders = {host.id: host.folder for host in self._hosts}
        stores = NewStores(folders, self._file.facts["cluster"], self._disks)
        self._open.callback(stores.close)
        for kind, of, rows in load_tables(group, chain(head, parts)):
            if kind == "store":
                stores.begin(of, rows["replicas"])
            elif kind == "states":
                stores.take(rows)
            else:
                stores.take_conflicts(rows)
        machine = self._go_on(group, paused)
        ending = self._file.ending
        stores.finish(ending["applied"], ending["actors"], bootstrap_entry.ring_of(machine))
        self.close()
        self._found(first, machine.applied_index, machine.applied_term)
        for host in self._hosts:
            if paused:  # the release of an old backup might ignore the pause
                self._disks.require_commands(host.folder, COMMAND_VERSION_MIN)
            self._disks.finish(host.folder)

    # --- the group's state ------------------------------------------------------------------------

    def _engine(
        self, folder: Path, tables: Iterable[str], version: int, identity: Mapping[str, str]
    ) -> Engine:
        identity = {"cluster": self._file.facts["cluster"], **identity}
        return self._open.enter_context(
            closing(self._disks.open(folder, tables, version, identity))
        )

    def _go_on(self, engine: Engine, paused: bool) -> Machine:
        """Raise the revision and apply the new group's first entry."""
        store = StateStore(engine, NO_LOOP, tables=TABLES)
        machine = Machine(store)
        hosts = tuple(sorted(host.id for host in self._hosts))
        known = machine.revision
        made_at_s = self._file.facts["made_at"]
        first = revisions.first_revision(known, made_at_s, self._disks.wall(), self._revision_above)
        machine.skip_revisions(known, first)
        bootstrap_entry.begin_new_group(machine, hosts, self._disks.fresh_session(), paused)
        store.flush_blocking()
        return machine

    # --- the group --------------------------------------------------------------------------------

    def _found(self, state: Path, index: int, term: int) -> None:
        """Give each folder the state, and an empty log with the new members that starts after
        it.
        """
        ids = {host.id: self._disks.fresh_id() for host in self._hosts}
        members = [Member(host.id, host.address, folder=ids[host.id]) for host in self._hosts]
        configuration = Configuration.of(members, self._disks.fresh_id())
        for number, host in enumerate(self._hosts):
            identity = {"host": host.id, "folder": ids[host.id]}
            log = self._engine(host.folder / LOG, LOG_TABLES, LOG_FORMAT, identity)
            journal = Journal(log, folder_id=ids[host.id])
            generation = FIRST_GENERATION
            if number:
                generation = self._disks.add_generation(state, host.folder)
            journal.setCurrentTerm(term, None)
            journal.reset_to(index, term, configuration, generation)
            write_log(log, journal)
        self.close()

    def close(self) -> None:
        """Close what is open; safe to call twice."""
        self._open.close()


def load_tables(engine: Engine, parts: Iterator[Part]) -> Iterator[Part]:
    """Write the tables, which come first in a backup, and return the remaining parts."""
    unsaved_bytes = 0
    rest = parts
    for part in parts:
        if part[0] != "table":
            rest = chain([part], parts)
            break
        writer = engine.writer()
        assert writer is not None  # commits are blocking
        for key, value in part[2]:
            writer.put(part[1], key, value)
            unsaved_bytes += len(key) + len(value)
        if unsaved_bytes > COMMIT_BYTES_MAX:
            unsaved_bytes = 0
            engine.commit_blocking()
    engine.commit_blocking()
    return rest


def write_log(log: LogEngine, journal: Journal) -> None:
    """Persist the journal's pending changes. Raises `StorageFull`, `StorageFailed`."""
    outcome: list[Exception | None] = []
    journal.flush(outcome.append)
    log.commit_blocking()
    if outcome != [None]:
        raise outcome[0] or AssertionError("the log was not written")
