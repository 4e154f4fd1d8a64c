"""The state of one key, a register or a CRDT, and the join of two states.

The join is commutative, associative and idempotent, and contexts only grow. Registers use dotted
version vectors: an entry was overwritten if the other side's context covers it and the other side
does not hold it (Preguica, Baquero, Almeida, Fonte, Goncalves 2010, "Dotted version vectors").

A register's context dicts are shared and must not be modified in place.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from quorate.consistency.crdt import Crdt, decode
from quorate.consistency.versions.vectors import covers, join_into
from quorate.core.structures.tuples import maker
from quorate.core.structures.type_guards import as_list, is_dict, is_list
from quorate.core.values import codec
from quorate.core.values.codec import Malformed

REGISTER = "register"
ENTRIES_MAX = 4096
BESIDE_LOGS = 1 << 52
"""Actors at or above this number have no log. Their dots come from prepared deltas (`join_delta`),
whose positions in the hosts' logs are recorded in the state's `deps`.
"""
GROUP = 0
"""The pseudo-actor of the strong plane in `deps`. Its sequence number is a Raft log index."""
_HEAD = b"\x83" + codec.dumps(REGISTER)
"""The CBOR header of a three-item array, and its first item, the kind."""
Vector = dict[int, int]


class RegisterEntry(NamedTuple):
    """One written value, or a tombstone (`value` None). (actor, seq) is its dot."""

    actor: int
    seq: int
    stamp: int
    value: bytes | None
    deps: Vector | None = None
    """The causal history of the writing session, including its strong index (`GROUP`)."""


new_entry: Final = maker(RegisterEntry)


class RegisterState:
    """The current entries of a register, and the vector of all writes that it has seen."""

    __slots__ = ("context", "digest", "entries", "lsn")
    kind = REGISTER

    def __init__(self, entries: list[RegisterEntry], context: Vector) -> None:
        self.entries = entries
        self.context = context
        self.lsn = 0
        """The commit group of the last change; synced when the replica's `synced_lsn` is at it."""
        self.digest: int | None = None
        """The key's digest in the Merkle tree, or None if it is not in the tree yet."""

    @property
    def stamp(self) -> int:
        """The highest stamp of a present entry."""
        return winner.stamp if (winner := self.winner) else 0

    @property
    def winner(self) -> RegisterEntry | None:
        """The entry that last-write-wins shows: the highest (stamp, actor, seq)."""
        entries = self.entries
        if len(entries) == 1:
            return entries[0]
        return max(entries, key=rank, default=None)

    @property
    def is_dead(self) -> bool:
        """Whether all entries are tombstones."""
        return all(entry.value is None for entry in self.entries)

    def covered_by(self, cut: Mapping[int, int]) -> bool:
        """Whether every dot that was ever seen here is within `cut`."""
        return covers(cut, self.context)

    def merge(self, entries: list[RegisterEntry], context: Vector) -> bool:
        """Join with another state; True if anything changed."""
        mine = self.entries
        own = self.context
        kept = [
            entry
            for entry in mine
            if entry.seq > context.get(entry.actor, 0) or has_dot(entries, entry)
        ]
        fresh = [entry for entry in entries if entry.seq > own.get(entry.actor, 0)]
        context = joined(own, context)
        if not fresh and len(kept) == len(mine) and context == own:
            return False
        self.entries = sorted(kept + fresh) if fresh else kept
        self.context = context
        return True

    def reduce(self) -> list[RegisterEntry]:
        """Keep only the winner, and return the losers.

        This is safe because a write always has a higher stamp than the entries that it has seen.
        """
        winner = self.winner
        losers = [entry for entry in self.entries if entry is not winner]
        if winner is not None:
            self.entries = [winner]
        return losers

    def drop_covered(self, cut: Mapping[int, int]) -> bool:
        """Remove entries with dots within `cut`; True if any was."""
        kept = [entry for entry in self.entries if entry.seq > cut.get(entry.actor, 0)]
        changed = len(kept) != len(self.entries)
        self.entries = kept
        return changed

    def wire(self) -> list[Any]:
        """Return the canonical wire form. Equal states give equal bytes."""
        return [REGISTER, self._rows(), flat(self.context)]

    def _rows(self) -> list[Any]:
        return [
            [e.actor, e.seq, e.stamp, e.value, None if e.deps is None else flat(e.deps)]
            for e in sorted(self.entries)
        ]

    def encode(self) -> tuple[bytes, bytes]:
        """Return the bytes to digest and the encoded `wire()`.

        The digest omits the context, which depends on when each replica collected tombstones.
        """
        rows = codec.dumps(self._rows())
        return rows, b"".join((_HEAD, rows, codec.dumps(flat(self.context))))


class CrdtState:
    """A CRDT, with the highest stamp and the causal dependencies of its updates."""

    __slots__ = ("borrowers", "crdt", "deps", "digest", "kind", "lsn", "stamp")

    def __init__(self, crdt: Crdt, stamp: int, deps: Vector | None = None) -> None:
        self.crdt = crdt
        self.kind = crdt.kind
        self.stamp = stamp
        self.deps = deps or {}
        self.lsn = 0
        self.digest: int | None = None
        self.borrowers: tuple[object, ...] = ()
        """The holders of forks of `crdt`. A change must use `writable`, except that of a counter,
        whose forks are whole copies."""

    def writable(self) -> Crdt:
        """Return the CRDT for a change. If forks read through to it, they keep the old one."""
        if self.borrowers:
            self.crdt = decode(self.crdt.wire())
            self.borrowers = ()
        return self.crdt

    @property
    def is_dead(self) -> bool:
        return self.crdt.is_empty()

    def covered_by(self, cut: Mapping[int, int]) -> bool:
        """Whether every dot that was ever seen here is within `cut`."""
        context = self.crdt.context
        beside = False
        for actor in context.spans:
            if actor >= BESIDE_LOGS:
                beside = True
            elif context.high(actor) > cut.get(actor, 0):
                return False
        if not beside:
            return True
        return all(a == GROUP or seq <= cut.get(a, 0) for a, seq in self.deps.items())

    def merge(self, other: CrdtState) -> bool:
        """Join another state or delta; True if anything changed."""
        changed = self.writable().merge(other.crdt)
        return self.took(other.stamp, other.deps) or changed

    def took(self, stamp: int, deps: Vector | None) -> bool:
        """Record an update's stamp and dependencies, and return whether either is new."""
        notification = stamp > self.stamp
        if notification:
            self.stamp = stamp
        if deps and (both := joined(deps, self.deps)) is not self.deps:
            self.deps = both
            notification = True
        return notification

    def wire(self) -> list[Any]:
        """Return the canonical wire form. Equal states give equal bytes."""
        parts = [self.crdt.kind, self.stamp, self.crdt.wire()]
        return [*parts, flat(self.deps)] if self.deps else parts

    def encode(self) -> tuple[bytes, bytes]:
        """Return the bytes to digest and the encoded `wire()`.

        The digest covers the live data and each actor's highest sequence number.
        """
        highs = flat(self.crdt.context.highs())
        wire = self.wire()
        body = codec.dumps(wire)
        return codec.dumps([self.crdt.essence_from(wire[2]), highs]), body


KeyState = RegisterState | CrdtState


def rank(entry: RegisterEntry) -> tuple[int, int, int]:
    """The order of last-write-wins: the stamp, then the actor, then the sequence."""
    return (entry.stamp, entry.actor, entry.seq)


def has_dot(entries: list[RegisterEntry], wanted: RegisterEntry) -> bool:
    return any(e.actor == wanted.actor and e.seq == wanted.seq for e in entries)


def joined(one: Vector, other: Vector) -> Vector:
    """Return the pointwise maximum. The result may be `other` itself."""
    for actor, seq in one.items():
        if seq > other.get(actor, 0):
            break
    else:
        return other
    result = dict(one)
    join_into(result, other)
    return result


def flat[K: (int, str)](vector: Mapping[K, int]) -> list[K | int]:
    """Return `[actor, seq, actor, seq, ...]`, sorted by actor."""
    result: list[K | int] = []
    for actor in sorted(vector):
        result += (actor, vector[actor])
    return result


def from_flat(parts: Sequence[Any]) -> dict[Any, int]:
    """Reverse `flat`. An odd length raises `ValueError`."""
    if len(parts) == 2:  # most keys have one writer
        return {parts[0]: parts[1]}
    return dict(zip(parts[::2], parts[1::2], strict=True))


def vector_of(value: Any) -> Vector:
    """A vector from its flat list. Raises `Malformed`."""
    if not is_list(value) or len(value) % 2:
        raise Malformed("a vector must be a list of actor, seq pairs")
    for number in value:
        if type(number) is not int or not 0 < number < 1 << 63:
            raise Malformed(f"a vector holds {number!r} where an actor or a sequence must be")
    return from_flat(value)


def deps_of(value: Any) -> Vector:
    """Parse dependencies from a flat list, which may include `GROUP`. Raises `Malformed`."""
    if is_list(value) and value[:1] == [GROUP]:
        return {GROUP: vector_of([1, *value[1:2]])[1], **vector_of(value[2:])}
    return vector_of(value)


def vector_from(value: Any) -> Vector:
    """A vector from a message: a map, or a flat list. Raises `Malformed`."""
    if is_list(value):
        return vector_of(value)
    if not is_dict(value):
        raise Malformed("a vector must be a map of actor to sequence")
    for actor, seq in value.items():
        if type(actor) is not int or type(seq) is not int or actor <= 0 or seq < 0:
            raise Malformed("a vector must be a map of actor to sequence")
    return value


def entry_of(row: Any) -> RegisterEntry:
    """Parse an untrusted register entry. Raises `Malformed`."""
    if is_list(row) and len(row) == 5:
        actor, seq, stamp, value, deps = row
        if (
            type(actor) is type(seq) is type(stamp) is int
            and 0 < actor < 1 << 63
            and 0 < seq < 1 << 63
            and 0 <= stamp < 1 << 64
            and (value is None or isinstance(value, bytes))
        ):
            return RegisterEntry(actor, seq, stamp, value, None if deps is None else deps_of(deps))
    raise Malformed("a register entry must be [actor, seq, stamp, value, deps]")


def state_of(wire: Any) -> KeyState:
    """A key's state from its wire form. Raises `Malformed`, `UnknownType`."""
    parts = as_list(wire)
    if len(parts) not in (3, 4) or not isinstance(parts[0], str):
        raise Malformed("a key's state must be [kind, ...] with three or four parts")
    if parts[0] == REGISTER and len(parts) == 3:
        rows = parts[1]
        if not is_list(rows) or len(rows) > ENTRIES_MAX:
            raise Malformed("a register's entries must be a list")
        entries = sorted(map(entry_of, rows))
        context = vector_of(parts[2])
        if any(e.seq > context.get(e.actor, 0) for e in entries):
            raise Malformed("a register's context does not cover its entries")
        return RegisterState(entries, context)
    if type(parts[1]) is not int or not 0 <= parts[1] < 1 << 64:
        raise Malformed("the stamp of a state must be a number of 64 bits")
    crdt = decode(parts[2])
    if crdt.kind != parts[0]:
        raise Malformed(f"a state declares the kind {parts[0]!r} but holds a {crdt.kind!r}")
    return CrdtState(crdt, parts[1], deps_of(parts[3]) if len(parts) == 4 else None)


def state_on_disk(wire: Any) -> KeyState:
    """Parse a state that this replica wrote, without validating each register entry.

    Raises like `state_of`, or an error such as `TypeError` if the value is not a state.
    """
    if len(wire) != 3 or wire[0] != REGISTER:
        return state_of(wire)
    _, rows, context = wire
    entries = [
        RegisterEntry(actor, seq, stamp, value, None if deps is None else from_flat(deps))
        for actor, seq, stamp, value, deps in rows
    ]
    return RegisterState(entries, from_flat(context))
