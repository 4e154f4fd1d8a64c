"""The base class of CRDTs: a dot store with a causal context.

A dot is an (actor, sequence number) pair. The context holds all dots that a state has seen, and the
store holds the live ones with their payloads. A join keeps a dot that is live on both sides, drops
a dot that one side has seen and removed, and adds a dot that one side has never seen. No tombstones
are needed, and any mix of deltas and full states joins to the same result.

Source: Almeida, Shoker, Baquero, "Delta State Replicated Data Types" (2018), sections 7 and 8.
"""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar, Final, Self

from quorate.consistency.crdt.values import count_text
from quorate.consistency.versions.context import GREATEST_SEQ, CausalContext
from quorate.core.errors import InvariantBroken, UsageError, WrongType
from quorate.core.values.codec import Malformed

BY_KIND: Final[dict[str, type[Crdt]]] = {}
BY_CODE: Final[dict[int, type[Crdt]]] = {}


class UnknownType(UsageError):
    """This version does not know the CRDT kind."""


def kind_of_code(code: object) -> type[Crdt]:
    """Return the class that a stored code names. Raises `UnknownType`."""
    if type(code) is not int or code not in BY_CODE:
        raise UnknownType(f"no CRDT has the code {code!r:.60}")
    return BY_CODE[code]


class Crdt(ABC):
    """The base class of all CRDT kinds. Changes are made in place and are not thread-safe.

    A CRDT inside an `or_map` shares the context object of the outermost map.
    """

    __slots__ = ("context",)

    kind: ClassVar[str]
    code: ClassVar[int]
    ops: ClassVar[Mapping[str, tuple[int, int]]]
    """The minimum and maximum number of arguments of each operation."""
    delta_bytes: ClassVar[int] = 0
    """The approximate size of a delta, or 0 if it must be measured."""
    whole_ops: ClassVar[frozenset[str]] = frozenset({"reset"})
    """Operations that remove everything seen: their delta carries the whole context."""

    context: CausalContext

    def __init__(self, context: CausalContext | None = None) -> None:
        self.context = CausalContext() if context is None else context

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        if "kind" in cls.__dict__ and BY_KIND.setdefault(cls.kind, cls) is cls:
            BY_CODE[cls.code] = cls

    # --- interface for callers --------------------------------------------------------------------

    @classmethod
    def dots_needed(cls, op: str, args: list[Any]) -> int:
        """Return how many sequence numbers `op` uses.

        Raises `UsageError` for an unknown operation or a wrong number of arguments.
        """
        if (takes := cls.ops.get(op)) is None:
            known = ", ".join(sorted(cls.ops))
            raise UsageError(f"{cls.kind} has no operation {op!r:.60}: it has {known}")
        if type(args) is not list or not takes[0] <= len(args) <= takes[1]:
            raise UsageError(f"{cls.kind}.{op} takes {count_text(*takes)} in a list")
        return 1

    def operate(self, op: str, args: list[Any], actor: int, seq: int, stamp: int) -> Self:
        """Apply an operation and return the delta for other replicas to merge.

        `seq` is the last of `dots_needed(op, args)` unused sequence numbers of `actor`. Raises
        `UsageError` without changing anything, or `InvariantBroken` if a number was already used.
        """
        first = seq - self.dots_needed(op, args)
        context = self.context
        spans = context.spans.get(actor)
        low = spans[-1] if spans else first
        if low > first:
            raise InvariantBroken(f"dot {seq} of actor {actor} lies below its last one, {low}")
        delta = self.__class__()
        seen = delta.context
        if op in self.whole_ops:
            seen.spans = dict(context.spans)
        self.apply_op(op, args, actor, seq, stamp, delta)
        seen.add_interval(actor, low, seq)
        context.join(seen)
        return delta

    def merge(self, other: Crdt) -> bool:
        """Join a delta or full state into this one, and return whether anything changed.

        Raises `WrongType` if `other` is of another kind.
        """
        if other.kind != self.kind:
            raise WrongType(f"a {other.kind} cannot be merged into a {self.kind}")
        changed = self.join_store(other)
        return self.context.join(other.context) or changed

    def brief(self) -> list[Any]:
        """Return `wire()` or a flatter form of it, which makes deltas cheaper to send.

        `decode` and `merge_wire` accept both forms.
        """
        return self.wire()

    @classmethod
    def from_brief(cls, brief: list[Any]) -> list[Any]:
        """Expand a brief form to the wire form. Raises `Malformed`."""
        raise Malformed(f"a {cls.kind} must have the form [code, context, body]")

    def operate_briefly(self, op: str, args: list[Any], actor: int, seq: int) -> list[Any] | None:
        """Do what `operate(...).brief()` does for an operation with one dot, but build no delta.

        A result subsumes earlier results with the same first three items. Returns None, without
        changing anything, if this fast path does not apply.
        """
        return None

    def merge_wire(self, wire: Any, cut: Mapping[int, int] | None = None) -> bool | None:
        """Merge a wire form without decoding it, and return whether anything changed.

        New dots are taken only above `cut`, the vector up to which dots may have been collected.
        Returns None if this fast path does not apply; the caller then uses `merge(decode(wire))`.
        """
        return None

    def wire(self) -> list[Any]:
        """Return `[code, context, body]`. Equal sets of updates give equal bytes."""
        names = {actor: at for at, actor in enumerate(self.context.actors())}
        return [self.code, self.context.wire(), self.body(names)]

    def essence(self) -> list[Any]:
        """Return a canonical `[code, body]` of the live data, for comparison only.

        It omits the context, whose gaps differ between replicas.
        """
        context = self.context
        spans = context.spans
        context.spans = dict.fromkeys(spans, (0, GREATEST_SEQ))
        try:
            return [self.code, self.body({actor: actor for actor in spans}, alive=True)]
        finally:
            context.spans = spans

    def essence_from(self, wire: list[Any]) -> list[Any]:
        """Return `essence()`. It may reuse and modify `wire`, which is the result of `wire()`."""
        return self.essence()

    @abstractmethod
    def value(self) -> Any:
        """Return the user-visible value. Equal states give equal values."""

    def value_for(self, among: Sequence[bytes]) -> Any:
        """Return `value()`, or a part of it that gives the same answer to one question.

        `among` has the path of a map's field (see `FIELD`), and then the `alike` encodings of an
        element to look for, if any.
        """
        return self.value()

    @abstractmethod
    def fork(self, context: CausalContext) -> Self:
        """Return a working copy with `context`, without copying the elements.

        The copy reads through to this CRDT, which must not change while the copy is in use.
        """

    @abstractmethod
    def heap_bytes(self) -> int:
        """Estimate the memory of the dot store, without the bytes of its values."""

    @abstractmethod
    def is_empty(self) -> bool:
        """Return whether the CRDT has no live data."""

    # --- interface for subclasses -----------------------------------------------------------------

    @abstractmethod
    def apply_op(
        self, op: str, args: list[Any], actor: int, seq: int, stamp: int, delta: Any
    ) -> None:
        """Validate an operation, then apply it to this dot store and to that of `delta`.

        Removed dots are added to the context of `delta`. It must not modify `self.context`.
        """

    @abstractmethod
    def join_store(self, other: Any) -> bool:
        """Join the dot stores, before the contexts are joined. Return whether anything changed."""

    @abstractmethod
    def is_bare(self) -> bool:
        """Return whether the dot store has no entries at all, not even reset ones."""

    @abstractmethod
    def body(self, names: Mapping[int, int], *, alive: bool = False) -> list[Any]:
        """Encode the dot store as plain values.

        `names` maps each actor of the context to its index. `alive` omits reset or removed data.
        """

    @abstractmethod
    def load(self, body: list[Any], actors: list[int], depth: int) -> None:
        """Fill this empty dot store from the result of `body`. Raises `Malformed`."""
