"""Simulated disks, and the product's data folder on top of in-memory storage.

As with LMDB, a crash keeps everything that was committed, and all or none of the commit in flight.
A snapshot or a state generation survives completely or not at all. Nothing else outlives a process.
"""

import asyncio
import random
from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import cast

from quorate.chaos.virtual.storage.disk_model import CrashPolicy, DiskImage, DiskModel
from quorate.chaos.virtual.storage.memory_engine import MemoryEngine
from quorate.chaos.virtual.storage.memory_snapshots import MemorySnapshotStore, SnapshotDisk
from quorate.consistency.replica.replica import LOG_TABLES, STATE_TABLES
from quorate.core.errors import CorruptStorage
from quorate.core.machine.store import TABLES as MACHINE_TABLES
from quorate.core.raft.journal import TABLES, Journal
from quorate.core.raft.state_adapter import StateAdapter
from quorate.core.storage.engine import Engine
from quorate.core.storage.faults import NO_FAULTS, StorageFaults
from quorate.core.storage.state_store import StateStore
from quorate.core.system.clock import Scheduler
from quorate.hosts.node.datadir.folder import DataFolder, StoreFolder
from quorate.hosts.settings.config import Settings

FIRST_GENERATION = "state-000001"


@dataclass(slots=True)
class MachineDisk:
    """The disk of one machine: the contents of its host's files as of the last crash or stop."""

    model: DiskModel
    folder_id: str
    mark: str = "first"
    """Distinguishes the files from a copy of them, like `file_mark`."""
    log: DiskImage | None = None
    kept: SnapshotDisk = field(default_factory=SnapshotDisk)
    """Snapshots, and the state by generation."""
    flips_a_bit: bool = False
    """Whether to corrupt the next received snapshot chunk before it is written."""
    has_stores: bool = False
    stores_log: DiskImage | None = None
    stores_state: DiskImage | None = None

    @classmethod
    def fresh(cls, rng: random.Random) -> MachineDisk:
        """Create an empty disk. One in five is slow."""
        slow = rng.random() < 0.2
        disk_rng = random.Random(rng.random())
        model = DiskModel(disk_rng, latency_min_s=0.0002, latency_max_s=0.03 if slow else 0.002)
        return cls(model, _fresh_id(rng))

    def copy(self) -> MachineDisk:
        """Return an independent copy of the files, on the same device."""
        kept = deepcopy(self.kept)
        kept.partial = None
        return replace(
            self,
            log=deepcopy(self.log),
            kept=kept,
            stores_log=deepcopy(self.stores_log),
            stores_state=deepcopy(self.stores_state),
        )

    def with_stores_of(self, other: MachineDisk) -> MachineDisk:
        """Return these files with the stores of `other` in place of their own."""
        log, state = other.stores_log, other.stores_state
        return replace(self, has_stores=other.has_stores, stores_log=log, stores_state=state)

    def wipe(self, rng: random.Random) -> None:
        """Erase the data folder and give it a new ID."""
        self.folder_id, self.mark = _fresh_id(rng), "first"
        self.log = self.stores_log = self.stores_state = None
        self.kept, self.has_stores = SnapshotDisk(), False
        self.model.full = self.model.failing = False


def _fresh_id(rng: random.Random) -> str:
    return f"{rng.getrandbits(64):016x}"


def crash_policy(rng: random.Random) -> CrashPolicy:
    """Choose what a crash does to the commit in flight, on a correctly working disk."""
    return rng.choice((CrashPolicy.LOST, CrashPolicy.LOST, CrashPolicy.KEPT, CrashPolicy.EITHER))


class _Generations:
    """The storage engines of the replicated state, by generation name."""

    def __init__(self, disk: MachineDisk, scheduler: Scheduler) -> None:
        self._disk, self._scheduler = disk, scheduler
        self.engine: MemoryEngine
        self.generation = FIRST_GENERATION

    def open(self, generation: str) -> MemoryEngine:
        states = self._disk.kept.generations
        if generation and generation not in states:
            raise CorruptStorage(f"the journal names the state {generation!r}, which is not here")
        self.generation = generation or FIRST_GENERATION
        image = states.get(self.generation)
        self.engine = MemoryEngine(MACHINE_TABLES, self._scheduler, self._disk.model, image=image)
        return self.engine

    def remove_others(self, keep: str) -> None:
        states = self._disk.kept.generations
        for name in [name for name in states if name != (keep or FIRST_GENERATION)]:
            del states[name]


class _Snapshots(MemorySnapshotStore):
    """A snapshot store that can corrupt received chunks."""

    def __init__(self, files: MachineDisk, engine: Callable[[], Engine], how: Scheduler) -> None:
        super().__init__(files.kept, engine=engine, disk=files.model, scheduler=how)
        self._files = files

    def write(self, snapshot_id: str, offset: int, data: bytes) -> int:
        if self._files.flips_a_bit and data:
            self._files.flips_a_bit = False
            data = bytes([data[0] ^ 1]) + data[1:]
        return super().write(snapshot_id, offset, data)


class VirtualFolder(DataFolder):
    """A host's data folder on the disk of its machine."""

    log: MemoryEngine  # type: ignore[assignment]

    def __init__(
        self,
        disk: MachineDisk,
        path: Path,
        loop: asyncio.AbstractEventLoop | Scheduler,
        faults: StorageFaults = NO_FAULTS,
        on_open_stores: Callable[[], None] = lambda: None,
    ) -> None:
        self.path, self.faults = path, faults
        self._on_open_stores = on_open_stores
        self._disk, self._scheduler = disk, cast(Scheduler, loop)
        self.log = MemoryEngine(TABLES, self._scheduler, disk.model, image=disk.log)
        self.journal = Journal(self.log, folder_id=disk.folder_id, mark=disk.mark)
        self._places = _Generations(disk, self._scheduler)
        self._stores: VirtualStores | None = None
        self.state = StateAdapter(
            generations=self._places,
            generation=self.journal.generation,
            snapshots=lambda engine: _Snapshots(disk, engine, self._scheduler),
            scheduler=self._scheduler,
        )
        self._places.remove_others(self.journal.generation)

    def space(self) -> tuple[int, int]:
        return self._disk.model.space

    @property
    def has_stores(self) -> bool:
        return self._disk.has_stores

    def open_stores(
        self, host_id: str, settings: Settings, loop: asyncio.AbstractEventLoop
    ) -> StoreFolder:
        self._on_open_stores()
        self._disk.has_stores = True
        self._stores = VirtualStores(self._disk, self._scheduler)
        return self._stores

    def images(self) -> list[DiskImage]:
        """Return the current contents of every database on the disk."""
        return [self.log.image(), self._places.engine.image(), *self.store_images()]

    def store_images(self) -> list[DiskImage]:
        """Return the durable log and state of the stores, if this process has opened them."""
        return [] if self._stores is None else self._stores.images()

    def close(self, *, flush: bool) -> None:
        super().close(flush=flush)
        self._disk.log = self.log.image()
        self._disk.kept.generations[self._places.generation] = self._places.engine.image()

    def crash(
        self,
        rng: random.Random,
        log_policy: CrashPolicy | None = None,
        state_policy: CrashPolicy | None = None,
    ) -> None:
        """Simulate a crash or power failure, which keeps only durable data.

        The policies decide whether the commits in flight survive. By default, they are random.
        """
        disk, places = self._disk, self._places
        disk.log = self.log.crash(log_policy or crash_policy(rng), rng)
        image = places.engine.crash(state_policy or crash_policy(rng), rng)
        disk.kept.generations[places.generation] = image
        if self._stores is not None:
            self._stores.crash(rng)


class VirtualStores(StoreFolder):
    """The log and state of the stores, on the same simulated disk."""

    log: MemoryEngine  # type: ignore[assignment]
    _engine: MemoryEngine  # type: ignore[assignment]

    def __init__(self, disk: MachineDisk, scheduler: Scheduler) -> None:
        self._disk = disk
        self.log = MemoryEngine(LOG_TABLES, scheduler, disk.model, image=disk.stores_log)
        self.mark = disk.mark
        self._engine = MemoryEngine(STATE_TABLES, scheduler, disk.model, image=disk.stores_state)
        self.state = StateStore(self._engine, scheduler, tables=STATE_TABLES, clean_records_max=0)

    def crash(self, rng: random.Random) -> None:
        self._disk.stores_log = self.log.crash(crash_policy(rng), rng)
        self._disk.stores_state = self._engine.crash(crash_policy(rng), rng)

    def images(self) -> list[DiskImage]:
        return [self.log.image(), self._engine.image()]

    def close(self) -> None:
        self._engine.close()
        self.log.close()
        self._disk.stores_log, self._disk.stores_state = self.log.image(), self._engine.image()
