"""A map from strings to nested CRDTs that share one causal context.

A key exists while its CRDT has live data. `remove` resets the data that it has seen, so a
concurrent update survives. If hosts concurrently give a key two kinds, both are kept, every host
shows the kind with the lower code, and `mixed()` lists the key.

A delta records the keys that it affects in `touched`, and a join visits only those. A full state
affects all keys. Only a locally created delta (`fresh`) includes `touched` in its wire form,
because a decoded delta that becomes a host's state must encode like a state.
"""

from collections.abc import Iterable, Mapping, MutableMapping, Sequence
from itertools import batched
from typing import Any, ClassVar, Self

from quorate.consistency.crdt.base import BY_CODE, BY_KIND, Crdt, UnknownType, kind_of_code
from quorate.consistency.crdt.limits import MAP_DEPTH_MAX, MAP_KEY_BYTES_MAX, MAP_KEYS_MAX
from quorate.consistency.crdt.overlay import Overlay
from quorate.consistency.crdt.values import FIELD, listed
from quorate.consistency.versions.context import CausalContext
from quorate.core.errors import LimitExceeded, UsageError, WrongType
from quorate.core.values.codec import Malformed
from quorate.core.values.value_checks import check_text


class OrMap(Crdt):
    """A map with `update(key, kind, op, args)`, `remove(key)`, `clear` and `reset`."""

    __slots__ = ("children", "fresh", "touched")
    kind = "or_map"
    code = 9
    ops: ClassVar[Mapping[str, tuple[int, int]]] = {
        "update": (4, 4),
        "remove": (1, 1),
        "clear": (0, 0),
        "reset": (0, 0),
    }
    whole_ops: ClassVar[frozenset[str]] = frozenset({"reset", "clear"})

    def __init__(self, context: CausalContext | None = None) -> None:
        super().__init__(context)
        self.children: MutableMapping[str, dict[int, Crdt]] = {}
        self.touched: frozenset[str] | None = None
        self.fresh = False

    # --- reading ----------------------------------------------------------------------------------

    def shown(self, key: str) -> Crdt | None:
        """Return the live CRDT at `key` with the lowest code, if any."""
        kinds = self.children.get(key, {})
        return next((kinds[code] for code in sorted(kinds) if not kinds[code].is_empty()), None)

    def value(self) -> dict[str, Any]:
        pairs = ((key, self.shown(key)) for key in sorted(self.children))
        return {key: child.value() for key, child in pairs if child is not None}

    def is_empty(self) -> bool:
        return not any(map(self.shown, self.children))

    def is_bare(self) -> bool:
        return not self.children

    def value_for(self, among: Sequence[bytes]) -> dict[str, Any]:
        if not among or not among[0].startswith(FIELD):
            return self.value()
        key = among[0][1:].decode(errors="surrogatepass")
        child = self.shown(key)
        return {key: child.value_for(among[1:])} if child else {}

    def fork(self, context: CausalContext) -> Self:
        fork = type(self)(context)
        fork.children = Overlay(
            self.children, lambda kinds: {code: kinds[code].fork(context) for code in kinds}
        )
        return fork

    def heap_bytes(self) -> int:
        children = (child for kinds in self.children.values() for child in kinds.values())
        return 200 + sum(250 + child.heap_bytes() for child in children)

    # --- operations -------------------------------------------------------------------------------

    @classmethod
    def dots_needed(cls, op: str, args: list[Any]) -> int:
        kind: type[Crdt] = cls
        for _ in range(MAP_DEPTH_MAX + 1):
            if kind is not cls or op != "update":
                return super().dots_needed(op, args) if kind is cls else kind.dots_needed(op, args)
            super().dots_needed(op, args)
            key, name, op, args = args
            _check_key(key)
            if type(name) is not str or name not in BY_KIND:
                raise UnknownType(f"unknown CRDT type {name!r:.60} for the key {key!r:.60}")
            kind = BY_KIND[name]
        raise LimitExceeded(f"maps can be nested at most {MAP_DEPTH_MAX} deep")

    def operate(self, op: str, args: list[Any], actor: int, seq: int, stamp: int) -> Self:
        delta = super().operate(op, args, actor, seq, stamp)
        self.touched = None
        self.fresh = False
        return delta

    def apply_op(
        self, op: str, args: list[Any], actor: int, seq: int, stamp: int, delta: OrMap
    ) -> None:
        if op == "update":
            self._update(args, actor, seq, stamp, delta)
        elif op == "remove":
            _check_key(args[0])
            self._reset(args, actor, seq, stamp, delta)
            delta.touched = frozenset(args)
            delta.fresh = True
        else:
            self._reset(list(self.children), actor, seq, stamp, delta)

    def _update(self, call: list[Any], actor: int, seq: int, stamp: int, delta: OrMap) -> None:
        key, kind, op, args = call
        shown = self.shown(key)
        if shown is None and len(self.children) >= MAP_KEYS_MAX and key not in self.children:
            raise LimitExceeded(f"a map has at most {MAP_KEYS_MAX} keys")
        if shown and shown.kind != kind:
            raise WrongType(f"the key {key!r:.60} is a {shown.kind}, not a {kind}")
        made = BY_KIND[kind]
        child = self.children.get(key, {}).get(made.code) or made(self.context)
        part = made(delta.context)
        child.apply_op(op, args, actor, seq, stamp, part)
        self._keep(key, child)
        delta._keep(key, part)
        delta.touched = frozenset((key,))
        delta.fresh = True

    def _reset(self, keys: Iterable[str], actor: int, seq: int, stamp: int, delta: OrMap) -> None:
        for key in keys:
            for child in list(self.children.get(key, {}).values()):
                part = type(child)(delta.context)
                child.apply_op("reset", [], actor, seq, stamp, part)
                self._keep(key, child)
                delta._keep(key, part)

    def _keep(self, key: str, child: Crdt) -> None:
        """Store `child` under `key`, or remove it if it is bare."""
        kinds = self.children.setdefault(key, {})
        if child.is_bare():
            kinds.pop(child.code, None)
        else:
            kinds[child.code] = child
        if not kinds:
            del self.children[key]

    # --- join -------------------------------------------------------------------------------------

    def join_store(self, other: OrMap) -> bool:
        keys: Iterable[str] | None = other.touched
        if other.touched is None or self.touched is None:
            self.touched = None
            self.fresh = False
        else:
            self.touched |= other.touched  # the join of two deltas is still a delta
        if keys is None:
            keys = dict.fromkeys((*self.children, *other.children))
        changed = False
        for key in keys:
            ours = self.children.get(key, {})
            theirs = other.children.get(key, {})
            for code in {*ours, *theirs}:
                made = BY_CODE[code]
                child = ours.get(code) or made(self.context)
                if child.join_store(theirs.get(code) or made(other.context)):
                    self._keep(key, child)
                    changed = True
        return changed

    # --- wire: [[key, code, body, ...] by key and code]; a fresh delta adds [keys only touched] ---

    def body(self, names: Mapping[int, int], *, alive: bool = False) -> list[Any]:
        flat: list[Any] = []
        for key in sorted(self.children):
            kinds = self.children[key]
            for code in sorted(kinds):
                if not (alive and kinds[code].is_empty()):
                    flat += (key, code, kinds[code].body(names, alive=alive))
        if not alive and self.touched is not None and self.fresh:
            return [flat, sorted(self.touched - self.children.keys())]
        return [flat]

    def load(self, body: list[Any], actors: list[int], depth: int) -> None:
        if depth > MAP_DEPTH_MAX:
            raise Malformed(f"maps can be nested at most {MAP_DEPTH_MAX} deep")
        if len(body) not in (1, 2):
            raise Malformed("an or_map must hold its keys, and optionally its touched keys")
        flat = listed(body[0], "the keys of an or_map")
        if len(flat) % 3:
            raise Malformed("an or_map must consist of triples of key, code and body")
        before = ("", -1)
        for name, code, child_body in batched(flat, 3, strict=True):
            key = _key(name)
            made = kind_of_code(code)
            if (key, code) <= before:
                raise Malformed("the keys of an or_map must be ascending")
            before = (key, code)
            child = made(self.context)
            child.load(listed(child_body, "the body of a CRDT"), actors, depth + 1)
            if child.is_bare():
                raise Malformed("a key of an or_map holds nothing")
            self.children.setdefault(key, {})[code] = child
        if len(body) == 2:
            only = map(_key, listed(body[1], "the keys touched"))
            self.touched = frozenset((*self.children, *only))


def _check_key(key: object) -> None:
    """Raise `UsageError` unless `key` is a valid Unicode string within the size limit."""
    if type(key) is not str:
        raise UsageError(f"a key of an or_map must be a str, not {type(key).__name__}")
    size = len(check_text(key, "a key of an or_map").encode())
    if size > MAP_KEY_BYTES_MAX:
        raise LimitExceeded(f"a map key has {size} bytes; the limit is {MAP_KEY_BYTES_MAX}")


def _key(key: object) -> str:
    if type(key) is not str or len(key) > MAP_KEY_BYTES_MAX:
        raise Malformed("a key of an or_map must be a short string")
    return key
