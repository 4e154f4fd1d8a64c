"""Counter CRDTs that support reset.

Each actor counts in its own entries, which are keyed by the dot of their first increment. An entry
is (seq, total, floor seq, floor): its latest version, and the version that a reset has seen. A join
takes the later of each. The value is the sum of `total - floor`, so an increment survives a
concurrent reset.

An actor without an entry opens a new one. That happens for a new key, after a non-owner has dropped
its copy, and for a wiped host with a new actor. Earlier counts remain in their own entries. A fully
reset entry is removed by its actor at the next increment, because only that actor knows that no
later version is in transit.
"""

import math
from collections.abc import Mapping
from typing import Any, ClassVar, Self

from quorate.consistency.crdt.dot_store import DotStore
from quorate.consistency.crdt.limits import AMOUNT_BITS_MAX, TOTAL_BITS_MAX
from quorate.consistency.crdt.values import listed, named, natural, whole
from quorate.consistency.versions.context import GREATEST_ACTOR, GREATEST_SEQ, inside
from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.values.codec import Malformed

BRIEF_PARTS = 7
SMALL_AMOUNT = 1 << 30
"""Amounts below this are within every limit, and compare as machine words."""
Entry = tuple[int, int, int, int]
"""(latest seq, total, last reset seq or 0, total at that reset)"""


class _Counter(DotStore[Entry]):
    """The base of both counters. `dots[actor][seq of the first increment]` is an `Entry`."""

    __slots__ = ()
    delta_bytes = 40
    copied_dots_max = math.inf  # a stored counter changes in place while it has forks

    def operate(self, op: str, args: list[Any], actor: int, seq: int, stamp: int) -> Self:
        has_entry = actor in self.dots
        delta = super().operate(op, args, actor, seq, stamp)
        if has_entry and op != "reset":
            # Outside a map, the actor's dots since an entry's first are all versions of the entry.
            for first in delta.dots[actor]:
                delta.context.add_interval(actor, first - 1, seq)
                self.context.add_interval(actor, first - 1, seq)
        return delta

    def operate_briefly(self, op: str, args: list[Any], actor: int, seq: int) -> list[Any] | None:
        if type(args) is not list or len(args) != 1 or type(args[0]) is not int:
            return None
        total = args[0]
        if not 0 <= total < SMALL_AMOUNT:
            return None
        if op != "increment":
            if op != "decrement" or not self.signed:
                return None
            total = -total
        spans_of = self.context.spans
        entries = self.dots.get(actor)
        if (spans := spans_of.get(actor)) is None:
            self.dots[actor] = {seq: (seq, total, 0, 0)}
            spans_of[actor] = (seq - 1, seq)
            return [self.code, actor, seq - 1, 1, 0, 0, total]
        if entries is None or len(entries) != 1 or len(spans) != 2 or seq <= spans[1]:
            return None
        (first,) = entries
        _, before, floor_seq, _ = entries[first]
        total += before
        if floor_seq or total.bit_length() > TOTAL_BITS_MAX:
            return None
        entries[first] = (seq, total, 0, 0)
        spans_of[actor] = (spans[0], seq)
        return [self.code, actor, first - 1, seq - first + 1, 0, 0, total]

    def brief(self) -> list[Any]:
        """Return `[code, actor, low, length, above, below, total]` for a single-entry delta."""
        if len(self.dots) == len(self.context.spans) == 1:
            ((actor, held),) = self.dots.items()
            spans = self.context.spans.get(actor, ())
            if len(held) == 1 and len(spans) == 2:
                ((first, (last, total, floor_seq, _)),) = held.items()
                if not floor_seq:
                    low, high = spans
                    return [self.code, actor, low, high - low, first - low - 1, high - last, total]
        return self.wire()

    @classmethod
    def from_brief(cls, brief: list[Any]) -> list[Any]:
        if len(brief) != BRIEF_PARTS:
            return super().from_brief(brief)
        code, actor, low, length, above, below, total = brief
        return [code, [actor, [low, length] if low else length], [[0, above, below, total]]]

    def merge_wire(self, wire: Any, cut: Mapping[int, int] | None = None) -> bool | None:
        """Merge the common deltas directly: an actor's first entry, or a later version of it."""
        try:
            if len(wire) == BRIEF_PARTS:
                code, actor, low, length, above, below, total = wire
            else:
                code, (actor, spans), ((name, above, below, total),) = wire
                low, length = (0, spans) if type(spans) is int else spans
                if name != 0:
                    return None
        except TypeError, ValueError:
            return None
        if not (type(actor) is type(low) is type(length) is type(above) is int):
            return None
        if not (type(below) is type(total) is int):
            return None
        first = low + 1 + above
        high = low + length
        last = high - below
        if code != self.code or above < 0 or below < 0 or high > GREATEST_SEQ:
            return None
        if total.bit_length() > TOTAL_BITS_MAX or (total < 0 and not self.signed):
            return None
        spans_of = self.context.spans
        held = self.dots.get(actor)
        if (own := spans_of.get(actor)) is None:
            if cut is None or not cut.get(actor, 0) <= low < first <= last:
                return None
            if len(wire) != BRIEF_PARTS or type(code) is not int or not 0 < actor <= GREATEST_ACTOR:
                return None
            self.dots[actor] = {first: (last, total, 0, 0)}
            spans_of[actor] = (low, high)
            return True
        if held is None or len(held) != 1 or len(own) != 2 or not own[0] <= low <= own[1] < high:
            return None
        mine = held.get(first)
        if mine is None or mine[2] or not first <= mine[0] < last:
            return None
        held[first] = (last, total, 0, 0)
        spans_of[actor] = (own[0], high)
        return True

    def _sum(self, op: str, args: list[Any], total: int) -> int:
        """`total` after `op`. Raises UsageError."""
        amount = args[0] if args else 1
        if type(amount) is not int or amount < 0:
            raise UsageError(f"{self.kind}: the amount must be an int >= 0, not {amount!r:.60}")
        total = total - amount if op == "decrement" else total + amount
        if amount.bit_length() > AMOUNT_BITS_MAX or total.bit_length() > TOTAL_BITS_MAX:
            raise LimitExceeded(
                f"{self.kind}: an amount is limited to {AMOUNT_BITS_MAX} bits, and one writer's "
                f"total to {TOTAL_BITS_MAX} bits"
            )
        return total

    def apply_op(
        self, op: str, args: list[Any], actor: int, seq: int, stamp: int, delta: _Counter
    ) -> None:
        if op == "reset":
            self._reset(delta)
            return
        entries = self.dots.get(actor)
        if entries:
            first = max(entries)
            last, total, floor_seq, floor = entries[first]
            if last != floor_seq:
                entry = (seq, self._sum(op, args, total), floor_seq, floor)
                entries[first] = entry
                delta.dots[actor] = {first: entry}
                delta.context.add_interval(actor, first - 1, first)
                return
        entry = (seq, self._sum(op, args, 0), 0, 0)
        for old in [old for old, held in (entries or {}).items() if self.is_reset(held)]:
            self.remove_dot(actor, old, delta.context)
        self.put_dot(actor, seq, entry)
        delta.dots[actor] = {seq: entry}

    def _reset(self, delta: _Counter) -> None:
        for actor, entries in self.dots.items():
            for first, (last, total, _, _) in entries.items():
                entries[first] = (last, total, last, total)
                delta.context.add_interval(actor, first - 1, first)
                delta.context.add_interval(actor, last - 1, last)
            delta.dots[actor] = dict(entries)

    def version_of(self, payload: Entry) -> int | None:
        return payload[0]

    def is_reset(self, payload: Entry) -> bool:
        last, _, floor_seq, _ = payload
        return last == floor_seq

    def same_dot(self, actor: int, seq: int, mine: Entry, theirs: Entry) -> bool:
        if mine == theirs:
            return False
        joined = (*max(mine[:2], theirs[:2]), *max(mine[2:], theirs[2:]))
        self.dots[actor][seq] = joined
        return joined != mine

    def value(self) -> int:
        return sum(
            total - floor for held in self.dots.values() for _, total, _, floor in held.values()
        )

    def is_empty(self) -> bool:
        return all(
            last == floor_seq
            for held in self.dots.values()
            for last, _, floor_seq, _ in held.values()
        )

    # --- wire: [[actor, first, last, total, optional floor seq and floor], ...] -------------------

    def body(self, names: Mapping[int, int], *, alive: bool = False) -> list[Any]:
        out: list[Any] = []
        dots = self.dots
        spans_of = self.context.spans
        for actor in sorted(dots):
            held = dots[actor]
            spans = spans_of[actor]
            low = spans[0] + 1
            high = spans[-1]
            for first in sorted(held):
                last, total, floor_seq, floor = held[first]
                if alive and last == floor_seq:
                    continue
                entry = [names[actor], first - low, high - last, total]
                if floor_seq:
                    entry += (high - floor_seq, floor)
                out.append(entry)
        return out

    def load(self, body: list[Any], actors: list[int], depth: int) -> None:
        before = (-1, -1)
        for item in body:
            entry = listed(item, "an entry of a counter")
            if len(entry) not in (4, 6):
                raise Malformed("an entry of a counter must have 4 or 6 items")
            actor = named(entry[0], actors)
            spans = self.context.spans[actor]
            first = spans[0] + 1 + natural(entry[1], "the first seq of an entry")
            if (actor, first) <= before:
                raise Malformed("the entries of a counter must be ascending")
            before = (actor, first)
            last = spans[-1] - natural(entry[2], "the last seq of an entry")
            if not inside(spans, first) or not first <= last:
                raise Malformed("an entry of a counter lies outside of the causal context")
            self.put_dot(actor, first, (last, *self._load_totals(entry, spans[-1], first, last)))

    def _load_totals(
        self, entry: list[Any], high: int, first: int, last: int
    ) -> tuple[int, int, int]:
        total = whole(entry[3], "a total", TOTAL_BITS_MAX)
        floor_seq = 0
        floor = 0
        if len(entry) == 6:
            floor_seq = high - natural(entry[4], "the reset seq of an entry")
            floor = whole(entry[5], "a floor", TOTAL_BITS_MAX)
            if not first <= floor_seq <= last or (floor_seq == last and floor != total):
                raise Malformed("the reset seq of a counter's entry is out of range")
        if not self.signed and not 0 <= floor <= total:
            raise Malformed(f"a {self.kind} cannot have decrements")
        return total, floor_seq, floor

    signed: ClassVar[bool]


class PnCounter(_Counter):
    """A counter with `increment(amount=1)`, `decrement(amount=1)` and `reset`."""

    __slots__ = ()
    kind = "pn_counter"
    code = 2
    signed = True
    ops: ClassVar[Mapping[str, tuple[int, int]]] = {
        "increment": (0, 1),
        "decrement": (0, 1),
        "reset": (0, 0),
    }


class GCounter(_Counter):
    """A grow-only counter with `increment(amount=1)` and `reset`."""

    __slots__ = ()
    kind = "g_counter"
    code = 1
    signed = False
    ops: ClassVar[Mapping[str, tuple[int, int]]] = {"increment": (0, 1), "reset": (0, 0)}
