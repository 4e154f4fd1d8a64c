"""Buffers a turn's operations on CRDTs until the commit.

An invalid operation is rejected when it is called. Operations that do not depend on the current
state are stored as they are, and applied at commit with dots (update IDs) from this host's log.

Other operations, and all operations of a turn that may be replayed elsewhere, are applied to a
copy. The resulting delta uses the activation's own dots, so merging it twice, or on two hosts, is
idempotent.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from quorate.consistency import crdt as crdts
from quorate.consistency.crdt import Crdt
from quorate.consistency.crdt.limits import AMOUNT_BITS_MAX, SET_ELEMENTS_MAX
from quorate.consistency.crdt.sets import OrSet, TwoPhaseSet
from quorate.consistency.replica.states import CrdtState
from quorate.core import codec
from quorate.core.errors import LimitExceeded
from quorate.hosts.agents.state.markers import DOTS_MAX

BY_STATE: Final = frozenset(("sequence", "or_map"))
"""The CRDT types whose operations may fail, or have another effect, on a different state."""
COUNTS: Final = {
    "g_counter": frozenset(("increment",)),
    "pn_counter": frozenset(("increment", "decrement")),
}
OP_BYTES: Final = 32
"""The size charged for an operation in addition to its arguments."""
Operation = tuple[str, list[Any]]


class Dots:
    """Allocates the dots of one turn. `stamp()` reads the host's hybrid logical clock."""

    __slots__ = ("actor", "first", "next", "stamp")

    def __init__(self, actor: int, first: int, stamp: Callable[[], int]) -> None:
        self.actor = actor
        self.first = first
        self.next = first
        self.stamp = stamp

    def take(self, count: int) -> int:
        """Allocate `count` dots, and return the last. Raises `LimitExceeded`."""
        if self.next + count - self.first > DOTS_MAX:
            raise LimitExceeded(f"one turn takes at most {DOTS_MAX} operations on CRDTs")
        self.next += count
        return self.next


class Draft:
    """One turn's pending changes to one CRDT."""

    __slots__ = ("_dots", "copy", "delta", "kind", "ops", "stamp")

    def __init__(self, kind: str, dots: Dots) -> None:
        self.kind = kind
        self.ops: list[Operation] = []
        self._dots = dots
        self.copy: Crdt | None = None
        """The state with all operations applied, created on demand."""
        self.delta: Crdt | None = None
        self.stamp = 0

    def add(self, op: str, args: list[Any], state: CrdtState | None) -> None:
        """Add an operation. On `UsageError`, `LimitExceeded` or `WrongType`, nothing is added."""
        if self.kind in BY_STATE or self.copy is not None:
            self.draw(state)
            self._do(op, args)
        elif not _surely_done(self.kind, op, args):
            tried = crdts.new(self.kind)
            tried.operate(op, args, 1, tried.dots_needed(op, args), 1)
            if op == "add" and state is not None:
                _look_at_room(state.crdt, len(self.ops))
        self.ops.append((op, args))

    def draw(self, state: CrdtState | None) -> Crdt:
        """Return the working copy, creating it from `state` if necessary."""
        if self.copy is None:
            self.copy = crdts.new(self.kind) if state is None else copied(state.crdt)
            self.stamp = 0 if state is None else state.stamp
            for op, args in self.ops:
                self._do(op, args)
        return self.copy

    def _do(self, op: str, args: list[Any]) -> None:
        copy, dots = self.copy, self._dots
        if copy is None:
            return
        stamp = max(dots.stamp(), self.stamp)
        seq = dots.take(copy.dots_needed(op, args))
        delta = copy.operate(op, args, dots.actor, seq, stamp)
        self.stamp = stamp
        if self.delta is None:
            self.delta = delta
        else:
            self.delta.merge(delta)


def _surely_done(kind: str, op: str, args: list[Any]) -> bool:
    """Return whether this is an ordinary counter operation, which needs no trial run."""
    counts = COUNTS.get(kind)
    if counts is None or op not in counts or len(args) > 1:
        return False
    return not args or (type(args[0]) is int and 0 <= args[0] < 1 << AMOUNT_BITS_MAX)


def charge_bytes(args: list[Any]) -> int:
    """Return the size charged for an operation. Raises `UsageError` if it cannot be encoded."""
    if not args or (len(args) == 1 and type(args[0]) is int):
        return OP_BYTES
    return OP_BYTES + len(codec.encode_value(args))


def copied(crdt: Crdt) -> Crdt:
    """Return a copy of a CRDT."""
    return crdts.decode(crdt.wire())


def _look_at_room(crdt: Crdt, more: int) -> None:
    if isinstance(crdt, OrSet | TwoPhaseSet) and len(crdt.elements) + more >= SET_ELEMENTS_MAX:
        raise LimitExceeded(f"a {crdt.kind} has at most {SET_ELEMENTS_MAX} elements")
