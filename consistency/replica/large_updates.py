"""Splits large updates and states into parts, and reassembles them atomically."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from quorate.consistency.crdt.delta_chunks import START, Place, alive_bytes, portion
from quorate.consistency.replica import batches
from quorate.consistency.replica.states import CrdtState, KeyState, RegisterState, Vector
from quorate.consistency.versions.context import CausalContext, Spans
from quorate.core.structures.type_guards import is_list
from quorate.core.values.codec import Malformed

# --------------------------------------------------------------------------------------------------
# Buffers the parts of a large pushed update, so that readers see all of it or none.
#
# Buffered parts are in memory only and are not acknowledged, so they can be dropped at any time.
# They only spare the sender a resend. An update that exceeds the buffer becomes visible in pieces.


@dataclass(slots=True)
class _PartialUpdate:
    upto: int
    bodies: list[bytes] = field(default_factory=list)
    size_bytes: int = 0


class UpdateAssembler:
    """The parts received from each actor since its last complete update."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._held: dict[int, _PartialUpdate] = {}

    def vector(self) -> Vector:
        """Return the last buffered sequence number of each actor."""
        return {actor: held.upto for actor, held in self._held.items()}

    def upto(self, actor: int, seen: int) -> int:
        """Return the actor's last received sequence number, given that `seen` was applied."""
        held = self._held.get(actor)
        if held is None or held.upto <= seen:
            self._held.pop(actor, None)  # an exchange has already delivered it
            return seen
        return held.upto

    def keep(self, batch: batches.Batch, body: bytes) -> bool:
        """Buffer the next batch if more parts follow and there is room.

        If this returns False, the caller must apply the parts from `take` and then this batch.
        """
        whole = batch.updates[0][batches.SECOND] if len(batch.updates) == 1 else None
        if type(whole) is not int or whole <= batch.upto:
            return False
        held = self._held.setdefault(batch.actor, _PartialUpdate(batch.upto))
        if held.size_bytes + len(body) > self._bytes_max:
            return False
        held.upto = batch.upto
        held.bodies.append(body)
        held.size_bytes += len(body)
        return True

    def take(self, actor: int) -> list[bytes]:
        """Remove and return the actor's buffered parts, in order."""
        held = self._held.pop(actor, None)
        return held.bodies if held else []


# --------------------------------------------------------------------------------------------------
# Buffers the parts of a large state from an exchange, so that readers see all of it or none.
#
# Buffered parts are not reported as durable, and are never dropped. They are merged early if the
# buffer is full, if a peer asks what is known of the key, or if no further part arrives in time.

Entries = list[list[Any]]
"""[store, key, state]"""


@dataclass(slots=True)
class _PartialState:
    at: float
    size_bytes: int = 0
    entries: Entries = field(default_factory=list)


class StateAssembler:
    """The buffered parts of each (store, key)."""

    def __init__(self, bytes_max: int, silence_s: float) -> None:
        self._bytes_max = bytes_max
        self._silence_s = silence_s
        self._staged: dict[tuple[str, str], _PartialState] = {}

    def keep(self, entry: list[Any], size_bytes: int, now: float) -> bool:
        """Buffer a part that is not the last. Return False if there is no room."""
        if size_bytes + sum(one.size_bytes for one in self._staged.values()) > self._bytes_max:
            return False
        staged = self._staged.setdefault((entry[0], entry[1]), _PartialState(now))
        staged.at = now
        staged.size_bytes += size_bytes
        staged.entries.append(entry)
        return True

    def take(self, store: str, key: str) -> Entries:
        """Remove and return the buffered parts of a key."""
        staged = self._staged.pop((store, key), None)
        return staged.entries if staged else []

    def take_old(self, now: float) -> Entries:
        """Remove and return the parts of keys that have received nothing for `silence_s`."""
        old = [at for at, one in self._staged.items() if now - one.at >= self._silence_s]
        return [entry for at in old for entry in self.take(*at)]


# --------------------------------------------------------------------------------------------------
# Splits an update or a key state that is too large for one message.
#
# Each part is a valid update or state that covers some of the dots. Hosts of every version can
# therefore merge parts as usual, and parts received before a link fails need not be resent.


def update_parts(row: batches.Update, actor: int, bytes_max: int) -> Iterator[batches.Update]:
    """Split a CRDT update, whose delta is still a `Crdt` object, into parts of about `bytes_max`.

    Each part ends at its own sequence number, so that the receiver can resume. The last part has
    the number of the whole update, and every part refers to that number.
    """
    delta = row[batches.FIRST]
    if set(delta.context.spans) != {actor}:
        yield row  # only `insert` is split, and it has no dots of other actors
        return
    after: Place | None = START
    while after is not None:
        made, after = portion(delta, bytes_max, after=after)
        part: list[Any] = list(row)
        part[batches.FIRST], part[batches.SECOND] = made, row[batches.SEQ]
        if after is not None:
            part[batches.SEQ] = after[2]
        yield part


def is_long(state: KeyState, bytes_max: int) -> bool:
    """Return whether a state exceeds about `bytes_max` and can be split."""
    if not isinstance(state, RegisterState):
        return alive_bytes(state.crdt, bytes_max) >= bytes_max
    entries = state.entries
    return len(entries) > 1 and sum(len(entry.value or b"") for entry in entries) >= bytes_max


def seen_of(state: KeyState) -> list[Any]:
    """Return `[kind, context]`, from which a sender can tell what this state already has."""
    if isinstance(state, CrdtState):
        return [state.kind, state.crdt.context.wire()]
    spans: dict[int, Spans] = {actor: (0, seq) for actor, seq in state.context.items() if seq}
    return [state.kind, CausalContext(spans).wire()]


def part_of(state: KeyState, bytes_max: int, after: Place, seen: Any) -> tuple[Any, Place | None]:
    """Return the wire form of the next part, and the cursor after it. Raises `Malformed`.

    `seen` is the receiver's result of `seen_of`, or None if it has nothing.
    """
    context = None
    if seen is not None:
        if not is_list(seen) or len(seen) != 2:
            raise Malformed("the summary of a key must be [kind, context]")
        kind, wire = seen
        context = CausalContext.from_wire(wire) if kind == state.kind else None
    if isinstance(state, RegisterState):
        return _register_part(state, bytes_max, after, context)
    made, place = portion(state.crdt, bytes_max, after=after, seen=context)
    return CrdtState(made, state.stamp, state.deps).wire(), place


def _register_part(
    state: RegisterState, bytes_max: int, after: Place, seen: CausalContext | None
) -> tuple[Any, Place | None]:
    """Split a register by actor. The context of overwritten entries goes in the last part."""
    part = RegisterState([], {})
    size_bytes = 0
    for entry in sorted(state.entries):
        if entry.actor <= after[1] or (seen is not None and seen.contains(entry.actor, entry.seq)):
            continue
        size_bytes += len(entry.value or b"")
        if part.entries and size_bytes > bytes_max:
            return part.wire(), (0, part.entries[-1].actor, 0)
        part.entries.append(entry)
        part.context[entry.actor] = state.context[entry.actor]
    present = {entry.actor for entry in state.entries}
    part.context.update((a, seq) for a, seq in state.context.items() if a not in present)
    return part.wire(), None
