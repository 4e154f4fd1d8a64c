"""Delta-state CRDTs with causal contexts. Create them with `new(kind)` or `decode(wire)`.

`operate` changes a state in place and returns a delta. `merge` joins deltas and full states in any
order, any number of times. The caller supplies the actor, sequence number and stamp.

The wire form is `[code, context, body]`. The context lists each actor once, as `[actor, spans,
...]`, where spans are one int or `[low, length, gap, length, ...]`. The body refers to actors by
index, and to sequence numbers as offsets down from the actor's highest.
"""

from typing import Any, Final

from quorate.consistency.crdt import counters, maps, registers, sequences, sets
from quorate.consistency.crdt.base import BY_KIND, Crdt, UnknownType, kind_of_code
from quorate.consistency.crdt.values import listed
from quorate.consistency.versions.context import CausalContext
from quorate.core.values.codec import Malformed

__all__ = ["KINDS", "Crdt", "UnknownType", "decode", "new"]

_MODULES = (counters, maps, registers, sequences, sets)
KINDS: Final[frozenset[str]] = frozenset(BY_KIND)


def new(kind: str) -> Crdt:
    """Return an empty CRDT. Raises `UnknownType`."""
    if type(kind) is not str or kind not in BY_KIND:
        raise UnknownType(f"unknown CRDT type {kind!r:.60}; use one of {', '.join(sorted(KINDS))}")
    return BY_KIND[kind]()


def decode(wire: Any) -> Crdt:
    """Decode a state or delta from its wire form, which may be untrusted.

    Raises `Malformed`, or `UnknownType` for an unknown kind.
    """
    parts = listed(wire, "a CRDT")
    if not parts:
        raise Malformed("a CRDT must not be an empty list")
    kind = kind_of_code(parts[0])
    if len(parts) != 3:
        parts = kind.from_brief(parts)
    _, context, body = parts
    found = kind(CausalContext.from_wire(context))
    found.load(listed(body, "the body of a CRDT"), list(found.context.spans), 1)
    return found
