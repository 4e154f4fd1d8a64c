"""A survivor goes on alone: the majority of its group is gone for ever.

The law of this file: nothing that the folder holds is dropped. Every entry of its log is kept,
also those that nobody can know to have been committed, because a caller may have been told that
they were. Behind them come two entries: a configuration of this host alone, under a new group id,
so that an old member that turns up after all is refused and cannot go on beside it; and what the
group must forget of the others. The log as it was stays beside the new one.
"""

from __future__ import annotations

from collections.abc import Generator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from secrets import token_hex
from typing import NamedTuple

from quorate.consistency.ring.placement import Ring
from quorate.core.errors import CorruptStorage, UsageError, WrongDataFolder
from quorate.core.machine.machine import Machine
from quorate.core.machine.store import TABLES
from quorate.core.raft.entries import pack_batches, pack_configuration
from quorate.core.raft.journal import TABLES as LOG_TABLES
from quorate.core.raft.journal import Journal
from quorate.core.raft.members import Configuration, Member
from quorate.core.raft.replicated import STATE_FORMAT
from quorate.core.storage.engine import LogEngine
from quorate.core.storage.folder import DATA_FILE, STORE_FILE, sync_folder
from quorate.core.storage.generations import FIRST_GENERATION, copy_durably
from quorate.core.storage.private import FOLDER_MODE
from quorate.core.storage.redo_engine import RedoEngine
from quorate.core.storage.state_store import StateStore
from quorate.hosts.backup import edits
from quorate.hosts.backup.disks import Disks
from quorate.hosts.backup.info import Recovery
from quorate.hosts.backup.new_stores import NO_LOOP
from quorate.hosts.backup.restoring import write_log
from quorate.hosts.diverged import overrule, verdict_on
from quorate.hosts.folder import KEPT, LOG, LOG_FORMAT


class Survivor(NamedTuple):
    """A stopped host's folder, open."""

    folder: Path
    host: str
    log: LogEngine
    journal: Journal
    applied_index: int
    ring: Ring | None


def survey(data: str | Path, *, keep_host: str | None = None) -> Recovery:
    """What `recover` would do, without doing it. Raises as `recover`."""
    with _opened(Path(data), keep_host) as survivor:
        return plan_for(survivor)


def recover(data: str | Path, *, keep_host: str | None = None) -> Recovery:
    """Make a group of one out of the folder of a stopped host; start it as always afterwards, and
    let others join with empty folders.

    Only when most of the group's hosts will never come back: what they alone had accepted is lost.
    `keep_host`: the host that goes on, when `data` holds the folders of several; else it only
    guards against the wrong folder. Raises `WrongDataFolder` for the folder of a running host, or
    of another one, `UsageError` for one with nothing to recover, `CorruptStorage`, `StorageFull`,
    `StorageFailed`: nothing was changed then."""
    with _opened(Path(data), keep_host) as survivor:
        plan = plan_for(survivor)
        survivor.log.commit_blocking()  # all of it is in the one file that is kept
        way_back = _keep_log(survivor.folder)
        go_alone(survivor, plan, Disks())
        overrule(survivor.folder)
    return replace(plan, way_back=str(way_back))


# --- looking --------------------------------------------------------------------------------------


def _folder_of(data: Path, keep_host: str | None) -> Path:
    """The host's own folder: `data`, or the one in it that is meant."""
    if (data / LOG).is_dir():
        return data
    inside = sorted(path.parent for path in data.glob(f"*/{LOG}")) if data.is_dir() else []
    if not inside:
        raise WrongDataFolder(f"{data} is not the data folder of a host; nothing was changed")
    if keep_host is None:
        names = ", ".join(path.name for path in inside)
        raise UsageError(
            f"{data} holds folders of several hosts ({names}): say with --keep-host (keep_host=) "
            "which one goes on"
        )
    for path in inside:
        with _log_of(path) as log:
            if log.identity.get("host") == keep_host:
                return path
    raise UsageError(f"no folder in {data} belongs to host {keep_host!r}; nothing was changed")


@contextmanager
def _log_of(folder: Path) -> Generator[RedoEngine]:
    log = RedoEngine(
        folder / LOG,
        tables=LOG_TABLES,
        post=None,
        format_version=LOG_FORMAT,
        once={"folder": token_hex(8)},
    )
    try:
        yield log
    finally:
        log.close()


@contextmanager
def _opened(data: Path, keep_host: str | None) -> Generator[Survivor]:
    """The lock on the log keeps its host from starting meanwhile."""
    folder = _folder_of(data, keep_host)
    with _log_of(folder) as log:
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
    generation = folder / "state" / (journal.generation or FIRST_GENERATION)
    state = disks.open(generation, TABLES, STATE_FORMAT, {})
    try:
        machine = Machine(StateStore(state, NO_LOOP, tables=TABLES))
        applied, ring = machine.applied_index, edits.ring_of(machine)
    finally:
        state.close()
    return Survivor(folder, host, log, journal, applied, ring)


def plan_for(survivor: Survivor) -> Recovery:
    """Return what a recovery would do. Raises `UsageError`, `CorruptStorage`."""
    journal, host = survivor.journal, survivor.host
    _, configuration = journal.configuration_at(journal.last_index)
    if not configuration.members:
        raise UsageError(
            f"{survivor.folder} was never part of a group: there is nothing to recover in it"
        )
    if configuration.voters == (host,):
        raise UsageError(
            f"host {host!r} needs nobody else to go on: it is the only voter of its group; start it"
        )
    committed = max(journal.getRaftCommitIndex(), survivor.applied_index)
    if committed > journal.last_index:
        raise CorruptStorage(
            f"{survivor.folder} holds state of entry {committed}, but its log ends at "
            f"{journal.last_index}: it lost entries; recover another host, or restore a backup"
        )
    lost = tuple(member.id for member in configuration.members if member.id != host)
    doubt = verdict_on(survivor.folder) or journal.doubt
    return Recovery(*(str(survivor.folder), host, committed, journal.last_index, lost), doubt=doubt)


# --- doing ----------------------------------------------------------------------------------------


def _keep_log(folder: Path) -> Path:
    """A copy of the log as it is. Nothing is written to it meanwhile: it is locked."""
    number = 1
    while (kept := folder / KEPT / str(number)).exists():
        number += 1
    kept.mkdir(FOLDER_MODE, parents=True)
    for name in (DATA_FILE, STORE_FILE):
        copy_durably(folder / LOG / name, kept / name)
    for changed in (kept, kept.parent, folder):
        sync_folder(changed)
    return kept


def go_alone(survivor: Survivor, plan: Recovery, disks: Disks) -> None:
    """Write the entries that make the survivor a group of one."""
    journal, host = survivor.journal, survivor.host
    _, before = journal.configuration_at(journal.last_index)
    own = before.get(host)
    address = "" if own is None else own.address
    alone = Configuration.of([Member(host, address, folder=journal.folder_id)], disks.fresh_id())
    term = max(journal.getCurrentTerm(), journal.last_term) + 1
    journal.setCurrentTerm(term, None)
    journal.add(pack_configuration(alone), journal.last_index + 1, term)
    session = disks.fresh_session()
    batch = edits.go_alone(journal.last_index, survivor.ring, host, plan.lost, session)
    journal.add(pack_batches([batch]), journal.last_index + 1, term)
    journal.set_doubt("")  # nobody is left who could give back what this folder may have forgotten
    write_log(survivor.log, journal)
