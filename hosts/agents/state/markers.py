"""Encodes the internal records of an agent's state: the turn marker and the redo record.

Invariants: each turn with local updates gets the next number, so (epoch, number) increases across
all hosts that run the agent. A turn's last local update writes its number to `~turn`, so a replica
with that marker has the whole turn. A turn with both strong and local writes also stores its local
updates in `~redo`, in the strong commit, until another owner has them. While no other owner can be
reached, a full record is closed and the entries continue in `~redo.1`, `~redo.2` and so on.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from quorate.consistency.replica.states import BESIDE_LOGS
from quorate.core.errors import CorruptStorage
from quorate.core.structures.type_guards import as_list, is_int
from quorate.core.values import codec

REDO_ENTRIES_MAX: Final = 16
REDO_BYTES_MAX: Final = 512 * 1024
"""The limits of one record, which every strong commit rewrites."""
REDO_CLOSED_BYTES_MAX: Final = 16 * 1024 * 1024
"""The limit for all closed records of one agent."""
DOT_BITS: Final = 16
DOTS_MAX: Final = (1 << DOT_BITS) - 1
"""The maximum number of dots in one turn."""


class TurnMark(NamedTuple):
    """The marker of the last turn with local updates."""

    epoch: int = 0
    number: int = 0
    used_bytes: int = 0
    """The size of the local keys after the turn."""
    from_epoch: int = 0
    from_number: int = 0
    """With `from_epoch`, the marker that this epoch's activation found when it began."""

    @property
    def place(self) -> tuple[int, int]:
        return self.epoch, self.number

    def encode(self) -> bytes:
        return codec.dumps(self[:])


NO_TURN: Final = TurnMark()


def turn_mark(data: bytes | None) -> TurnMark:
    """Decode a marker. Returns `NO_TURN` if it is missing or unreadable."""
    with suppress(codec.Malformed):
        row = as_list(data and codec.decode_value(data))[: len(NO_TURN)]
        if len(row) == len(NO_TURN) and all(map(is_int, row)):
            return TurnMark(*row)
    return NO_TURN


class Put(NamedTuple):
    """A register of the local plane; None deletes."""

    key: str
    value: bytes | None


class EncodedDelta(NamedTuple):
    """A CRDT delta as plain values. Merging it is idempotent."""

    key: str
    wire: list[Any]
    stamp: int


StoredRedo = tuple[tuple[int, int], bytes]
"""The `place` and the encoding of a `Redo`. The garbage collector skips such plain tuples."""


class Redo(NamedTuple):
    """The local updates of one turn."""

    mark: TurnMark
    host: str
    """Where the turn ran."""
    puts: list[Put]
    deltas: list[EncodedDelta]
    floors: Sequence[int] = ()
    """For each put, the stamp of the key's strong record after the turn. Records from before
    command version 9 have none.
    """

    def size_bytes(self) -> int:
        """Estimate the stored size."""
        return 64 + sum(len(key) + len(value or b"") + 8 for key, value in self.puts)

    def stored(self) -> StoredRedo:
        """Encode the entry, once for all the records that will hold it."""
        return self.mark.place, codec.dumps(self[:] if self.floors else self[:-1])


def encode_redo(entries: Iterable[StoredRedo]) -> bytes:
    return codec.list_of([data for _, data in entries])


def decode_redo(data: bytes | None, what: str) -> list[Redo]:
    """Decode the result of `encode_redo`. Raises `CorruptStorage` if it is malformed."""
    if data is None:
        return []
    try:
        rows: Any = codec.loads(data, depth_max=40)
        return [
            Redo(
                TurnMark(*mark),
                host,
                [Put(*put) for put in puts],
                [EncodedDelta(*delta) for delta in deltas],
                *floors,
            )
            for mark, host, puts, deltas, *floors in rows
        ]
    except (codec.Malformed, TypeError, ValueError) as error:
        raise CorruptStorage(f"{what}: the redo record cannot be read") from error


def actor_of(epoch: int) -> int:
    """Return the actor ID for the dots that an activation allocates. It is unique to the epoch."""
    return BESIDE_LOGS | (epoch % BESIDE_LOGS)


def first_dot(number: int) -> int:
    """Return the dot just before a turn's range. Later turns have higher dots."""
    return number << DOT_BITS
