"""A replica's states, carried out of a copy of its tables and into the empty tables of a new one.

The law of this file: a copy shows one moment, and is read in pieces of bounded size; what is
written anew is what a replica itself would have written, so that it starts from it as after a
restart. Nothing here knows of files, hosts that answer, or time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from quorate.consistency.replica.conflict_feed import KNOWN, ROW, ConflictFeed, conflict_of
from quorate.consistency.replica.definitions import Conflict
from quorate.consistency.replica.flusher import MARK, Mark
from quorate.consistency.replica.key_states import CONFLICTS, KEYS, META, KeyStates, StoreStates
from quorate.consistency.replica.states import (
    BESIDE_LOGS,
    GROUP,
    KeyState,
    RegisterState,
    Vector,
    state_of,
)
from quorate.consistency.ring.placement import PARTITIONS, Ring
from quorate.core import codec
from quorate.core.errors import CorruptStorage
from quorate.core.storage.engine import Engine
from quorate.core.storage.pieces import piece
from quorate.core.storage.state_store import StateStore

STATE_DEPTH_MAX = 40
_DIGEST_BYTES = 8

Piece = tuple[list[Any], bytes | None]
"""(rows, where the next piece begins; None: that was the last)"""


class CopiedStates:
    """Reads the tables `STATE_TABLES` in an engine that nobody writes to."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self.stores: dict[str, int] = {
            key[6:].decode(): codec.loads(value)
            for key, value in engine.scan(META, b"store/", b"store0")
        }
        """Name -> number."""
        mark = engine.get(META, MARK)
        known = Mark(0, 0, {}, {}, {}) if mark is None else Mark.decode(mark)
        self.applied, self.actors = known.applied, known.actors

    def states(self, store: str, partition: int, start: bytes = b"") -> Piece:
        """[key, state as bytes] of one partition, in order, from `start` on."""
        number = self.stores.get(store)
        if number is None:
            return [], None
        first = number.to_bytes(2, "big") + bytes((partition,))
        stop = (int.from_bytes(first, "big") + 1).to_bytes(3, "big")
        rows, after = piece(self._engine, KEYS, start or first, stop)
        return [[key[4:].decode(), value[_DIGEST_BYTES:]] for key, value in rows], after

    def partitions(self, store: str) -> bytes:
        """Return the numbers of the store's partitions that hold keys, one byte each."""
        prefix = self.stores[store].to_bytes(2, "big")
        found, start = bytearray(), prefix
        while (rows := self._engine.scan(KEYS, start, limit=1)) and rows[0][0][:2] == prefix:
            found.append(rows[0][0][2])
            start = (int.from_bytes(rows[0][0][:3], "big") + 1).to_bytes(3, "big")
        return bytes(found)

    def conflicts(self, store: str, start: bytes = b"") -> Piece:
        """Conflicts of a store as bytes, oldest first, from `start` on."""
        number = self.stores.get(store)
        if number is None:
            return [], None
        first = number.to_bytes(2, "big") + ROW
        rows, after = piece(self._engine, CONFLICTS, start or first, first[:2] + KNOWN)
        return [body for _, body in rows], after


def carried_state(body: bytes) -> KeyState:
    """A key's state from its bytes. Raises `Malformed`, `UnknownType`."""
    return state_of(codec.loads(body, depth_max=STATE_DEPTH_MAX))


def carried_conflict(store: str, body: bytes) -> Conflict:
    """A conflict from its bytes. Raises `Malformed`."""
    try:
        return conflict_of(store, codec.loads(body, depth_max=STATE_DEPTH_MAX))
    except (TypeError, ValueError) as error:
        if isinstance(error, codec.Malformed):
            raise
        raise codec.Malformed(f"a conflict cannot be read: {error}") from error


def seen_by(state: KeyState) -> Vector:
    """How far every actor's updates are, of which a state knows: those that it had seen, and those
    that the sessions had that made it."""
    seen: Vector = {}
    found: list[Vector] = []
    if isinstance(state, RegisterState):
        found = [state.context, *(entry.deps for entry in state.entries if entry.deps)]
    else:
        context = state.crdt.context
        found = [{actor: context.high(actor) for actor in context.spans}, state.deps]
    for vector in found:
        for actor, seq in vector.items():
            if GROUP < actor < BESIDE_LOGS and seq > seen.get(actor, 0):
                seen[actor] = seq
    return seen


class NewStates:
    """Writes the tables of a replica that begins with what others had. `disk` is empty; `wanted`:
    the partitions that the new host owns of a store with so many replicas."""

    def __init__(self, disk: StateStore, wanted: Callable[[int], Iterable[int]]) -> None:
        self._disk = disk
        self._key_states = KeyStates(disk, 0)
        self._feed = ConflictFeed(disk, 1 << 40)
        self._wanted = wanted
        self._owned: frozenset[int] = frozenset(range(PARTITIONS))
        self._store: StoreStates | None = None

    def begin(self, store: str, replicas: int) -> None:
        """What follows is of this store."""
        self._save_pages()
        self._store = self._key_states.store(store)
        self._owned = frozenset(self._wanted(replicas))

    def take(self, rows: Iterable[tuple[str, KeyState]]) -> None:
        """States of the present store; each key comes once."""
        held = self._begun()
        for key, state in rows:
            if held.point(key) >> 24 in self._owned:
                state.digest = None  # it is in no tree yet
                held.add(key, state)
        held.settle_all()
        held.states.clear()
        self._flush_if_much()

    def take_conflicts(self, conflicts: Iterable[Conflict]) -> None:
        """Conflicts of the present store, oldest first."""
        held = self._begun()
        for conflict in conflicts:
            if held.point(conflict.key) >> 24 in self._owned:
                self._feed.add(held, conflict)
        self._flush_if_much()

    def finish(self, applied: Vector, actors: dict[int, str], ring: Ring | None) -> None:
        """Everything is on disk. `applied`: whatever was made up to there is here, or is lost."""
        self._save_pages()
        mark = Mark(0, 0, applied, {}, actors, ring)
        self._disk.put(META, MARK, mark.encode())
        self._disk.flush_blocking()

    def save(self) -> None:
        """All that was taken is on disk, for another to go on with."""
        self._save_pages()
        self._disk.flush_blocking()

    def _begun(self) -> StoreStates:
        if self._store is None:
            raise CorruptStorage("states came before the store that they belong to")
        return self._store

    def _flush_if_much(self) -> None:
        if self._disk.wants_flush:
            self._disk.flush_blocking()

    def _save_pages(self) -> None:
        if self._store is not None:
            self._store.save_pages()
