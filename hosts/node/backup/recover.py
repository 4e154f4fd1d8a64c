"""Turns a surviving host into a cluster of one, after the majority was lost permanently.

Every entry of the log is applied, including those not known to be committed, because a caller may
have been told that they were. The result is a new state generation with a higher revision, and an
empty log under a new group ID. Old members are therefore refused, and new members start from a
snapshot and never see the old group's entries. One commit of the log switches to the new
generation; the old one stays until the host starts, so the saved log can undo the recovery.
"""

from collections.abc import Generator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from secrets import token_hex
from typing import Final, NamedTuple

from quorate.core.errors import CorruptStorage, UsageError, WrongDataFolder
from quorate.core.machine.machine import Machine
from quorate.core.machine.store import TABLES
from quorate.core.raft.entries import batches_of
from quorate.core.raft.journal import Journal
from quorate.core.raft.journal_records import BASE_INDEX
from quorate.core.raft.members import Configuration, Member
from quorate.core.raft.state_adapter import STATE_FORMAT
from quorate.core.storage.engine import LogEngine
from quorate.core.storage.folder import DATA_FILE, STORE_FILE, sync_folder
from quorate.core.storage.generations import FIRST_GENERATION, copy_durably
from quorate.core.storage.permissions import FOLDER_MODE
from quorate.core.storage.state_store import StateStore
from quorate.hosts.node.backup import bootstrap_entry, revisions
from quorate.hosts.node.backup.environment import Disks
from quorate.hosts.node.backup.info import Recovery
from quorate.hosts.node.backup.restore import NO_LOOP, write_log
from quorate.hosts.node.datadir.diverged import overrule, verdict_on
from quorate.hosts.node.datadir.folder import KEPT, LOG, latest_configuration, open_log
from quorate.hosts.settings.value_checks import checked_path

REPLAY_BYTES: Final = 4 << 20


class Survivor(NamedTuple):
    """The open data folder of a stopped host."""

    folder: Path
    host: str
    log: LogEngine
    journal: Journal
    applied_index: int


def survey(data: str | Path, *, keep_host: str | None = None) -> Recovery:
    """Return what `recover` would do, without changing anything. Raises the same errors."""
    with _opened(data, keep_host) as survivor:
        return plan_for(survivor)


def recover(data: str | Path, *, keep_host: str | None = None, revision_above: int = 0) -> Recovery:
    """Turn the folder of a stopped host into a cluster of one. Blocks while it works.

    Use it only when a majority of the hosts will never return. Writes that only those hosts had are
    lost. Start the host as usual afterwards, and let other hosts join with empty folders.

    Args:
        data: The host's data folder, or a folder that holds the folders of several hosts.
        keep_host: The ID of the surviving host. With a single folder, it guards against the wrong
            one.
        revision_above: Make all new revisions and fencing tokens greater than this number. It is
            needed only if this machine's clock, or that of an earlier restore, was wrong.

    Returns:
        What was kept, and which members were dropped.

    Raises:
        WrongDataFolder: The folder belongs to a running host or to another host.
        UsageError: There is nothing to recover.
        ConfigError: `revision_above` is invalid, or the clock is after the year 2112.
        CorruptStorage: The log or the state is damaged. The recovery did not take effect.
        StorageFull: The disk is full. The recovery did not take effect.
        StorageFailed: The folder could not be written. The recovery did not take effect.
    """
    revisions.check_above(revision_above)
    with _opened(data, keep_host) as survivor:
        plan = plan_for(survivor)
        survivor.log.commit_blocking()  # so that the saved copy has the complete log
        saved_log = _keep_log(survivor.folder)
        go_alone(survivor, plan, Disks(), revision_above)
        overrule(survivor.folder)
    return replace(plan, way_back=str(saved_log))


# --- planning -------------------------------------------------------------------------------------


def _folder_of(data: Path, keep_host: str | None) -> Path:
    """Return the survivor's data folder, which is `data` or one of its subfolders."""
    if (data / LOG).is_dir():
        return data
    inside = sorted(path.parent for path in data.glob(f"*/{LOG}"))
    if not inside:
        raise WrongDataFolder(f"{data} is not the data folder of a host; nothing was changed")
    if keep_host is None:
        names = ", ".join(path.name for path in inside)
        raise UsageError(
            f"{data} holds folders of several hosts ({names}): choose the survivor with "
            "--keep-host (keep_host=)"
        )
    for path in inside:
        with open_log(path) as log:
            if log.identity.get("host") == keep_host:
                return path
    raise UsageError(f"no folder in {data} belongs to host {keep_host!r}; nothing was changed")


@contextmanager
def _opened(data: str | Path, keep_host: str | None) -> Generator[Survivor]:
    """Open the survivor's folder. The lock on the log keeps the host from starting meanwhile."""
    folder = _folder_of(Path(checked_path(data, "data")), keep_host)
    with open_log(folder, once={"folder": token_hex(8)}) as log:
        host = log.identity.get("host", "")
        if keep_host not in (None, host):
            raise WrongDataFolder(
                f"{folder} belongs to host {host!r}, not to {keep_host!r}; nothing was changed"
            )
        yield read_survivor(folder, host, log, log.identity["folder"], Disks())


def read_survivor(
    folder: Path, host: str, log: LogEngine, folder_id: str, disks: Disks
) -> Survivor:
    """Read the data folder of the stopped `host`, whose `log` is open."""
    journal = Journal(log, folder_id=folder_id)
    with closing(disks.open(_state_of(folder, journal), TABLES, STATE_FORMAT, {})) as state:
        applied = Machine(StateStore(state, NO_LOOP, tables=TABLES)).applied_index
    return Survivor(folder, host, log, journal, applied)


def _state_of(folder: Path, journal: Journal) -> Path:
    return folder / "state" / (journal.generation or FIRST_GENERATION)


def plan_for(survivor: Survivor) -> Recovery:
    """Return what a recovery would do. Raises `UsageError`, `CorruptStorage`."""
    journal = survivor.journal
    host = survivor.host
    configuration = latest_configuration(journal)
    if not configuration.members:
        raise UsageError(
            f"{survivor.folder} was never part of a group: there is nothing to recover in it"
        )
    if configuration.voters == (host,):
        raise UsageError(
            f"host {host!r} needs no recovery: it is the only voter of its group, so just start it"
        )
    committed = max(journal.getRaftCommitIndex(), survivor.applied_index)
    if committed > journal.last_index:
        raise CorruptStorage(
            f"{survivor.folder} holds state of entry {committed}, but its log ends at "
            f"{journal.last_index}: it lost entries; recover another host, or restore a backup"
        )
    if journal.base_index > max(survivor.applied_index, BASE_INDEX):
        raise CorruptStorage(
            f"the state in {survivor.folder} ends at entry {survivor.applied_index}, but its log "
            f"begins after {journal.base_index}: recover another host, or restore a backup"
        )
    lost = tuple(member.id for member in configuration.members if member.id != host)
    doubt = verdict_on(survivor.folder) or journal.doubt
    return Recovery(str(survivor.folder), host, committed, journal.last_index, lost, doubt=doubt)


# --- recovering -----------------------------------------------------------------------------------


def _keep_log(folder: Path) -> Path:
    """Save a copy of the log, and return its folder. The caller holds the log's lock."""
    number = 1
    while (kept := folder / KEPT / str(number)).exists():
        number += 1
    kept.parent.mkdir(FOLDER_MODE, exist_ok=True)
    kept.mkdir(FOLDER_MODE)
    for name in (DATA_FILE, STORE_FILE):
        copy_durably(folder / LOG / name, kept / name)
    for changed in (kept, kept.parent, folder):
        sync_folder(changed)
    return kept


def go_alone(survivor: Survivor, plan: Recovery, disks: Disks, revision_above: int = 0) -> None:
    """Write the state and the log that make the survivor a group of one."""
    journal, host, folder = survivor.journal, survivor.host, survivor.folder
    term = max(journal.getCurrentTerm(), journal.last_term) + 1
    generation = disks.add_generation(_state_of(folder, journal), folder)
    state = disks.open(folder / "state" / generation, TABLES, STATE_FORMAT, {})
    try:
        store = StateStore(state, NO_LOOP, tables=TABLES)
        machine = Machine(store)
        _replay(journal, machine, store, plan.committed_index)
        trusted = machine.revision  # the lost majority may have committed other entries next
        _replay(journal, machine, store, plan.last_index)
        now_s = disks.wall()
        first = revisions.first_revision(machine.revision, now_s, now_s, revision_above)
        machine.skip_revisions(trusted, first)
        bootstrap_entry.go_alone(machine, plan, term, disks.fresh_session())
        store.flush_blocking()
    finally:
        state.close()
    own = latest_configuration(journal).get(host)
    address = "" if own is None else own.address
    alone = Configuration.of([Member(host, address, folder=journal.folder_id)], disks.fresh_id())
    journal.setCurrentTerm(term, None)
    journal.reset_to(machine.applied_index, term, alone, generation)
    journal.set_doubt("")  # no other host is left from which this one could catch up
    journal.set_new(False)
    write_log(survivor.log, journal)


def _replay(journal: Journal, machine: Machine, store: StateStore, last: int) -> None:
    """Apply the log up to entry `last`, with bounded memory."""
    while (first := max(machine.applied_index, journal.base_index) + 1) <= last:
        for command, index, term in journal.entries(first, last, REPLAY_BYTES):
            machine.apply(index, term, batches_of(command))
        machine.before_flush()
        store.flush_blocking()
