"""Plans the writes to an agent's redo records for a turn with both strong and local updates.

Invariant: an entry leaves the records only when enough owners of the state have its updates.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.errors import LimitExceeded, Overloaded
from quorate.core.machine.limits import VALUE_BYTES_MAX
from quorate.hosts.agents.state.apply import LocalPart, as_redo
from quorate.hosts.agents.state.markers import (
    REDO_BYTES_MAX,
    REDO_CLOSED_BYTES_MAX,
    REDO_ENTRIES_MAX,
    StoredRedo,
    encode_redo,
)
from quorate.hosts.agents.state.progress import ClosedRedo, Progress

DISK_POLL_S: Final = 0.05
"""The records may also wait for this host's own disk, which sends no acknowledgement."""


class RedoPlan(NamedTuple):
    """The writes for one commit, and the state of the records once it has succeeded."""

    writes: Sequence[tuple[str, bytes | None]]
    entries: tuple[StoredRedo, ...]
    closed: ClosedRedo


async def plan_redo(
    progress: Progress, local: LocalPart, stamps: Mapping[str, int], until: float
) -> RedoPlan:
    """Add a turn to the redo records, waiting for the other owners if the records are full.

    Args:
        progress: The progress of the activation.
        local: The local updates of the turn.
        stamps: The stamps that the turn proposes for its strong writes, by key.
        until: The deadline, on the monotonic clock.

    Returns:
        The writes that belong into the turn's strong commit.

    Raises:
        LimitExceeded: The updates do not fit in one record.
        Overloaded: The records were still full at the deadline.
    """
    plane = progress.plane
    keys = progress.keys
    floor = progress.keyspace.floor
    floors = [max(stamps.get(key, 0), floor(key) + (key in stamps)) for key, _ in local.puts]
    entry = as_redo(local, plane.host_id, keys.prefix, floors).stored()
    while (plan := _plan(progress, entry)) is None:
        if not plane.left(until):
            raise Overloaded(
                f"agent {keys.agent!r}: the other replicas have not acknowledged its "
                "earlier turns; the turn was rolled back",
                retry_after=FULL_RETRY_AFTER_S,
            )
        plane.replica.log.plan()  # the earlier turns' sync may be deferred
        await plane.wait_for_ack(min(until, plane.clock.monotonic() + DISK_POLL_S))
        plane.check()
    return plan


def _plan(progress: Progress, entry: StoredRedo) -> RedoPlan | None:
    key_of = progress.keys.redo_record
    sizes, seq = progress.closed_redo
    last = len(sizes)
    entries = (*progress.kept_redo(), entry)
    data = encode_redo(entries)
    if len(data) > VALUE_BYTES_MAX and len(encode_redo([entry])) > VALUE_BYTES_MAX:
        raise LimitExceeded(
            f"agent {progress.keys.agent!r}: a turn with strong writes can write at most "
            f"{VALUE_BYTES_MAX} bytes of CRDT updates and weaker writes"
        )
    if len(entries) == 1 or (len(entries) <= REDO_ENTRIES_MAX and len(data) <= REDO_BYTES_MAX):
        if not sizes:
            return RedoPlan([(key_of(0), data)], entries, progress.closed_redo)
        seq = progress.last_own_seq if seq is None else seq
        if progress.is_only_here(seq):
            return RedoPlan([(key_of(last), data)], entries, ClosedRedo(sizes, seq))
        # Each commit removes one record, which keeps it small and the numbers consecutive.
        writes = [(key_of(last - 1), data), (key_of(last), None)]
        return RedoPlan(writes, entries, ClosedRedo(sizes[:-1], seq))
    sizes = (*sizes, len(encode_redo(progress.open_redo)))
    if not _may_close(progress) or sum(sizes) > REDO_CLOSED_BYTES_MAX:
        return None
    closed = ClosedRedo(sizes, progress.last_own_seq)
    return RedoPlan([(key_of(last + 1), encode_redo([entry]))], (entry,), closed)


def _may_close(progress: Progress) -> bool:
    """Return whether waiting is futile, because no other owner is reachable."""
    plane = progress.plane
    owners = progress.keyspace.homes(progress.keys.turns)
    return not any(host != plane.host_id and plane.context.is_up(host) for host in owners)
