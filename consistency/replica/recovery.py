"""Restores a replica at startup by replaying its log over the states on disk.

Recovery runs before any message is handled. Logged updates were already accepted, so the collected
cut does not filter them.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

from quorate.consistency.replica import batches
from quorate.consistency.replica.flusher import MARK, FlushCheckpoint
from quorate.consistency.replica.key_states import META
from quorate.consistency.replica.parts import ReplicaParts
from quorate.consistency.replica.redo_log import PLACE_BITS


class RecoveredState(NamedTuple):
    """The last flush's mark, and the last sequence numbers assigned (`head`) and `logged`."""

    mark: FlushCheckpoint
    head: int
    logged: int


@dataclass(eq=False, repr=False)
class Recovery:
    """Replays the log. `join(store, key, state)` merges a logged state from an exchange."""

    replica: ReplicaParts
    join: Callable[[str, str, Any], None]

    def __post_init__(self) -> None:
        self._own = set(self.replica.identity.own)
        self._actor = self.replica.identity.actor

    def run(self, host_id: str) -> RecoveredState:
        """Load the mark and replay the log. Raises `CorruptStorage`."""
        progress, merger, log = self.replica.progress, self.replica.merger, self.replica.log
        mark = FlushCheckpoint.decode(self.replica.key_states.disk.get(META, MARK))
        progress.seen.update(mark.applied)
        progress.actors.update(mark.actors)
        merger.collected = mark.collected
        merger.whole = lambda partition, replicas: False  # disables the cut during the replay
        last = mark.group << PLACE_BITS
        for position, body in log.records():
            last = max(last, position)
            self._replay(position, body, mark.group)
        merger.whole = lambda partition, replicas: True
        log.begin_after(last)
        progress.waiting.clear()
        progress.applied.update(progress.seen)
        for actor in self._own:
            progress.actors[actor] = host_id
        logged = progress.seen.get(self._actor, 0)
        head = max(mark.head, logged) if self._actor in mark.actors else logged
        return RecoveredState(mark, head, logged)

    def _replay(self, position: int, body: bytes, flushed_group: int) -> None:
        group = position >> PLACE_BITS
        record = batches.decode_record(body)
        if isinstance(record, batches.Batch) and record.actor in self._own:
            self.replica.log.found_own(position, record.actor, record.prev, record.upto, len(body))
        else:
            self.replica.log.found_foreign(position)
        if group <= flushed_group:
            return
        progress = self.replica.progress
        if isinstance(record, batches.Batch):
            for update in record.updates:
                self.replica.merger.apply(record.actor, update, 0)
                progress.saw_ahead(update[batches.DEPS] or {})
            if record.prev <= progress.seen.get(record.actor, 0):
                progress.saw(record.actor, record.upto, group)
            else:
                progress.saw_ahead({record.actor: record.upto})
        elif isinstance(record, batches.States):
            for name, key, wire in record.entries:
                self.join(name, key, wire)
        else:
            for actor, seq in record.vector.items():
                progress.saw(actor, seq, group)
