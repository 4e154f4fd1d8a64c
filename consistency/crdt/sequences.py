"""A list CRDT for concurrent editing.

An item keeps its position identifier permanently (`positions.py`) and exists while it has a live
dot. `set` replaces the item's dots with a new one. Of concurrent `set` calls the last by stamp is
shown, and a `set` survives a concurrent deletion. Deleted items leave no tombstones.
"""

from bisect import bisect_left, insort
from collections.abc import Mapping, MutableMapping
from collections.abc import Sequence as Items
from typing import Any, ClassVar, Self

from quorate.consistency.crdt.dot_store import DotStore
from quorate.consistency.crdt.limits import (
    ELEMENT_BYTES_MAX,
    INSERT_ITEMS_MAX,
    PATH_LEVELS_MAX,
    SEQUENCE_ITEMS_MAX,
)
from quorate.consistency.crdt.overlay import Overlay
from quorate.consistency.crdt.positions import LEVEL, Place, between
from quorate.consistency.crdt.sequence_encoding import Item, read_items, rename_actors, write_items
from quorate.consistency.crdt.values import element_bytes, shown
from quorate.consistency.versions.context import CausalContext
from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.structures.type_guards import is_int

_FEW = 64


class Sequence(DotStore[Item]):
    """insert(index, items), append(item), delete(index, count=1), set(index, value), reset."""

    __slots__ = ("_added", "_gone", "cells", "order")
    kind = "sequence"
    code = 10
    dot_heap_bytes = 370
    ops: ClassVar[Mapping[str, tuple[int, int]]] = {
        "insert": (2, 2),
        "append": (1, 1),
        "delete": (1, 2),
        "set": (2, 2),
        "reset": (0, 0),
    }

    def __init__(self, context: CausalContext | None = None) -> None:
        super().__init__(context)
        self.order: list[Place] = []
        self.cells: MutableMapping[Place, tuple[tuple[int, int], ...]] = {}
        self._added: list[Place] = []
        self._gone: set[Place] = set()

    def fork(self, context: CausalContext) -> Self:
        fork = super().fork(context)
        fork.order = self.order.copy()  # only pointers, which an insertion moves anyway
        fork.cells = Overlay(self.cells)
        return fork

    def heap_bytes(self) -> int:
        return super().heap_bytes() + 8 * sum(map(len, self.order))

    # --- adding and removing dots -----------------------------------------------------------------

    def put_dot(self, actor: int, seq: int, payload: Item) -> None:
        super().put_dot(actor, seq, payload)
        place = payload[0]
        if (cell := self.cells.get(place)) is not None:
            self.cells[place] = (*cell, (actor, seq))
            return
        self.cells[place] = ((actor, seq),)
        if place in self._gone:
            self._gone.discard(place)
        else:
            self._added.append(place)

    def drop_dot(self, actor: int, seq: int) -> None:
        place = self.dots[actor][seq][0]
        super().drop_dot(actor, seq)
        if rest := tuple(dot for dot in self.cells[place] if dot != (actor, seq)):
            self.cells[place] = rest
        else:
            del self.cells[place]
            self._gone.add(place)

    def settle(self) -> None:
        """Bring `order` up to date with `cells`."""
        order = self.order
        added = self._added
        gone = self._gone
        if len(added) + len(gone) > _FEW:
            kept = [place for place in order if place not in gone] if gone else order
            self.order = sorted(kept + added)
        else:
            for place in gone:
                del order[bisect_left(order, place)]
            for place in added:
                insort(order, place)
        self._added, self._gone = [], set()

    # --- operations -------------------------------------------------------------------------------

    @classmethod
    def dots_needed(cls, op: str, args: list[Any]) -> int:
        super().dots_needed(op, args)
        if op != "insert":
            return 1
        if type(args[1]) not in (list, tuple) or not args[1]:
            raise UsageError("sequence.insert takes a list of at least one item")
        count = len(args[1])
        if count > INSERT_ITEMS_MAX:
            raise LimitExceeded(f"one insert takes at most {INSERT_ITEMS_MAX} items, not {count}")
        return count

    def apply_op(
        self, op: str, args: list[Any], actor: int, seq: int, stamp: int, delta: Sequence
    ) -> None:
        size = len(self.order)
        if op == "insert":
            self._insert(_index(args[0], size + 1), args[1], actor, seq, delta)
        elif op == "append":
            self._insert(size, args, actor, seq, delta)
        elif op == "set":
            self._set(_index(args[0], size), args[1], actor, seq, stamp, delta)
        elif op == "delete":
            at = _index(args[0], size)
            count = args[1] if len(args) > 1 else 1
            if not is_int(count, 1, size - at):
                raise UsageError(f"sequence.delete: there are {size - at} items from {at} on")
            for place in self.order[at : at + count]:
                for dot in self.cells[place]:
                    self.remove_dot(*dot, delta.context)
            del self.order[at : at + count]
            self._gone = set()
        else:
            self.remove_all(delta.context)
            self.settle()

    def _insert(self, at: int, items: Items[Any], actor: int, seq: int, delta: Sequence) -> None:
        size = len(self.order)
        order = self.order
        if size + len(items) > SEQUENCE_ITEMS_MAX:
            raise LimitExceeded(f"a sequence has at most {SEQUENCE_ITEMS_MAX} items")
        values = list(map(_item_bytes, items))
        left = order[at - 1] if at else ()
        right = order[at] if at < size else ()
        first = seq - len(values) + 1
        places = between(left, right, actor, first, len(values))
        if len(places[0]) > PATH_LEVELS_MAX * LEVEL:
            raise LimitExceeded(
                f"repeated insertions at this position are nested more than {PATH_LEVELS_MAX} "
                "levels deep; insert elsewhere, or rewrite the list"
            )
        for dot, (place, value) in enumerate(zip(places, values, strict=True), first):
            self.put_dot(actor, dot, (place, 0, value))
            delta.put_dot(actor, dot, (place, 0, value))
        order[at:at] = places
        self._added = []
        delta.settle()

    def _set(
        self, at: int, value: object, actor: int, seq: int, stamp: int, delta: Sequence
    ) -> None:
        place = self.order[at]
        item = (place, stamp, _item_bytes(value))
        for dot in self.cells[place]:
            self.remove_dot(*dot, delta.context)
        self.put_dot(actor, seq, item)
        delta.put_dot(actor, seq, item)
        delta.settle()

    # --- reading ----------------------------------------------------------------------------------

    def value(self) -> list[Any]:
        dots = self.dots
        found: list[Any] = []
        for place in self.order:
            cell = self.cells[place]
            actor, seq = cell[0]
            if len(cell) > 1:
                _, actor, seq = max((dots[a][s][1], a, s) for a, s in cell)
            found.append(shown(dots[actor][seq][2], self.kind))
        return found

    # --- wire -------------------------------------------------------------------------------------

    def body(self, names: Mapping[int, int], *, alive: bool = False) -> list[Any]:
        return write_items(self.order, self.cells, self.dots, names)

    def essence_from(self, wire: list[Any]) -> list[Any]:
        rename_actors(wire[2], self.context.actors())
        return [self.code, wire[2]]

    def load(self, body: list[Any], actors: list[int], depth: int) -> None:
        for actor, seq, item in read_items(body, actors, self.context):
            self.put_dot(actor, seq, item)
        self.order, self._added = self._added, []


def _index(index: object, size: int) -> int:
    if not is_int(index, 0, size - 1):
        reason = f"the range is 0 to {size - 1}" if size else "the sequence is empty"
        raise UsageError(f"sequence: invalid index {index!r:.60}; {reason}")
    return index


def _item_bytes(item: object) -> bytes:
    return element_bytes(item, ELEMENT_BYTES_MAX, "an item", keeps_tuples=True)
