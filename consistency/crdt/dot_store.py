"""Dot stores that map each dot to a payload, and their join.

Every live dot is in the context. Only `put_dot` and `drop_dot` add and remove dots, so a subclass
with an index overrides both. The cost of a join depends on the other side's size and on the overlap
of the contexts, so merging a delta does not scan a large store.
"""

from collections.abc import Mapping, MutableMapping
from itertools import batched
from typing import Any, ClassVar, Self

from quorate.consistency.crdt.base import Crdt
from quorate.consistency.crdt.overlay import Overlay
from quorate.consistency.crdt.values import listed, named, natural
from quorate.consistency.versions.context import CausalContext, Spans, inside
from quorate.core.values.codec import Malformed


class DotStore[P](Crdt):
    """A CRDT whose store is `dots[actor][seq] = payload`. Inner dicts are never empty."""

    __slots__ = ("dots",)

    dots: dict[int, MutableMapping[int, P]]
    dot_heap_bytes: ClassVar[int] = 200
    """The memory of one dot with its index entries, as measured on CPython."""
    copied_dots_max: ClassVar[float] = 16
    """A fork copies this many dots of an actor, which is faster than an overlay."""

    def __init__(self, context: CausalContext | None = None) -> None:
        self.context = CausalContext() if context is None else context
        self.dots = {}

    def fork(self, context: CausalContext) -> Self:
        fork = type(self)(context)
        for actor, held in self.dots.items():
            fork.dots[actor] = Overlay(held) if len(held) > self.copied_dots_max else dict(held)
        return fork

    def heap_bytes(self) -> int:
        return 300 * (1 + len(self.dots)) + self.dot_heap_bytes * sum(map(len, self.dots.values()))

    # --- adding and removing dots -----------------------------------------------------------------

    def put_dot(self, actor: int, seq: int, payload: P) -> None:
        if (held := self.dots.get(actor)) is None:
            self.dots[actor] = {seq: payload}
        else:
            held[seq] = payload

    def drop_dot(self, actor: int, seq: int) -> None:
        held = self.dots[actor]
        del held[seq]
        if not held:
            del self.dots[actor]

    def settle(self) -> None:
        """Update indexes after a batch of `put_dot` and `drop_dot` calls."""

    def version_of(self, payload: P) -> int | None:
        """Return the sequence number of a mutable payload's last change, or None if immutable."""
        return None

    def is_reset(self, payload: P) -> bool:
        """Return whether a reset hides the whole payload."""
        return False

    def same_dot(self, actor: int, seq: int, mine: P, theirs: P) -> bool:
        """Join the payloads of a dot that is live on both sides. Return whether ours changed."""
        return False

    # --- operations -------------------------------------------------------------------------------

    def remove_dot(self, actor: int, seq: int, seen: CausalContext) -> None:
        """Drop a dot and record it in the delta's context, `seen`."""
        self.drop_dot(actor, seq)
        seen.add_interval(actor, seq - 1, seq)

    def remove_all(self, seen: CausalContext) -> None:
        for actor, held in list(self.dots.items()):
            for seq in sorted(held):
                self.remove_dot(actor, seq, seen)

    # --- join -------------------------------------------------------------------------------------

    def join_store(self, other: DotStore[P]) -> bool:
        changed = self._drop_seen(other) if self.dots else False
        mine = self.context.spans
        dots = self.dots
        for actor, held in other.dots.items():
            spans = mine.get(actor)
            ours = dots.get(actor)
            for seq, payload in held.items():
                if ours is not None and seq in ours:
                    if self.same_dot(actor, seq, ours[seq], payload):
                        changed = True
                elif spans is None or not inside(spans, seq):
                    self.put_dot(actor, seq, payload)
                    changed = True
        if changed:
            self.settle()
        return changed

    def _drop_seen(self, other: DotStore[P]) -> bool:
        """Drop what the other side has seen and no longer holds."""
        dots = self.dots
        mine = self.context.spans
        theirs = other.context.spans
        dropped = False
        for actor in list(dots if len(dots) < len(theirs) else theirs):
            held = dots.get(actor)
            spans = theirs.get(actor)
            if held is None or spans is None or spans[0] >= mine[actor][-1]:
                continue
            kept = other.dots.get(actor, {})
            for seq in overlap(held, spans, mine[actor][-1]):
                if seq not in kept:
                    self.drop_dot(actor, seq)
                    dropped = True
        return dropped

    def is_empty(self) -> bool:
        return not self.dots

    def is_bare(self) -> bool:
        return not self.dots

    # --- wire -------------------------------------------------------------------------------------

    def pack(self, payload: P) -> Any:
        """Encode a payload as a plain value."""
        return payload

    def unpack(self, packed: Any) -> P:
        """Invert `pack`. Raises `Malformed`."""
        raise NotImplementedError

    def body(self, names: Mapping[int, int], *, alive: bool = False) -> list[Any]:
        """Return `[actor index, [step, payload, step, payload, ...], ...]`.

        The first step counts down from the actor's highest sequence number in the context, and each
        later step from the previous number.
        """
        out: list[Any] = []
        pack = self.pack
        spans = self.context.spans
        for actor in sorted(self.dots):
            held = self.dots[actor]
            at = spans[actor][-1]
            flat: list[Any] = []
            for seq in sorted(held, reverse=True):
                flat += at - seq, pack(held[seq])
                at = seq
            out += names[actor], flat
        return out

    def load(self, body: list[Any], actors: list[int], depth: int) -> None:
        if len(body) % 2:
            raise Malformed(f"a {self.kind} must consist of pairs of actor and dots")
        before = -1
        for name, dots in batched(body, 2, strict=True):
            actor = named(name, actors)
            if name <= before:
                raise Malformed(f"the actors of a {self.kind} must be ascending")
            before = name
            self._load_actor(actor, listed(dots, "the dots of an actor"))
        self.settle()

    def _load_actor(self, actor: int, flat: list[Any]) -> None:
        spans = self.context.spans[actor]
        seq = spans[-1]
        if not flat or len(flat) % 2:
            raise Malformed("the dots of an actor must be pairs of step and payload, at least one")
        for at in range(0, len(flat), 2):
            seq -= natural(flat[at], "the step to a dot", 1 if at else 0)
            if not inside(spans, seq):
                raise Malformed("a dot lies outside of the causal context")
            self.put_dot(actor, seq, self.unpack(flat[at + 1]))


def overlap(held: Mapping[int, Any], spans: Spans, high: int) -> list[int]:
    """Return the keys of `held` that lie in `spans`, iterating over whichever is smaller.

    All keys of `held` must be at most `high`.
    """
    cut = [(low, min(last, high)) for low, last in batched(spans, 2, strict=True) if low < high]
    if sum(last - low for low, last in cut) >= len(held):
        return [seq for seq in held if inside(spans, seq)]
    return [seq for low, last in cut for seq in range(low + 1, last + 1) if seq in held]
