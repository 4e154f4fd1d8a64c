"""The write-ahead log of a replica, which holds local and received batches of updates.

Records are synced in commit groups, in order and one group at a time. `on_synced(group)` is called
only once the group is on disk. If the disk is full, the group is retried. A received record is
trimmed once the flushed states contain it. A local record also stays until every owner has it
(hinted handoff), or until the retention limit is reached.

A record's key is its position, `group << 20 | index in the group`. `batches.py` defines its value.
"""

import math
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import KW_ONLY, dataclass
from typing import NamedTuple

from quorate.consistency.replica.definitions import ReplicaConfig
from quorate.core.errors import StorageFailed, StorageFull
from quorate.core.storage.engine import LogEngine, Writer
from quorate.core.system.clock import NO_TIMER, Scheduler, Timer

LOG = "log"
META = "meta"
LOG_TABLES = (LOG, META)
PLACE_BITS = 20
DEFER_S = 0.05
FRESH_BYTES_MAX = 16 << 20
"""The limit on local records that are also cached in memory."""
STALL_S = 0.25
"""A commit that takes longer counts as a stall of the disk."""
STALL_MEMORY_S = 30.0
"""How long a stall is remembered, because a disk that has stalled tends to stall again."""


class OwnRecord(NamedTuple):
    """A local batch that some owner may still lack."""

    position: int
    actor: int
    prev: int
    """The actor's last sequence number before this batch."""
    upto: int
    size_bytes: int


@dataclass(eq=False, repr=False)
class RedoLog:
    """The log's records and group commits. Use it only from the owning thread."""

    engine: LogEngine
    scheduler: Scheduler
    config: ReplicaConfig
    _: KW_ONLY
    now: Callable[[], float]
    before_commit: Callable[[], None]
    on_synced: Callable[[int], None]
    on_full: Callable[[bool], None]
    on_fatal: Callable[[Exception], None]

    def __post_init__(self) -> None:
        self.group = 1
        """The commit group that receives new records."""
        self.synced = 0
        """The last commit group that is on disk."""
        self.full = False
        self.may_defer = False
        """Set while updates are made that are durable elsewhere, so that they can share a sync."""
        self.deferral: Timer | None = None
        """The timer for which such updates wait."""
        self._is_due = False
        """Whether the current group has anything else."""
        self.own: deque[OwnRecord] = deque()
        self.own_bytes = 0
        self._foreign: deque[int] = deque()
        self.room_bytes = math.inf
        """What the disk can spare for the records that an absent host lacks."""
        self._forming: list[tuple[int, bytes]] = []
        self._meta: dict[bytes, bytes] = {}
        self._committing: list[tuple[int, bytes]] = []
        self._committing_meta: dict[bytes, bytes] = {}
        self._fresh: dict[int, bytes] = {}
        """Own records that will soon be pushed; older ones are read from the disk."""
        self._fresh_bytes = 0
        self._dropped: list[int] = []
        self._dropping: list[int] = []
        self._busy = False
        self._planned = False
        self._began_at = self._stalled_at = float("-inf")
        self._last_bytes = 0
        """The size of the last group, which determines how long the next one waits."""
        self._stopped = False
        self._retry = NO_TIMER
        self._counts = {"groups": 0, "records": 0, "bytes": 0, "full": 0, "trimmed": 0}

    # --- reading ----------------------------------------------------------------------------------

    def records(self) -> Iterator[tuple[int, bytes]]:
        """Yield every record on disk, in order. Used at startup."""
        start = b""
        while rows := self.engine.scan(LOG, start, limit=256):
            for key, value in rows:
                yield int.from_bytes(key), value
            start = rows[-1][0] + b"\0"

    def begin_after(self, position: int) -> None:
        """Continue after `position`, and treat everything up to it as synced."""
        self.group = (position >> PLACE_BITS) + 1
        self.synced = self.group - 1

    def found_own(self, position: int, actor: int, prev: int, upto: int, size_bytes: int) -> None:
        """Register a local record, which is retained until every owner has it."""
        self.own.append(OwnRecord(position, actor, prev, upto, size_bytes))
        self.own_bytes += size_bytes

    def found_foreign(self, position: int) -> None:
        """Register a received record that was found at startup."""
        self._foreign.append(position)

    def body(self, position: int) -> bytes | None:
        """Read a record. Recent local records come from memory."""
        found = self._fresh.get(position)
        return found or self.engine.get(LOG, position.to_bytes(8))

    def meta(self, key: bytes) -> bytes | None:
        return self.engine.get(META, key)

    # --- writing ----------------------------------------------------------------------------------

    def append(self, body: bytes) -> None:
        """Add a received record to the current group."""
        self._foreign.append(self._append(body))

    def append_own(self, body: bytes, actor: int, prev: int, upto: int) -> None:
        """Add a local batch to the current group."""
        position = self._append(body)
        self._fresh[position] = body
        self._fresh_bytes += len(body)
        while self._fresh_bytes > FRESH_BYTES_MAX and len(self._fresh) > 1:
            self._forget_fresh(next(iter(self._fresh)))
        self.found_own(position, actor, prev, upto, len(body))

    def _forget_fresh(self, position: int) -> None:
        if (body := self._fresh.pop(position, None)) is not None:
            self._fresh_bytes -= len(body)

    def _append(self, body: bytes) -> int:
        position = self.group << PLACE_BITS | len(self._forming)
        self._forming.append((position, body))
        self._counts["records"] += 1
        self._counts["bytes"] += len(body)
        self.plan()
        return position

    def put_meta(self, key: bytes, value: bytes) -> None:
        """Write a metadata value with the current group."""
        self._meta[key] = value
        self.plan()

    def plan(self) -> None:
        """Schedule a commit, unless one is already scheduled or running."""
        if self.may_defer:
            if self.deferral is None:
                self.deferral = self.scheduler.call_later(DEFER_S, self.plan)
            return
        self._is_due = True
        if self._planned or self._busy or self._stopped:
            return
        self._planned = True
        if self._last_bytes >= self.config.gather_bytes_min:
            share = min(1.0, self._last_bytes / self.config.gather_bytes_max)
            wait_s = self._began_at + share * self.config.gather_s - self.now()
            if wait_s > 0:
                self.scheduler.call_later(wait_s, self._turn)
                return
        self.scheduler.call_soon(self._turn)

    def _turn(self) -> None:
        self._planned = False
        if self._busy or self._stopped:
            return
        self.before_commit()
        if self.deferral:
            self.deferral.cancel()
        self.deferral = None
        self._is_due = False
        if not self._forming and not self._meta and not self._dropped:
            return
        self._busy = True
        self._began_at = self.now()
        self._close_group()
        self._dropping, self._dropped = self._dropped, []
        self._last_bytes = sum(len(body) for _, body in self._committing)
        self._put()

    def _close_group(self) -> None:
        self._committing, self._forming = self._forming, []
        self._committing_meta, self._meta = self._meta, {}
        self.group += 1

    def _finish_group(self) -> None:
        """Report that the closed group is on disk."""
        self._committing = []
        self._committing_meta = {}
        self.synced = self.group - 1
        self.on_synced(self.synced)

    def _put(self) -> None:
        """Write and commit the group. This is retried if the disk is full."""
        self._retry = NO_TIMER
        if self._stopped:
            return
        if (writer := self.engine.writer()) is None:
            self.engine.when_writable(self._put)
            return
        self._fill(writer)
        self.engine.commit(self._on_committed)

    def _on_committed(self, error: Exception | None) -> None:
        if self._stopped:
            return
        if isinstance(error, StorageFull):
            self._counts["full"] += 1
            self._note_full(full=True)
            self._retry = self.scheduler.call_later(self.config.retry_s, self._put)
            return
        if error is not None:
            self.on_fatal(error)
            return
        self._note_full(full=False)
        self._counts["groups"] += 1
        self._counts["trimmed"] += len(self._dropping)
        if self._is_commit_late():
            self._stalled_at = self.now()
        self._busy = False
        self._finish_group()
        if self._is_due or self.deferral is None:
            self.plan()

    def _is_commit_late(self) -> bool:
        return self._busy and self.now() - self._began_at > STALL_S

    def has_stalled(self) -> bool:
        """Return whether the disk stalls now, or has stalled within `STALL_MEMORY_S`."""
        return self._is_commit_late() or self.now() - self._stalled_at < STALL_MEMORY_S

    def _note_full(self, *, full: bool) -> None:
        if self.full != full:
            self.full = full
            self.on_full(full)

    def blocking(self) -> None:
        """Commit all records synchronously at shutdown. Raises `StorageFull` or `StorageFailed`."""
        self.before_commit()
        self.engine.commit_blocking()
        while self._forming or self._meta or self._committing:
            if not self._committing:
                self._close_group()
            if (writer := self.engine.writer()) is None:
                raise StorageFailed("the replica's log cannot be written any more")
            self._fill(writer)
            self.engine.commit_blocking()
            self._finish_group()

    def _fill(self, writer: Writer) -> None:
        for position, body in self._committing:
            writer.put(LOG, position.to_bytes(8), body)
        for key, value in self._committing_meta.items():
            writer.put(META, key, value)
        for position in self._dropping:
            writer.delete(LOG, position.to_bytes(8))

    @property
    def idle(self) -> bool:
        """Whether every appended record is on disk."""
        return not self._forming and not self._busy

    @property
    def last_group(self) -> int:
        """The group of the last record that is not synced yet."""
        return self.group if self._forming else self.group - 1

    # --- trimming ---------------------------------------------------------------------------------

    def trim(self, flushed_group: int, acked_position: int) -> OwnRecord | None:
        """Delete flushed records, except local ones after `acked_position`.

        Returns the last unacknowledged record that the retention limit forced out, or None.
        """
        drop = self._dropped
        bound = (flushed_group + 1) << PLACE_BITS
        while self._foreign and self._foreign[0] < bound:
            drop.append(self._foreign.popleft())
        forced: OwnRecord | None = None
        config = self.config
        while self.own and self.own[0].position < bound:
            over = (
                self.own_bytes > min(config.retained_bytes_max, self.room_bytes)
                or len(self.own) > config.retained_records_max
            )
            if self.own[0].position > acked_position:
                if not over:
                    break
                forced = self.own[0]
            gone = self.own.popleft()
            self.own_bytes -= gone.size_bytes
            self._forget_fresh(gone.position)
            drop.append(gone.position)
        if drop:
            self.plan()
        return forced

    def stop(self) -> None:
        """Stop writing."""
        self._stopped = True
        self._retry.cancel()

    def statistics(self) -> dict[str, object]:
        return {
            **self._counts,
            "full_now": self.full,
            "retained_records": len(self.own),
            "retained_bytes": self.own_bytes,
            "in_memory_bytes": self._fresh_bytes,
            "unsynced_records": len(self._forming) + len(self._committing),
        }
