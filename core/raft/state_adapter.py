"""The replicated state: a state machine, a state store, a storage engine and snapshots.

Engines and snapshots are passed in, so the same code runs on LMDB and in the simulator.

Invariants:

- `apply` is called once for each committed entry, in order.
- Applied changes and the applied index become durable in one transaction.
- A snapshot holds exactly the durable state at its index.
- After `switch`, the machine continues from the received state, and nothing of the old remains.
"""

from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from pathlib import Path
from typing import Any, Protocol

from quorate.core.errors import Stopped
from quorate.core.machine.machine import Machine
from quorate.core.machine.store import TABLES
from quorate.core.raft.members import Configuration
from quorate.core.raft.state import Done, Results, Snapshot
from quorate.core.storage.engine import Engine
from quorate.core.storage.faults import NO_FAULTS, StorageFaults
from quorate.core.storage.generations import FIRST_GENERATION, StateGenerations
from quorate.core.storage.lmdb_engine import LmdbEngine
from quorate.core.storage.snapshot_files import SnapshotStore
from quorate.core.storage.snapshots import Manifest, Snapshots
from quorate.core.storage.state_store import StateStore
from quorate.core.system.clock import Scheduler

STATE_FORMAT = 1


class Generations(Protocol):
    """The storage of state generations. Each installed snapshot starts a new generation."""

    def open(self, generation: str) -> Engine:
        """Open a generation's engine. "" is the first generation."""
        ...

    def remove_others(self, keep: str) -> None:
        """Delete all generations except `keep`, which the journal names."""
        ...


class StateAdapter:
    """The replicated state as the Raft driver sees it. It is used from the owning thread."""

    def __init__(
        self,
        *,
        generations: Generations,
        generation: str,
        snapshots: Callable[[Callable[[], Engine]], Snapshots],
        scheduler: Scheduler,
    ) -> None:
        self._generations = generations
        self._generation = generation
        self._engine = generations.open(generation)
        self.store = StateStore(self._engine, scheduler, tables=TABLES)
        self.machine = Machine(self.store)
        self.snapshots = snapshots(lambda: self._engine)
        self._durable = (self.machine.applied_index, self.machine.applied_term)
        self._flushing = False
        self._after_flush: list[Callable[[], None]] = []

    # --- applying ---------------------------------------------------------------------------------

    @property
    def applied_index(self) -> int:
        return self.machine.applied_index

    @property
    def durable_index(self) -> int:
        """The applied index that a restart would find."""
        return self._durable[0]

    @property
    def dirty(self) -> bool:
        """Whether any applied entry is not yet durable."""
        return self._durable[0] < self.machine.applied_index

    def apply(self, index: int, term: int, batches: list[bytes]) -> Results:
        return self.machine.apply(index, term, batches)

    def flush(self, done: Done) -> None:
        """Make everything applied so far durable, with the applied index."""
        if self._flushing:  # otherwise later changes would be flushed without their index
            self._after_flush.append(lambda: self.flush(done))
            return
        self.machine.before_flush()
        mark = (self.machine.applied_index, self.machine.applied_term)
        self._flushing = True

        def flushed(error: Exception | None) -> None:
            self._flushing = False
            if error is None:
                self._durable = max(self._durable, mark)
            waiting, self._after_flush = self._after_flush, []
            for callback in waiting:
                callback()
            done(None if isinstance(error, Stopped) else error)

        self.store.flush(flushed)

    def flush_blocking(self) -> None:
        """Flush synchronously at shutdown. Raises `StorageFull` or `StorageFailed`."""
        self.machine.before_flush()
        self.store.flush_blocking()
        self._durable = (self.machine.applied_index, self.machine.applied_term)

    # --- creating copies and snapshots ------------------------------------------------------------

    def copy_to(self, path: Path, begun: Callable[[], None], done: Done) -> None:
        """Flush, then copy the durable state to the new file `path`.

        `begun()` is called once later changes can no longer enter the copy, unless the flush fails.
        """

        def flushed(error: Exception | None) -> None:
            if error is not None:
                done(error)
                return
            self._engine.copy_to(path, done)
            begun()

        self.flush(flushed)

    def export(self, configuration_at: Callable[[int], Configuration], done: Done) -> None:
        """Create a snapshot of the durable state, which `latest()` then returns."""
        if self._flushing:  # what is on disk is uncertain until the flush ends
            self._after_flush.append(lambda: self.export(configuration_at, done))
            return
        index, term = self._durable
        members = {"members": configuration_at(index).to_wire()}
        self.snapshots.export(index, term, members, lambda _, error: done(error))

    def latest(self) -> Snapshot | None:
        manifest = self.snapshots.latest()
        return None if manifest is None else _from_manifest(manifest)

    # --- receiving snapshots ----------------------------------------------------------------------

    def begin_receive(self, snapshot: Snapshot) -> int:
        """Start or resume receiving a snapshot, and return the next offset needed."""
        return self.snapshots.begin_receive(_to_manifest(snapshot))

    def prepare(
        self, snapshot: Snapshot, done: Callable[[str | None, Exception | None], None]
    ) -> None:
        """Verify the received bytes and build a state generation from them.

        Calls `done(generation, None)` or `done(None, error)`.
        """

        def finished(error: Exception | None) -> None:
            if error is not None:
                done(None, error)
            else:
                self.snapshots.install(snapshot.id, done)

        self.snapshots.finish(snapshot.id, finished)

    @property
    def can_switch(self) -> bool:
        """Whether `switch` would return without waiting for a copy of the present state."""
        return not self._engine.is_copying

    def switch(self, generation: str) -> None:
        """Switch to the prepared generation, which the journal already names."""
        self._generation = generation
        self._engine = self._generations.open(generation)
        self.store.replace(self._engine).close()
        self.machine.reload()
        self._durable = (self.machine.applied_index, self.machine.applied_term)
        self._generations.remove_others(generation)

    def discard_snapshots(self) -> None:
        """Delete all snapshots, and any generation that was prepared but never switched to."""
        self.snapshots.discard()
        self._generations.remove_others(self._generation)

    # --- lifecycle --------------------------------------------------------------------------------

    def close(self) -> None:
        """Close the engine; nothing is flushed."""
        self.store.close()

    def statistics(self) -> dict[str, Any]:
        return {
            "applied_index": self.applied_index,
            "durable_index": self.durable_index,
            "store": self.store.statistics(),
            "machine": self.machine.statistics(),
            "snapshots": self.snapshots.statistics(),
        }


def _from_manifest(manifest: Manifest) -> Snapshot:
    return Snapshot(
        id=manifest["id"],
        index=manifest["index"],
        term=manifest["term"],
        size=manifest["size_bytes"],
        sha256=manifest["sha256"],
        configuration=Configuration.from_wire(manifest["config"].get("members", [])),
    )


def _to_manifest(snapshot: Snapshot) -> Manifest:
    return {
        "id": snapshot.id,
        "index": snapshot.index,
        "term": snapshot.term,
        "size_bytes": snapshot.size,
        "sha256": snapshot.sha256,
        "format": 1,
        "config": {"members": snapshot.configuration.to_wire()},
    }


@dataclass(eq=False, repr=False)
class LmdbGenerations:
    """State generations as LMDB folders. `folder` holds `state/` and `snapshots/`."""

    folder: Path
    _: KW_ONLY
    cluster_id: str
    post: Callable[[Callable[[], object]], object]
    call_later: Callable[[float, Callable[[], object]], object]
    faults: StorageFaults = NO_FAULTS

    def __post_init__(self) -> None:
        self.files = StateGenerations(self.folder / "state")
        self._is_open = False

    def open(self, generation: str) -> LmdbEngine:
        """Open a generation. States are copied between hosts, so the identity omits the host."""
        return LmdbEngine(
            self.files.path_of(generation or FIRST_GENERATION),
            tables=TABLES,
            post=self.post,
            call_later=self.call_later,
            format_version=STATE_FORMAT,
            identity={"cluster": self.cluster_id},
            faults=self.faults,
            is_trusted=self._is_open,  # a snapshot is verified when it is received
        )

    def remove_others(self, keep: str) -> None:
        self.files.remove_others(keep or FIRST_GENERATION)

    def open_state(self, generation: str, scheduler: Scheduler) -> StateAdapter:
        """Open a real host's state, in the generation that the journal names.

        Raises `WrongDataFolder`, `CorruptStorage` or `StorageFailed`.
        """

        def snapshots(engine: Callable[[], Engine]) -> SnapshotStore:
            return SnapshotStore(
                self.folder / "snapshots", engine=engine, generations=self.files, post=self.post
            )

        state = StateAdapter(
            generations=self, generation=generation, snapshots=snapshots, scheduler=scheduler
        )
        self.remove_others(generation)
        self._is_open = True
        return state
