"""Splits an update or a key state that is too large for one message.

Each part is a valid update or state that covers some of the dots. Hosts of every version can
therefore merge parts as usual, and parts received before a link fails need not be resent.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, cast

from quorate.consistency.crdt.delta_chunks import START, Place, alive_bytes, portion
from quorate.consistency.replica import batches
from quorate.consistency.replica.states import CrdtState, KeyState, RegisterState
from quorate.consistency.versions.context import CausalContext
from quorate.core.codec import Malformed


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
    context = state.context if isinstance(state, RegisterState) else None
    if context is None:
        return [state.kind, cast(CrdtState, state).crdt.context.wire()]
    return [state.kind, CausalContext({a: (0, seq) for a, seq in context.items() if seq}).wire()]


def part_of(state: KeyState, bytes_max: int, after: Place, seen: Any) -> tuple[Any, Place | None]:
    """Return the wire form of the next part, and the cursor after it. Raises `Malformed`.

    `seen` is the receiver's result of `seen_of`, or None if it has nothing.
    """
    context = None
    if seen is not None:
        if not isinstance(seen, list) or len(cast("list[Any]", seen)) != 2:
            raise Malformed("the summary of a key must be [kind, context]")
        kind, wire = cast("list[Any]", seen)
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
