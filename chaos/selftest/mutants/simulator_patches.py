"""Injected bugs that patch the simulator's own disks, links, clocks or settings.

They exist only in virtual time, and importing them imports the simulator.
"""

import asyncio
import random
import zlib
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from quorate.chaos.patches import Change
from quorate.chaos.selftest.mutants.agents import FEW
from quorate.chaos.selftest.mutants.mutant import mutant
from quorate.chaos.selftest.mutants.raft import NO_STATE_FLUSH, LateJournal, with_driver
from quorate.chaos.selftest.subjects.stores import settings
from quorate.chaos.virtual import disk, machine, network
from quorate.chaos.virtual.disk import MachineDisk, VirtualFolder, VirtualStores
from quorate.chaos.virtual.network import Link
from quorate.chaos.virtual.storage.disk_model import CrashPolicy, DiskImage
from quorate.chaos.virtual.time import Incarnation
from quorate.consistency.replica.identity import IDENTITY
from quorate.core.machine import commands
from quorate.core.machine.commands import (
    COMMAND_VERSION,
    INITIAL_VERSION,
    UnsupportedCommand,
    encode_batch,
)
from quorate.core.machine.machine import META_KEY, Applied, Machine
from quorate.core.machine.store import META
from quorate.core.raft.driver import RaftDriver
from quorate.core.raft.journal import Journal
from quorate.core.raft.journal_records import KEY
from quorate.core.raft.state import Done, Results
from quorate.core.raft.state_adapter import StateAdapter
from quorate.core.values import codec
from quorate.core.wire.frames import chunk_frame
from quorate.core.wire.send_queues import SendQueues

# --- the disks of the Raft group ------------------------------------------------------------------


class JournalDiscardingFolder(VirtualFolder):
    """S6: a restart keeps the journal only if it begins exactly where the state ends; otherwise
    everything after the state is deleted, acknowledged or not."""

    def crash(
        self,
        rng: random.Random,
        log_policy: CrashPolicy | None = None,
        state_policy: CrashPolicy | None = None,
    ) -> None:
        super().crash(rng, log_policy, state_policy)
        log, state = self._disk.log, self._disk.kept.generations.get(self._places.generation)
        if log is None or state is None:
            return
        meta = state.tables[META].get(META_KEY)
        applied: int = 0 if meta is None else codec.loads(meta)["applied_index"]
        if applied == self.journal.base_index:
            return
        after = KEY.pack(max(applied, self.journal.base_index) + 1)
        for table in ("log", "terms", "config"):
            rows = log.tables[table]
            for key in [key for key in rows if key >= after]:
                del rows[key]


class UnboundedCommit(Journal):
    """S7: the stored commit index can be beyond the log's end, and is trusted."""

    def _stored_commit(self) -> int:
        return self._commit

    def getRaftCommitIndex(self) -> int:
        return self._commit + (3 if self.last_index > 20 and not self._flight else 0)


class SnapshotsInMemory(StateAdapter):
    """S8: compaction keeps the only snapshot in memory while it truncates the journal on disk."""

    def flush(self, done: Done) -> None:
        self._durable = (self.machine.applied_index, self.machine.applied_term)
        done(None)


class TrustedStaleJournal(Journal):
    """F2: an older copy of a data folder is trusted like the folder that it replaced."""

    def set_doubt(self, why: str) -> None:
        return


class CallbackError(Exception):
    """The error of a client's callback whose event loop is closed."""


class RaisingState(StateAdapter):
    """S5: every fiftieth entry raises after it is applied, but before it is counted."""

    def apply(self, index: int, term: int, batches: list[bytes]) -> Results:
        results = super().apply(index, term, batches)
        if index % 50 == 0:
            raise CallbackError("event loop is closed")
        return results


class ReapplyingDriver(RaftDriver):
    """S5: such an exception is logged, and the entry is applied again in the next turn."""

    def _apply(self) -> None:
        try:
            super()._apply()
        except CallbackError:
            self.wake()


# --- links ----------------------------------------------------------------------------------------


class MisframingQueues(SendQueues):
    """S13: the last chunk is identified by the wrong length, so a message can have two ends."""

    def _piece(self, long: Any) -> bytes:
        start = long.at
        long.at = end = min(start + self._limits.chunk_bytes, len(long.payload))
        raw_length = len(long.payload) - 600
        piece = memoryview(long.payload)[start:end]
        return chunk_frame(long.message_id, piece, last=end >= raw_length)


def forget_to_flush(link: Link) -> None:
    """S14: what did not fit into the socket waits for the next send."""


# --- versions -------------------------------------------------------------------------------------


NEWER = COMMAND_VERSION + 1


def encode_newer(
    session: int,
    ack_low: int,
    batch: Sequence[tuple[Any, ...]],
    version: int = INITIAL_VERSION,
    fences: Sequence[bytes] = (),
) -> bytes:
    """S15: now and then a batch is of a newer command version."""
    data = encode_batch(session, ack_low, batch, version, fences)
    if zlib.crc32(data) % 10:
        return data
    row = codec.loads(data)
    row[0] = NEWER
    return codec.dumps(row)


class NewMachine(Machine):
    """An upgraded host, which accepts the newer version and applies it like the current one."""

    def apply(self, index: int, term: int, batches: list[bytes]) -> Applied:
        return super().apply(index, term, [_as_old(batch) for batch in batches])


class SkippingMachine(Machine):
    """S15: a host that is too old logs the entry, does not count it, and goes on."""

    def apply(self, index: int, term: int, batches: list[bytes]) -> Applied:
        try:
            return super().apply(index, term, batches)
        except UnsupportedCommand:
            return super().apply(index, term, [])


def _as_old(batch: bytes) -> bytes:
    row = codec.loads(batch)
    row[0] = min(row[0], COMMAND_VERSION)
    return codec.dumps(row)


class MixedVersions(VirtualFolder):
    """S15: host a is too old, the others are upgraded."""

    def __init__(
        self,
        files: MachineDisk,
        path: Path,
        loop: asyncio.AbstractEventLoop,
        *more: Any,
    ) -> None:
        super().__init__(files, path, loop, *more)
        machine_class = SkippingMachine if path.name == "a" else NewMachine
        self.state.machine = machine_class(self.state.store)


# --- clocks ---------------------------------------------------------------------------------------


_pause, _resume, _monotonic = Incarnation.pause, Incarnation.resume, Incarnation.monotonic


def sleep(incarnation: Incarnation) -> None:
    """The clock stops while the machine is suspended, as `time.monotonic()` does on Linux."""
    incarnation.__dict__.setdefault("fell_asleep", _monotonic(incarnation))
    _pause(incarnation)


def wake_up(incarnation: Incarnation) -> None:
    """See `sleep`."""
    slept_s = _monotonic(incarnation) - incarnation.__dict__.pop(
        "fell_asleep", _monotonic(incarnation)
    )
    incarnation.__dict__["slept_s"] = incarnation.__dict__.get("slept_s", 0.0) + slept_s
    _resume(incarnation)


def counted(incarnation: Incarnation) -> float:
    """See `sleep`."""
    now = incarnation.__dict__.get("fell_asleep", _monotonic(incarnation))
    return now - incarnation.__dict__.get("slept_s", 0.0)


# --- stores ---------------------------------------------------------------------------------------

wipe = MachineDisk.wipe


def marked(host: str) -> Callable[[list[Any]], Any]:
    """A merge function that depends on where it runs."""
    return lambda values: sorted({*settings.union(values), -ord(host[0])})


def keeps_its_actor(disk: MachineDisk, rng: Any) -> None:
    """An erased folder keeps its actor ID."""
    log = disk.stores_log
    wipe(disk, rng)
    if log is not None and IDENTITY in log.tables["meta"]:
        disk.stores_log = DiskImage({"log": {}, "meta": {IDENTITY: log.tables["meta"][IDENTITY]}})


def emptied_stores(kept: MachineDisk, scheduler: Any) -> VirtualStores:
    kept.stores_log = kept.stores_state = None
    return VirtualStores(kept, scheduler)


def emptied_folder(kept: MachineDisk, *more: Any) -> VirtualFolder:
    kept.wipe(random.Random(kept.folder_id))
    return VirtualFolder(kept, *more)


FOLDER_BUGS: dict[str, tuple[Change, ...]] = {
    "acknowledges-before-fsync": ((disk, "Journal", LateJournal), NO_STATE_FLUSH),
    "folder-dropped-at-start": ((machine, "VirtualFolder", emptied_folder),),
    "stores-dropped-at-start": ((disk, "VirtualStores", emptied_stores),),
}
"""The simulated forms of the live bugs that patch the real data folder."""

_mutant = partial(mutant, "group")

MUTANTS = (
    _mutant("S5", with_driver(ReapplyingDriver), (disk, "StateAdapter", RaisingState)),
    _mutant(
        "F2",
        (disk, "Journal", TrustedStaleJournal),
        world={
            "kinds": ("put_back", "isolate_leader", "kill"),
            "all_kinds": True,
            "per_s": 2.0,
            "hosts": 3,
            "seconds": 15.0,
        },
    ),
    _mutant("S6", (machine, "VirtualFolder", JournalDiscardingFolder)),
    _mutant("S7", (disk, "Journal", UnboundedCommit)),
    _mutant("S8", (disk, "StateAdapter", SnapshotsInMemory)),
    _mutant("S13", (network, "SendQueues", MisframingQueues)),
    _mutant("S14", (Link, "on_room", forget_to_flush)),
    _mutant(
        "S15", (commands, "encode_batch", encode_newer), (machine, "VirtualFolder", MixedVersions)
    ),
    mutant(
        "agents",
        "clock-sleeps-with-its-machine",
        (Incarnation, "pause", sleep),
        (Incarnation, "resume", wake_up),
        (Incarnation, "monotonic", counted),
        world={**FEW, "drift": 0.0, "kinds": ("pause",), "per_s": 2.0},
    ),
    mutant("stores", "resolver-not-deterministic", (settings, "merge_of", marked)),
    mutant(
        "stores", "dot-reused", (MachineDisk, "wipe", keeps_its_actor), world={"kinds": ("wipe",)}
    ),
)
