"""Restores a replica at startup by replaying its log over the states on disk.

Recovery runs before any message is handled. Logged updates were already accepted, so the collected
cut does not filter them.
"""

from collections.abc import Callable
from typing import Any

from quorate.consistency.replica import batches
from quorate.consistency.replica.flusher import MARK, FlushCheckpoint
from quorate.consistency.replica.key_states import META
from quorate.consistency.replica.parts import ReplicaParts
from quorate.consistency.replica.redo_log import PLACE_BITS


def recover(
    replica: ReplicaParts, host_id: str, join: Callable[[str, str, Any], None]
) -> tuple[FlushCheckpoint, int, int]:
    """Load the last flush's mark and replay the log. Raises `CorruptStorage`.

    `join(store, key, state)` merges a logged state from an exchange.

    Returns:
        The mark, the last sequence number that was assigned, and the last that was logged.
    """
    progress = replica.progress
    merger = replica.merger
    log = replica.log
    own = set(replica.identity.own)
    mark = FlushCheckpoint.decode(replica.key_states.disk.get(META, MARK))
    progress.seen.update(mark.applied)
    progress.actors.update(mark.actors)
    merger.collected = mark.collected
    merger.whole = lambda partition, replicas: False  # disables the cut during the replay
    last = mark.group << PLACE_BITS
    for position, body in log.records():
        last = max(last, position)
        record = batches.decode_record(body)
        if isinstance(record, batches.Batch) and record.actor in own:
            log.found_own(position, record.actor, record.prev, record.upto, len(body))
        else:
            log.found_foreign(position)
        if (group := position >> PLACE_BITS) <= mark.group:
            continue
        match record:
            case batches.Batch():
                _replay(replica, record, group)
            case batches.States(entries):
                for name, key, wire in entries:
                    join(name, key, wire)
            case batches.Advance(vector):
                for actor, seq in vector.items():
                    progress.saw(actor, seq, group)
    merger.whole = lambda partition, replicas: True
    log.begin_after(last)
    progress.waiting.clear()
    progress.applied.update(progress.seen)
    progress.actors.update(dict.fromkeys(own, host_id))
    logged = progress.seen.get(replica.identity.actor, 0)
    head = max(mark.head, logged) if replica.identity.actor in mark.actors else logged
    return mark, head, logged


def _replay(replica: ReplicaParts, batch: batches.Batch, group: int) -> None:
    progress = replica.progress
    for update in batch.updates:
        replica.merger.apply(batch.actor, update, 0)
        progress.saw_ahead(update[batches.DEPS] or {})
    if batch.prev <= progress.seen.get(batch.actor, 0):
        progress.saw(batch.actor, batch.upto, group)
    else:
        progress.saw_ahead({batch.actor: batch.upto})
