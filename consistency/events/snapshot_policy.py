"""Decides which snapshots of a fold are valid and which to keep.

A snapshot is only a cache. It is keyed by the name and version that the program gives its fold,
because code does not reveal all that its result depends on. A snapshot is valid only if all other
events sort after those that it includes. A late event after a network partition therefore makes it
unusable, but never makes a result wrong.
"""

from collections.abc import Callable, Mapping, Sequence
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from quorate.consistency.events.event import Event, Version
from quorate.consistency.replica.states import flat, from_flat
from quorate.consistency.versions.vectors import covers
from quorate.core.errors import UsageError
from quorate.core.values import codec

FORMAT: Final = 1
SLOTS: Final = 4
STATE_BYTES_MAX: Final = 512 * 1024

FoldFunction = Callable[[Any, Event], Any]
"""A synchronous function from (state, event) to the next state. It may mutate the state."""
Order = tuple[int, str, int]


class Snapshot(NamedTuple):
    """The state of a fold after all events of `version`."""

    version: Version
    last: Order
    """The sort key of the last included event."""
    state: bytes

    @property
    def events(self) -> int:
        """The number of included events."""
        return sum(self.version.values())


def fold_id(name: str, version: int, view: str, initial: bytes) -> str:
    """Return the 32 hex digits that key a fold's snapshots. `view` names the strands it reads."""
    return blake2b(codec.dumps([name, str(version), view, initial]), digest_size=16).hexdigest()


def to_row(snapshot: Snapshot) -> list[Any]:
    return [FORMAT, flat(snapshot.version), list(snapshot.last), snapshot.state]


def from_row(row: Any) -> Snapshot | None:
    """Parse a snapshot from a stored row, or return None."""
    try:
        form, numbers, (stamp, strand, number), state = row
        version = from_flat(numbers)
        good = form == FORMAT and isinstance(state, bytes) and isinstance(stamp, int)
        if not good or version.get(strand) != number:
            return None
        return Snapshot(version, (stamp, strand, number), state)
    except TypeError, ValueError, AttributeError:
        return None


def encoded_state(state: Any) -> bytes | None:
    """Encode the state. Return None if it is too large or does not survive a round trip."""
    try:
        data = codec.encode_value(state)
    except UsageError:
        return None
    same = len(data) <= STATE_BYTES_MAX and codec.decode_value(data) == state
    return data if same else None


class Target(NamedTuple):
    """The upper bounds of a read or rebuild: a stamp and a version. None means no bound."""

    stamp: int | None = None
    version: Version | None = None

    def takes(self, event: Event) -> bool:
        if self.stamp is not None and event.stamp > self.stamp:
            return False
        return self.version is None or event.number <= self.version.get(event.strand, 0)


def usable(snapshot: Snapshot, target: Target, following: Mapping[str, Order]) -> bool:
    """Return whether a rebuild may start from this snapshot.

    `following` has, for each strand, the sort key of the first event after the snapshot.
    """
    if target.stamp is not None and snapshot.last[0] > target.stamp:
        return False
    if target.version is not None and not covers(target.version, snapshot.version):
        return False
    return all(order > snapshot.last for order in following.values())


def slot_for(kept: Sequence[Snapshot | None], count: int) -> int:
    """Choose the slot for a new snapshot of `count` events.

    It is an empty slot, a slot with the same count, or else the slot whose removal leaves the
    smallest relative gap between the remaining snapshots.
    """
    for slot, one in enumerate(kept):
        if one is None or one.events == count:
            return slot
    rows = sorted((one.events, slot) for slot, one in enumerate(kept) if one)
    counts = sorted([*(row[0] for row in rows), count])

    def hole(row: tuple[int, int]) -> float:
        at = counts.index(row[0])
        if at == len(counts) - 1:
            return float("inf")  # the newest stays
        return counts[at + 1] / max(1, counts[at - 1] if at else 1)

    return min(rows, key=hole)[1]


def next_due(folded: int, every: int) -> int:
    """Return the event count at which a fold takes its next snapshot. The intervals grow."""
    return folded + max(every, folded // 4)
