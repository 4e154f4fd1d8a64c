"""Causal contexts: the set of dots (actor, seq) that one key has seen, stored as intervals.

`spans[actor]` is a tuple (low, high, low, high, ...) of half-open intervals (low, high]. They are
ascending, disjoint and not adjacent, so equal sets have equal bytes. Contexts may share the tuples.

An actor's sequence numbers on one key have gaps, because it also updates other keys. A delta
therefore covers the interval from the actor's previous update of this key to the new one. These
intervals coalesce in any order, and a lost delta leaves a gap that a later full state closes.

Source: Almeida, Shoker, Baquero, "Delta State Replicated Data Types" (2018), section 7.2.
"""

from bisect import bisect_left
from dataclasses import dataclass, field
from itertools import batched, pairwise
from typing import Any, Final

from quorate.core.structures.type_guards import is_list
from quorate.core.values.codec import Malformed

GREATEST_SEQ: Final = (1 << 63) - 1
GREATEST_ACTOR: Final = 1 << 53

Spans = tuple[int, ...]


def union(a: Spans, b: Spans) -> Spans:
    """All dots of both; linear in the number of intervals."""
    merged: list[int] = []
    for low, high in sorted(batched(a + b, 2, strict=True)):
        if merged and low <= merged[-1]:
            merged[-1] = max(high, merged[-1])
        else:
            merged += (low, high)
    return tuple(merged)


def common(a: Spans, b: Spans) -> Spans:
    """The dots that are in both."""
    found: list[int] = []
    at = to = 0
    while at < len(a) and to < len(b):
        low = max(a[at], b[to])
        high = min(a[at + 1], b[to + 1])
        if low < high:
            found += (low, high)
        if a[at + 1] < b[to + 1]:
            at += 2
        else:
            to += 2
    return tuple(found)


def without(a: Spans, b: Spans) -> Spans:
    """The dots of `a` that are not in `b`."""
    if not a or not b:
        return a
    return common(a, (min(a[0], b[0]), *b, max(a[-1], b[-1])))


def inside(spans: Spans, seq: int) -> bool:
    """Whether `seq` lies in one of the intervals."""
    if len(spans) == 2:
        return spans[0] < seq <= spans[1]
    return bisect_left(spans, seq) % 2 == 1


@dataclass(slots=True)
class CausalContext:
    """A set of dots. Mutable; `copy()` is cheap."""

    spans: dict[int, Spans] = field(default_factory=dict)

    def contains(self, actor: int, seq: int) -> bool:
        spans = self.spans.get(actor)
        return spans is not None and inside(spans, seq)

    def high(self, actor: int) -> int:
        """The greatest seq of `actor`; 0 if there is none."""
        spans = self.spans.get(actor)
        return spans[-1] if spans else 0

    def highs(self) -> dict[int, int]:
        """Return the highest seq of each actor, sorted by actor."""
        return {actor: self.high(actor) for actor in sorted(self.spans)}

    def actors(self) -> list[int]:
        """Return the actors in the context, in ascending order."""
        return sorted(self.spans)

    def add_interval(self, actor: int, low: int, high: int) -> None:
        """Add the dots low+1 .. high of `actor` (none if low >= high)."""
        if low >= high:
            return
        if (spans := self.spans.get(actor)) is None:
            self.spans[actor] = (low, high)
        elif len(spans) == 2 and spans[0] <= low <= spans[1]:
            if high > spans[1]:
                self.spans[actor] = (spans[0], high)
        else:
            self.spans[actor] = union(spans, (low, high))

    def join(self, other: CausalContext) -> bool:
        """Add all dots of `other` in place, and return whether any were new."""
        changed = False
        mine = self.spans
        for actor, theirs in other.spans.items():
            if (spans := mine.get(actor)) is None:
                mine[actor] = theirs
                changed = True
            elif len(spans) == 2 and len(theirs) == 2 and spans[0] <= theirs[0] <= spans[1]:
                if theirs[1] > spans[1]:
                    mine[actor] = (spans[0], theirs[1])
                    changed = True
            elif spans != theirs:
                joined = union(spans, theirs)
                if joined != spans:
                    mine[actor] = joined
                    changed = True
        return changed

    def copy(self) -> CausalContext:
        return CausalContext(dict(self.spans))

    def wire(self) -> list[Any]:
        """Return the canonical form `[actor, spans, actor, spans, ...]`, sorted by actor.

        Spans are one int `high` for (0, high], and otherwise `[low, length, gap, length, ...]`.
        """
        out: list[Any] = []
        spans_of = self.spans
        for actor in sorted(spans_of) if len(spans_of) > 1 else spans_of:
            spans = spans_of[actor]
            out.append(actor)
            if len(spans) == 2:
                low = spans[0]
                out.append([low, spans[1] - low] if low else spans[1])
            else:
                out.append([b - a for a, b in pairwise((0, *spans))])
        return out

    @classmethod
    def from_wire(cls, wire: object) -> CausalContext:
        """Invert `wire`. Raises `Malformed` for any non-canonical input."""
        if not is_list(wire):
            raise Malformed("a causal context must be a list")
        if len(wire) % 2:
            raise Malformed("a causal context must be pairs of actor and intervals")
        found: dict[int, Spans] = {}
        before = 0
        for actor, spans in batched(wire, 2, strict=True):
            if type(actor) is not int or not before < actor <= GREATEST_ACTOR:
                raise Malformed("the actors of a causal context must be ascending, 1 .. 2**53")
            found[actor] = _spans(spans)
            before = actor
        return cls(found)


def _spans(wire: object) -> Spans:
    if type(wire) is int:
        if not 0 < wire <= GREATEST_SEQ:
            raise Malformed("an interval of a causal context is empty, negative or too large")
        return (0, wire)
    if not is_list(wire):
        raise Malformed("intervals must be an int or a list")
    if not wire or len(wire) % 2:
        raise Malformed("intervals must be pairs")
    spans: list[int] = []
    at = 0
    for step in wire:
        if type(step) is not int or step < 0 or (step == 0 and spans):
            raise Malformed("an interval of a causal context is empty or negative")
        at += step
        spans.append(at)
    if at > GREATEST_SEQ:
        raise Malformed("a seq of a causal context is too large")
    if spans[0] == 0 and len(spans) == 2:
        raise Malformed("an interval from 0 must be written as one int")
    return tuple(spans)
