"""Set CRDTs: grow-only, observed-remove and two-phase.

An element is identified by its encoded bytes. Each `add` replaces the element's dots with a new
one, so an element exists while some add of it has not been seen by a removal. The value of a set is
a list sorted by those bytes.
"""

from collections.abc import Iterable, Mapping, MutableMapping, Sequence
from hashlib import blake2b
from typing import Any, ClassVar, Self

from quorate.consistency.crdt.dot_store import DotStore
from quorate.consistency.crdt.limits import ELEMENT_BYTES_MAX, SET_ELEMENTS_MAX
from quorate.consistency.crdt.overlay import Overlay
from quorate.consistency.crdt.values import (
    FIELD,
    element_bytes,
    has_one_encoding,
    shown,
    value_bytes,
)
from quorate.consistency.versions.context import CausalContext
from quorate.core.errors import LimitExceeded, Unreadable
from quorate.core.values.codec import Malformed

Dots = tuple[tuple[int, int], ...]
_DECIMALS = (b"\xc4", b"+\xc4")
"""The CBOR tag of a `Decimal`, also after the mark of a `TwoPhaseSet`."""


def _bytes_of(op: str, element: Any) -> bytes:
    """Return an element's bytes. An `Unreadable` element can be passed back to `remove`."""
    if op == "remove" and isinstance(element, Unreadable):
        return element.data
    return element_bytes(element, ELEMENT_BYTES_MAX, "an element")


class Elements(DotStore[bytes]):
    """The base of the sets. `elements` maps each element to its dots, usually one."""

    __slots__ = ("elements", "has_decimals")
    dot_heap_bytes = 260

    def __init__(self, context: CausalContext | None = None) -> None:
        super().__init__(context)
        self.elements: MutableMapping[bytes, Dots] = {}
        self.has_decimals = False
        """Whether an element was ever a `Decimal`, which has many encodings: 1, 1.0, 1.00."""

    def fork(self, context: CausalContext) -> Self:
        fork = super().fork(context)
        fork.elements = Overlay(self.elements)
        fork.has_decimals = self.has_decimals
        return fork

    def put_dot(self, actor: int, seq: int, payload: bytes) -> None:
        super().put_dot(actor, seq, payload)
        self.elements[payload] = (*self.elements.get(payload, ()), (actor, seq))
        self.has_decimals |= payload.startswith(_DECIMALS)

    def drop_dot(self, actor: int, seq: int) -> None:
        element = self.dots[actor][seq]
        super().drop_dot(actor, seq)
        dots = self.elements[element]
        if len(dots) == 1:
            del self.elements[element]
        else:
            self.elements[element] = tuple(dot for dot in dots if dot != (actor, seq))

    def renew(self, element: bytes, actor: int, seq: int, delta: Elements) -> None:
        """Replace the dots of `element` with a new one."""
        self.discard(element, delta.context)
        self.put_dot(actor, seq, element)
        delta.put_dot(actor, seq, element)

    def discard(self, element: bytes, seen: CausalContext) -> None:
        for actor, seq in self.elements.get(element, ()):
            self.remove_dot(actor, seq, seen)

    def check_room(self, element: bytes) -> None:
        if len(self.elements) >= SET_ELEMENTS_MAX and element not in self.elements:
            raise LimitExceeded(f"a {self.kind} has at most {SET_ELEMENTS_MAX} elements")

    def unpack(self, packed: Any) -> bytes:
        return value_bytes(packed, "an element")

    def value(self) -> list[Any]:
        return [shown(element, self.kind) for element in sorted(self.elements)]

    def value_among(self, elements: Iterable[bytes]) -> list[Any]:
        """Return those of `elements` that are in the set, without decoding the others."""
        return [shown(element, self.kind) for element in elements if element in self.elements]

    def value_for(self, among: Sequence[bytes]) -> list[Any]:
        if not among or among[0].startswith(FIELD):
            return self.value()
        members = self.value_among(among)
        wanted = shown(among[0], self.kind)
        is_number = type(wanted) in (bool, int, float) and not self.has_decimals
        # Otherwise, an equal element may have other bytes, as [1.0] has for [1].
        return members if members or is_number or has_one_encoding(wanted) else self.value()


class OrSet(Elements):
    """Adding wins over a concurrent removal. add(x), remove(x), clear, reset."""

    __slots__ = ()
    kind = "or_set"
    code = 5
    ops: ClassVar[Mapping[str, tuple[int, int]]] = {
        "add": (1, 1),
        "remove": (1, 1),
        "clear": (0, 0),
        "reset": (0, 0),
    }
    whole_ops: ClassVar[frozenset[str]] = frozenset({"reset", "clear"})

    def apply_op(
        self, op: str, args: list[Any], actor: int, seq: int, stamp: int, delta: Elements
    ) -> None:
        if not args:
            self.remove_all(delta.context)
            return
        element = _bytes_of(op, args[0])
        if op == "add":
            self.check_room(element)
            self.renew(element, actor, seq, delta)
        else:
            self.discard(element, delta.context)


class GSet(OrSet):
    """A grow-only set with `add(x)` and `reset`."""

    __slots__ = ()
    kind = "g_set"
    code = 3
    ops: ClassVar[Mapping[str, tuple[int, int]]] = {"add": (1, 1), "reset": (0, 0)}


_ALIVE = b"+"
_GONE = b"-"
_DIGEST_BYTES = 16


def _gone(element: bytes) -> bytes:
    """Return the tombstone of an element: its digest, or its bytes if they are shorter."""
    if len(element) < _DIGEST_BYTES:
        return _GONE + element
    return _GONE + blake2b(element, digest_size=_DIGEST_BYTES).digest()


class TwoPhaseSet(Elements):
    """A set in which removal is permanent, with `add(x)`, `remove(x)` and `reset`.

    Only a present element can be removed, and `reset` also forgets the removals that it has seen.
    An addition is stored as "+" and the element, and a removal as "-" and a tombstone of at most 16
    bytes. The tombstone hides any concurrent addition.
    """

    __slots__ = ()
    kind = "two_phase_set"
    code = 4
    ops: ClassVar[Mapping[str, tuple[int, int]]] = {
        "add": (1, 1),
        "remove": (1, 1),
        "reset": (0, 0),
    }

    def apply_op(
        self, op: str, args: list[Any], actor: int, seq: int, stamp: int, delta: Elements
    ) -> None:
        if op == "reset":
            self.remove_all(delta.context)
            return
        element = _bytes_of(op, args[0])
        alive = _ALIVE + element
        gone = _gone(element)
        if gone in self.elements:
            return
        if op == "add":
            self.check_room(alive)
            self.renew(alive, actor, seq, delta)
        elif alive in self.elements:
            self.discard(alive, delta.context)
            self.renew(gone, actor, seq, delta)

    def unpack(self, packed: Any) -> bytes:
        if type(packed) is bytes:
            if packed[:1] == _ALIVE:
                value_bytes(packed[1:], "an element")
                return packed
            if packed[:1] == _GONE and len(packed) <= 1 + _DIGEST_BYTES:
                return packed
        raise Malformed("an element of a two_phase_set must be marked as added or removed")

    def value(self) -> list[Any]:
        return self.value_among(
            marked[1:] for marked in sorted(self.elements) if marked[:1] == _ALIVE
        )

    def value_among(self, elements: Iterable[bytes]) -> list[Any]:
        return [
            shown(element, self.kind)
            for element in elements
            if _ALIVE + element in self.elements and _gone(element) not in self.elements
        ]
