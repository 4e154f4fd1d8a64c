"""Backup, restore and recover on simulated disks.

The product's own code makes the backup, writes the new data folders and edits the survivor's log.
This module replaces only files, the clock and random IDs.
"""

import io
import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, BinaryIO, cast

from quorate.chaos.virtual.disk import MachineDisk
from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.storage.disk_model import DiskImage, DiskModel
from quorate.chaos.virtual.storage.memory_engine import MemoryEngine
from quorate.core.raft.journal import TABLES as LOG_TABLES
from quorate.core.storage.engine import Engine
from quorate.core.system.clock import Scheduler
from quorate.hosts.node.backup.create import BackupJob
from quorate.hosts.node.backup.environment import Disks
from quorate.hosts.node.backup.info import Recovery
from quorate.hosts.node.backup.reader import BackupFile
from quorate.hosts.node.backup.recover import go_alone, plan_for, read_survivor
from quorate.hosts.node.backup.restore import RestoredHost, RestoreJob
from quorate.hosts.node.datadir.folder import LOG, STORES
from quorate.hosts.node.host import Host

# --- backup ---------------------------------------------------------------------------------------


class VirtualBackup(BackupFile):
    """A backup file in memory."""

    def __init__(self, data: bytes) -> None:
        super().__init__("simulated.backup")
        self.data = data

    def _open(self) -> BinaryIO:
        return io.BytesIO(self.data)


async def back_up(host: Host, timeout_s: float) -> bytes:
    """Return a backup of the cluster, made by `host`. Raises what `Host.backup` raises."""
    async with BackupJob(host.runtime, timeout_s) as making:
        return b"".join([frame async for frame in making.frames()])


# --- restore and recover --------------------------------------------------------------------------


def restore(backup: bytes, machines: Sequence[Machine], rng: random.Random, wall_s: float) -> None:
    """Run `quorate restore` for stopped machines with empty disks, at their usual addresses."""
    hosts = [RestoredHost(one.id, Path(one.id), f"{one.id}:1") for one in machines]
    RestoreJob(VirtualBackup(backup), hosts, VirtualDisks(machines, rng, wall_s)).run()


def recover(machine: Machine, rng: random.Random, wall_s: float) -> Recovery:
    """Run `quorate recover` on the disk of a stopped machine. Raises what that command raises."""
    disks, folder = VirtualDisks([machine], rng, wall_s), Path(machine.id)
    with closing(disks.open(folder / LOG, LOG_TABLES, 0, {})) as log:
        survivor = read_survivor(folder, machine.id, log, machine.disk.folder_id, disks)
        plan = plan_for(survivor)
        go_alone(survivor, plan, disks)
    return plan


class VirtualDisks(Disks):
    """The disks of stopped machines. The data folder of a host is the path `<host ID>`."""

    def __init__(self, machines: Sequence[Machine], rng: random.Random, wall_s: float) -> None:
        self._wall_s = wall_s
        self._machines = {machine.id: machine for machine in machines}
        self._rng = rng

    def fresh_id(self) -> str:
        return self._rng.randbytes(8).hex()

    def fresh_session(self) -> int:
        return self._rng.getrandbits(62) | 1

    def wall(self) -> float:
        return self._wall_s

    def open(
        self, folder: Path, tables: Iterable[str], version: int, identity: Mapping[str, str]
    ) -> Engine:
        if "folder" in identity:
            self._disk_of(folder).folder_id = identity["folder"]
        engine = _OfflineEngine(
            tables, cast(Scheduler, _NoLoop()), DiskModel(self._rng), image=self._load(folder)
        )
        engine.on_close = lambda image: self._save(folder, image)
        return engine

    def copy(self, source: Path, target: Path) -> None:
        image = self._load(source)
        assert image is not None, f"there is no database in {source}"
        self._save(target, DiskImage({name: dict(rows) for name, rows in image.tables.items()}))

    def add_generation(self, source: Path, data: Path) -> str:
        kept = self._disk_of(data).kept
        kept.generation_count += 1
        generation = f"state-{kept.generation_count:06d}"
        self.copy(source, data / "state" / generation)
        return generation

    def begin(self, data: Path) -> None:
        assert self._disk_of(data).log is None, f"the disk of {data} is not empty"

    def finish(self, data: Path) -> None:
        """A simulated restore takes no time, so no folder is ever half written."""

    def _disk_of(self, folder: Path) -> MachineDisk:
        return self._machines[folder.parts[0]].disk

    def _load(self, folder: Path) -> DiskImage | None:
        disk, part = self._disk_of(folder), folder.parts[1]
        if part == LOG:
            return disk.log
        return disk.stores_state if part == STORES else disk.kept.generations.get(folder.name)

    def _save(self, folder: Path, image: DiskImage) -> None:
        disk, part = self._disk_of(folder), folder.parts[1]
        if part == LOG:
            disk.log = image
        elif part == STORES:
            disk.stores_state, disk.has_stores = image, True
        else:
            disk.kept.generations[folder.name] = image


class _OfflineEngine(MemoryEngine):
    """An engine for a tool: every commit is waited for, and `close` saves the result."""

    on_close: Callable[[DiskImage], None]

    def close(self) -> None:
        super().close()
        self.on_close(self.image())


class _NoLoop:
    """Drops the timers that would end a commit, because `commit_blocking` ends it first."""

    def call_soon(self, callback: Callable[[], object]) -> None:
        callback()

    def call_later(self, *_: Any) -> None:
        return
