"""The simulator's model of a disk: commit latency, crash behaviour and injected faults."""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from quorate.core.storage.sorted_table import SortedTable
from quorate.core.system.clock import Scheduler

Op = tuple[str, bytes, bytes | None, bool]
"""(table, key or start, value or stop, is a put)"""

Tables = dict[str, dict[bytes, bytes]]

HUNG_POLL_S = 0.05
"""A write that waits for a hung disk completes at most this long after the disk recovers."""


class CrashPolicy(Enum):
    """What a crash does to the commit that was in flight."""

    LOST = "lost"
    """The commit is lost."""
    KEPT = "kept"
    """The commit is on disk, although it was never acknowledged."""
    EITHER = "either"
    """Lost or kept at random, as with LMDB on a correct disk."""
    TORN = "torn"
    """A random subset of its operations is kept. This injected fault breaks LMDB's guarantee."""


@dataclass(frozen=True, slots=True)
class DiskImage:
    """What a crash left on the disk: table name -> key -> value."""

    tables: Tables


@dataclass(slots=True)
class DiskModel:
    """The behaviour of a simulated disk. The fields can be changed during a run.

    Each commit's latency is drawn uniformly. While `full` is set, commits fail with `StorageFull`.
    `failing` makes the next commit fail permanently with `StorageFailed`. With `fsync_lies`,
    commits are acknowledged immediately but become durable only after their latency. While
    `hung` is set, no commit completes, including one that is already in flight.
    """

    rng: random.Random
    latency_min_s: float = 0.0002
    latency_max_s: float = 0.001
    full: bool = False
    space: tuple[int, int] = (0, 0)
    """The free and total bytes that the host measures. By default the disk has no size."""
    failing: bool = False
    fsync_lies: bool = False
    stalled_s: float = 0.0
    hung: bool = False
    copies: dict[Path, DiskImage] = field(default_factory=dict)
    """What `copy_to` wrote."""

    def latency_s(self) -> float:
        """Draw the next commit's latency in seconds. A pending stall is added once."""
        stalled, self.stalled_s = self.stalled_s, 0.0
        return stalled + self.rng.uniform(self.latency_min_s, self.latency_max_s)

    def complete_after(
        self, scheduler: Scheduler, latency_s: float, complete: Callable[[], object]
    ) -> None:
        """Call `complete` after `latency_s`, or later if the disk hangs at that time."""

        def poll() -> None:
            if self.hung:
                scheduler.call_later(HUNG_POLL_S, poll)
            else:
                complete()

        scheduler.call_later(latency_s, poll)


def apply_op(tables: dict[str, SortedTable[bytes]], op: Op) -> None:
    table, key, value, is_put = op
    if is_put:
        tables[table].put(key, value or b"")
    elif value == key + b"\0":
        tables[table].remove(key)
    else:
        tables[table].remove_range(key, value)


def apply_op_to_dicts(tables: Tables, op: Op) -> None:
    """Like `apply_op`, on a disk image."""
    table, key, value, is_put = op
    records = tables[table]
    if is_put:
        records[key] = value or b""
    else:
        for known in [k for k in records if k >= key and (value is None or k < value)]:
            del records[known]
