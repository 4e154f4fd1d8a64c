"""In-memory snapshots for the simulator.

A crash discards the `MemorySnapshotStore`. The `SnapshotDisk` survives it, with the complete
snapshots and the partial one.
"""

import hashlib
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, cast

from quorate.chaos.virtual.storage.disk_model import DiskImage, DiskModel
from quorate.core.errors import CorruptStorage, Overloaded, StorageFull, UsageError
from quorate.core.storage.engine import Engine
from quorate.core.storage.snapshots import (
    Done,
    ExportDone,
    InstallDone,
    Manifest,
    check_manifest,
    manifest_of,
    surplus,
)
from quorate.core.system.clock import Scheduler
from quorate.core.values import codec

_COPY = Path("snapshot")


@dataclass(slots=True)
class SnapshotDisk:
    """What survives a crash: complete and partial snapshots, and their state generations."""

    complete: dict[str, tuple[Manifest, bytes]] = field(default_factory=dict)
    partial: tuple[Manifest, bytearray] | None = None
    generations: dict[str, DiskImage] = field(default_factory=dict)
    generation_count: int = 1


@dataclass(eq=False, repr=False)
class MemorySnapshotStore:
    """The simulator's `snapshots.Snapshots`. The engine must be a `MemoryEngine` on `disk`."""

    kept: SnapshotDisk
    _: KW_ONLY
    engine: Callable[[], Engine]
    disk: DiskModel
    scheduler: Scheduler

    def __post_init__(self) -> None:
        self._exporting = False
        self._crashed = False

    def export(self, index: int, term: int, config: dict[str, Any], done: ExportDone) -> None:
        if self._exporting:
            done(None, Overloaded("a snapshot is already in progress"))
            return
        self._exporting = True
        about = partial(manifest_of, index=index, term=term, config=config)
        self.engine().copy_to(_COPY, partial(self._on_copied, about, done))

    def _on_copied(
        self, about: Callable[..., Manifest], done: ExportDone, error: Exception | None
    ) -> None:
        self._exporting = False
        if error is not None:
            done(None, error)
            return
        data = image_to_bytes(self.disk.copies.pop(_COPY))
        manifest = about(size_bytes=len(data), sha256=hashlib.sha256(data).hexdigest())
        self._admit(manifest, data)
        done(manifest, None)

    def latest(self) -> Manifest | None:
        return max(
            (manifest for manifest, _ in self.kept.complete.values()),
            key=lambda found: (found["index"], found["term"]),
            default=None,
        )

    def read(self, snapshot_id: str, offset: int, length: int) -> bytes | None:
        found = self.kept.complete.get(snapshot_id)
        if found is None or offset < 0 or length < 0:
            return None
        return found[1][offset : offset + length]

    def begin_receive(self, manifest: Manifest) -> int:
        wanted = check_manifest(manifest)
        if wanted["id"] in self.kept.complete:
            return wanted["size_bytes"]
        if self.kept.partial is not None and self.kept.partial[0] == wanted:
            return len(self.kept.partial[1])
        if self.disk.full:
            raise StorageFull("the simulated disk is full; writes resume automatically")
        self.kept.partial = (wanted, bytearray())
        return 0

    def write(self, snapshot_id: str, offset: int, data: bytes) -> int:
        if snapshot_id in self.kept.complete:
            return len(self.kept.complete[snapshot_id][1])
        if self.kept.partial is None or self.kept.partial[0]["id"] != snapshot_id:
            raise UsageError(f"the snapshot {snapshot_id} is not being received here")
        manifest, held = self.kept.partial
        if offset == len(held):
            if offset + len(data) > manifest["size_bytes"]:
                raise UsageError(f"bytes past the end of the snapshot {snapshot_id}")
            if self.disk.full:
                raise StorageFull("the simulated disk is full; writes resume automatically")
            held += data
        return len(held)

    def finish(self, snapshot_id: str, done: Done) -> None:
        if snapshot_id in self.kept.complete:
            done(None)
        elif self.kept.partial is None or self.kept.partial[0]["id"] != snapshot_id:
            done(UsageError(f"the snapshot {snapshot_id} is not being received here"))
        else:
            self._later(partial(self._verify, snapshot_id, done))

    def _verify(self, snapshot_id: str, done: Done) -> None:
        if self.kept.partial is None or self.kept.partial[0]["id"] != snapshot_id:
            done(UsageError(f"the snapshot {snapshot_id} is not being received here"))
            return
        manifest, held = self.kept.partial
        self.kept.partial = None
        digest = hashlib.sha256(held).hexdigest()
        if len(held) != manifest["size_bytes"] or digest != manifest["sha256"]:
            done(CorruptStorage(f"the snapshot {snapshot_id} arrived damaged: it is discarded"))
            return
        self._admit(manifest, bytes(held))
        done(None)

    def install(self, snapshot_id: str, done: InstallDone) -> None:
        if snapshot_id not in self.kept.complete:
            done(None, UsageError(f"there is no complete snapshot {snapshot_id} here"))
            return
        self._later(partial(self._install, snapshot_id, done))

    def _install(self, snapshot_id: str, done: InstallDone) -> None:
        found = self.kept.complete.get(snapshot_id)
        if found is None:
            done(None, UsageError(f"there is no complete snapshot {snapshot_id} here"))
            return
        self.kept.generation_count += 1
        name = f"state-{self.kept.generation_count:06d}"
        self.kept.generations[name] = image_from_bytes(found[1])
        done(name, None)

    def drop_partial(self, snapshot_id: str) -> None:
        if self.kept.partial is not None and self.kept.partial[0]["id"] == snapshot_id:
            self.kept.partial = None

    def discard(self) -> None:
        self.kept.partial = None
        self.kept.complete.clear()

    def crash(self) -> None:
        """Cancel all pending callbacks."""
        self._crashed = True

    def _admit(self, manifest: Manifest, data: bytes) -> None:
        complete = self.kept.complete
        complete[manifest["id"]] = (manifest, data)
        for name in surplus([found for found, _ in complete.values()]):
            del complete[name]

    def _later(self, callback: Callable[[], object]) -> None:
        def unless_crashed() -> None:
            if not self._crashed:
                callback()

        self.disk.complete_after(self.scheduler, self.disk.latency_s(), unless_crashed)

    def statistics(self) -> dict[str, object]:
        latest = self.latest()
        held = self.kept.partial
        return {
            "kept": len(self.kept.complete),
            "latest_index": None if latest is None else latest["index"],
            "exporting": self._exporting,
            "receiving": None if held is None else held[0]["id"],
            "received_bytes": 0 if held is None else len(held[1]),
        }


def image_to_bytes(image: DiskImage) -> bytes:
    """The tables as CBOR, in key order, so that equal states make equal snapshots."""
    return codec.dumps(
        [[name, sorted(records.items())] for name, records in sorted(image.tables.items())]
    )


def image_from_bytes(data: bytes) -> DiskImage:
    tables = cast("list[tuple[str, list[tuple[bytes, bytes]]]]", codec.loads(data))
    return DiskImage({name: dict(records) for name, records in tables})
