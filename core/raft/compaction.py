"""Flushes the applied state in the background, and compacts the log behind it.

The log makes commands durable, so the state can be flushed lazily. An entry is dropped only once
the state that includes it is durable. Recent entries are kept, so that a briefly absent follower
needs no snapshot.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass

from quorate.core.errors import CorruptStorage
from quorate.core.raft.journal_records import BASE_INDEX, REPLACE
from quorate.core.raft.node import RaftNode
from quorate.core.raft.state_adapter import StateAdapter
from quorate.core.system.clock import Clock

FLUSH_INTERVAL_S = 1.0
COMPACT_SLICE_ENTRIES = 5_000


def align(node: RaftNode, state: StateAdapter) -> None:
    """Reconcile the log with the state at startup. Applied entries count as committed.

    A log that ends before the state has lost its last writes, and the folder is in doubt until they
    are fetched again. Raises `CorruptStorage` if the state has lost entries, or if the log has and
    there is no other voter.
    """
    applied, journal = state.applied_index, node.journal
    snapshot = state.latest()
    if snapshot and journal.group and snapshot.configuration.group != journal.group:
        state.discard_snapshots()  # left by the group that a recovery has replaced
    if applied < journal.base_index and journal.base_index > BASE_INDEX:
        raise CorruptStorage(
            f"the state ends at entry {applied} but the log begins after {journal.base_index}: "
            f"entries between are gone; {REPLACE}"
        )
    if applied > journal.last_index:
        why = (
            f"the state holds entry {applied} but the log ends at {journal.last_index}: the disk "
            "lost its last writes"
        )
        if node.configuration.voters == (node.host_id,):
            raise CorruptStorage(f"{why}, and no other host votes; {REPLACE}")
        journal.set_doubt(why)
    node.applied_index = max(applied, journal.base_index)
    node.commit_index = min(max(node.commit_index, node.applied_index), journal.last_index)
    journal.setRaftCommitIndex(node.commit_index)


@dataclass(eq=False, repr=False)
class LogCompactor:
    """Flushes and compacts for one member. Entries after `held_index()` are still needed."""

    node: RaftNode
    state: StateAdapter
    held_index: Callable[[], int | None]
    clock: Clock
    on_flushed: Callable[[Exception | None], None]

    def __post_init__(self) -> None:
        self.room_bytes = math.inf
        """What the disk can spare for trailing entries."""
        self._flushing = False
        self._flushed_at = 0.0
        self._keep: int | None = None

    def start(self, now: float) -> None:
        self._flushed_at = now

    def compact(self, keep_entries: int) -> None:
        """Request a flush now, followed by compaction of all but `keep_entries` entries."""
        self._keep = keep_entries
        self._flushed_at = -1e9

    def tend(self, now: float) -> None:
        """Start a flush or a compaction if one is due."""
        if self._flushing:
            return
        log_is_long = 2 * self.node.journal.bytes_since_base > self.node.settings.log_bytes_max
        due = log_is_long or now - self._flushed_at >= FLUSH_INTERVAL_S
        if (due and self.state.dirty) or self.state.store.wants_flush:
            self._flushing = True
            self.state.flush(self._flushed)
        elif (log_is_long or self._keep is not None) and not self.state.dirty:
            self._drop()

    def _flushed(self, error: Exception | None) -> None:
        self._flushing = False
        self._flushed_at = self.clock.monotonic()
        if error is None:
            self._drop()
        self.on_flushed(error)

    def _drop(self) -> None:
        """Drop one slice of the entries that the durable state covers, but not the latest."""
        journal, settings = self.node.journal, self.node.settings
        keep, slack = settings.trailing_entries, settings.compact_slack_entries
        bytes_max = min(settings.trailing_bytes_max, self.room_bytes)
        if journal.bytes_since_base > bytes_max:
            keep = int(len(journal) * bytes_max / journal.bytes_since_base)
            slack = 0
        if self._keep is not None:
            keep, slack, self._keep = self._keep, 0, None
        durable = min(self.state.durable_index, journal.durable_last, self.node.commit_index)
        held = self.held_index()
        if held is None or journal.bytes_since_base > settings.log_bytes_max:
            held = durable  # keep the group running, even if a follower needs a new snapshot
        target = min(durable - keep, held)
        if target - journal.base_index > slack:
            journal.compact_to(min(target, journal.base_index + COMPACT_SLICE_ENTRIES))
