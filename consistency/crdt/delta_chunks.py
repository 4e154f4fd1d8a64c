"""Splits a large CRDT into portions, each of which is a valid delta.

A portion agrees with the full state on some dots and says nothing about the others. Portions may
therefore be lost, duplicated or cut from successive states, and the receiver needs no reassembly.
Unseen dots are sent before removals, so a re-added element is never missing in between. A counter
is removed from a map by a reset, so those resets come last too. An interrupted transfer resumes
from the receiver's causal context.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator
from itertools import batched
from operator import itemgetter
from typing import Any, Final, NamedTuple, cast

from quorate.consistency.crdt.base import Crdt
from quorate.consistency.crdt.counters import GCounter, PnCounter
from quorate.consistency.crdt.dot_store import DotStore
from quorate.consistency.crdt.maps import OrMap
from quorate.consistency.versions.context import (
    CausalContext,
    Spans,
    common,
    inside,
    union,
    without,
)

NUMBER_BYTES: Final = 10
"""The maximum encoded size of a number, a string header or one end of an interval."""
DOTS_MAX = 4096
"""Dots in one portion. A portion is built in one turn of the event loop, and the time that takes
depends on the number of elements rather than on their bytes."""

Place = tuple[int, int, int]
"""A cursor (phase, actor, seq) in a large state. Everything up to it has been sent."""
START: Place = (0, 0, 0)
Path = tuple[tuple[str, Crdt], ...]
"""The path through nested maps, as (key, child) pairs."""
Leaf = tuple[Path, DotStore[Any]]
Phase = Callable[[int, int], int | None]
"""Adds an actor's dots above a number. Returns where the portion became full, or None."""


class DeltaChunk(NamedTuple):
    """One portion. `after` is the cursor for the next one, or None if this is the last."""

    crdt: Crdt
    after: Place | None


def alive_bytes(crdt: Crdt, bytes_max: int) -> int:
    """Estimate the size of the live data, and stop counting at `bytes_max`."""
    found = 0
    for path, leaf in _leaves(crdt):
        for held in leaf.dots.values():
            for payload in held.values():
                found += _cost(path, payload)
                if found >= bytes_max:
                    return found
    return found


def portion(
    crdt: Crdt, bytes_max: int, *, after: Place = START, seen: CausalContext | None = None
) -> DeltaChunk:
    """Return the portion that follows the cursor `after`.

    It has up to about `bytes_max` bytes and `DOTS_MAX` elements, though a single element may be
    larger. `seen` is the receiver's causal context, or None if the receiver has nothing.
    """
    cut = _ChunkBuilder(crdt, bytes_max, seen.spans if seen else {})
    phases = (cut.updates,) if seen is None else (cut.updates, cut.gone, cut.resets)
    (phase, actor, seq), end = after, None
    while phase < len(phases) and (end := cut.walk(phases[phase], actor, seq)) is None:
        phase += 1
        actor = 0
        seq = 0
    cut.settle()
    return DeltaChunk(cut.part, None if end is None else (phase, *end))


class _ChunkBuilder:
    """Builds one portion."""

    def __init__(self, crdt: Crdt, bytes_max: int, seen: dict[int, Spans]) -> None:
        self._whole = crdt
        self._seen = seen
        self._leaves = list(_leaves(crdt))
        self._counters = [leaf for leaf in self._leaves if type(leaf[1]) in (GCounter, PnCounter)]
        self._bytes_max = bytes_max
        self._bytes = 0
        # Every portion of a map lists all its fields, so a large map must not need too many.
        self._dots_left = DOTS_MAX + len(self._leaves) // 8
        self.part = _like(crdt, CausalContext())

    def settle(self) -> None:
        """Update the indexes of the portion, once all its dots are in."""
        for _, leaf in _leaves(self.part):
            leaf.settle()

    def walk(self, phase: Phase, first: int, seq: int) -> tuple[int, int] | None:
        """Run a phase for each actor from a cursor. Return where it stopped, or None."""
        for actor in self._whole.context.actors():
            if actor >= first and (end := phase(actor, seq if actor == first else 0)) is not None:
                return actor, end
        return None

    def updates(self, actor: int, low: int) -> int | None:
        """Add the dots that the receiver has not seen, and mutable payloads that may be newer."""
        spans = self._whole.context.spans[actor]
        seen = self._seen.get(actor, ())
        end: int | None = None
        for seq, (path, leaf) in _alive(self._leaves, actor, low, skip=seen):
            payload = leaf.dots[actor][seq]
            is_known = seen and inside(seen, seq)
            if is_known and (leaf.version_of(payload) is None or (path and leaf.is_reset(payload))):
                continue
            if not self._add(path, leaf, actor, seq, payload):
                end = seq - 1
                break
        high = spans[-1] if end is None else end
        if low < high:
            self._cover(actor, without(common(spans, (low, high)), seen))
        return end

    def gone(self, actor: int, low: int) -> int | None:
        """Add the dots that the receiver has seen and that are no longer live."""
        spans = self._whole.context.spans[actor]
        seen = self._seen.get(actor, ())
        if not seen or low >= spans[-1]:
            return None
        both = common(common(spans, (low, spans[-1])), seen)
        dead = without(both, _spans_of(seq for seq, _ in _alive(self._leaves, actor, low)))
        room = max(1, (self._bytes_max - self._bytes) // (2 * NUMBER_BYTES))
        included = dead[: 2 * room]
        self._bytes += len(included) * NUMBER_BYTES
        self._cover(actor, included)
        return included[-1] if len(included) < len(dead) else None

    def resets(self, actor: int, low: int) -> int | None:
        """Add the resets that `updates` held back."""
        seen = self._seen.get(actor, ())
        for seq, (path, leaf) in _alive(self._counters, actor, low):
            payload = leaf.dots[actor][seq]
            held_back = path and inside(seen, seq) and leaf.is_reset(payload)
            if held_back and not self._add(path, leaf, actor, seq, payload):
                return seq - 1
        return None

    def _add(self, path: Path, store: DotStore[Any], actor: int, seq: int, payload: Any) -> bool:
        """Add a dot, or return False if the portion is full."""
        cost = _cost(path, payload)
        if not self._dots_left or (self._bytes and self._bytes + cost > self._bytes_max):
            return False
        self._bytes += cost
        self._dots_left -= 1
        self._put(path, actor, seq, payload)
        if (version := store.version_of(payload)) is not None:
            self._cover(actor, (seq - 1, seq))
            self._cover(actor, (version - 1, version))  # the dot of its last change
        return True

    def _cover(self, actor: int, spans: Spans) -> None:
        if spans:
            mine = self.part.context.spans
            mine[actor] = union(mine.get(actor, ()), spans)

    def _put(self, path: Path, actor: int, seq: int, payload: Any) -> None:
        home = self.part
        for key, like in path:
            kinds = cast(OrMap, home).children.setdefault(key, {})
            home = kinds.get(like.code) or kinds.setdefault(
                like.code, _like(like, self.part.context)
            )
        cast("DotStore[Any]", home).put_dot(actor, seq, payload)


def _alive(
    leaves: list[Leaf], actor: int, low: int, skip: Spans = ()
) -> Iterable[tuple[int, Leaf]]:
    """The actor's dots above `low`, in order, each with the leaf that has it. Dots in `skip`
    may be left out if their payloads never change."""
    having = [leaf for leaf in leaves if actor in leaf[1].dots]
    if len(having) == 1:
        only = having[0]
        held = only[1].dots[actor]
        seqs = sorted(held)
        if low >= seqs[-1]:
            return ()
        if only[1].version_of(held[seqs[0]]) is not None:
            skip = ()
        return ((seq, only) for seq in _within(seqs, without((low, seqs[-1]), skip)))
    found = ((seq, leaf) for leaf in having for seq in leaf[1].dots[actor] if seq > low)
    return sorted(found, key=itemgetter(0))


def _like(crdt: Crdt, context: CausalContext) -> Crdt:
    """Return an empty CRDT of the same kind. A map delta keeps its `touched` keys."""
    made = type(crdt)(context)
    if isinstance(crdt, OrMap) and isinstance(made, OrMap):
        made.touched = crdt.touched
        made.fresh = crdt.fresh
    return made


def _leaves(crdt: Crdt, path: Path = ()) -> Iterator[Leaf]:
    """Yield the dot stores: the CRDT itself, or the CRDTs nested in a map."""
    if isinstance(crdt, OrMap):
        for key, kinds in crdt.children.items():
            for child in kinds.values():
                yield from _leaves(child, (*path, (key, child)))
    else:
        yield path, cast("DotStore[Any]", crdt)


def _cost(path: Path, payload: Any) -> int:
    cost = _size(payload)
    for key, _ in path:
        cost += 4 * len(key) + NUMBER_BYTES
    return cost


def _size(payload: Any) -> int:
    if type(payload) is bytes:
        return len(payload) + NUMBER_BYTES
    if type(payload) is tuple:
        return sum(map(_size, cast("tuple[Any, ...]", payload)))
    return NUMBER_BYTES


def _within(seqs: list[int], spans: Spans) -> Iterator[int]:
    """Yield those of the ascending `seqs` that lie in `spans`, without visiting the others."""
    for low, high in batched(spans, 2, strict=True):
        for at in range(bisect_right(seqs, low), bisect_right(seqs, high)):
            yield seqs[at]


def _spans_of(seqs: Iterable[int]) -> Spans:
    """Combine ascending sequence numbers into intervals."""
    found: list[int] = []
    for seq in seqs:
        if found and found[-1] == seq - 1:
            found[-1] = seq
        elif not found or found[-1] < seq:
            found += (seq - 1, seq)
    return tuple(found)
