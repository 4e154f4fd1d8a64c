"""Reads key states from a copy of a replica's tables, and writes them into a new replica's tables.

The copy is a point-in-time snapshot and is read in bounded chunks. The new tables have the normal
format, so the replica opens them as it would after a restart.
"""

from collections.abc import Callable, Iterable
from typing import Any

from quorate.consistency.replica.conflict_feed import ROW, ConflictFeed, conflict_of
from quorate.consistency.replica.definitions import Conflict
from quorate.consistency.replica.flusher import MARK, FlushCheckpoint
from quorate.consistency.replica.key_states import (
    CONFLICTS,
    KEYS,
    META,
    KeyStates,
    StateCache,
    StoreStates,
    prefix_end,
)
from quorate.consistency.replica.states import (
    BESIDE_LOGS,
    GROUP,
    KeyState,
    RegisterState,
    Vector,
    state_of,
)
from quorate.consistency.ring.placement import Ring
from quorate.core.errors import CorruptStorage
from quorate.core.storage.chunked_scan import piece
from quorate.core.storage.engine import Engine
from quorate.core.storage.state_store import StateStore
from quorate.core.values import codec

STATE_DEPTH_MAX = 40
_DIGEST_BYTES = 8

Piece = tuple[list[Any], bytes | None]
"""(rows, start of the next chunk or None after the last)"""


class CopiedStates:
    """Reads the `STATE_TABLES` of an engine that is not being written."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self.stores: dict[str, int] = {
            key[6:].decode(): codec.loads(value)
            for key, value in engine.scan(META, b"store/", b"store0")
        }
        """Store numbers by name."""
        known = FlushCheckpoint.decode(engine.get(META, MARK))
        self.applied, self.actors = known.applied, known.actors

    def states(self, store: str, partition: int, start: bytes = b"") -> Piece:
        """Read `[key, encoded state]` rows of one partition, in order, from `start`."""
        rows, after = self._piece(KEYS, store, bytes((partition,)), start)
        return [[key[4:].decode(), value[_DIGEST_BYTES:]] for key, value in rows], after

    def partitions(self, store: str) -> bytes:
        """Return the numbers of the store's partitions that hold keys, one byte each."""
        prefix = self.stores[store].to_bytes(2)
        found = bytearray()
        start = prefix
        while (rows := self._engine.scan(KEYS, start, limit=1)) and rows[0][0][:2] == prefix:
            found.append(rows[0][0][2])
            start = prefix_end(rows[0][0][:3])
        return bytes(found)

    def conflicts(self, store: str, start: bytes = b"") -> Piece:
        """Read the encoded conflicts of a store, oldest first, from `start`."""
        rows, after = self._piece(CONFLICTS, store, ROW, start)
        return [body for _, body in rows], after

    def _piece(self, table: str, store: str, section: bytes, start: bytes) -> Piece:
        """Return some of the rows whose keys begin with the store's number and `section`."""
        if store not in self.stores:
            return [], None
        first = self.stores[store].to_bytes(2) + section
        return piece(self._engine, table, start or first, prefix_end(first))


def carried_state(body: bytes) -> KeyState:
    """Decode a key's state. Raises `Malformed` or `UnknownType`."""
    return state_of(codec.loads(body, depth_max=STATE_DEPTH_MAX))


def carried_conflict(store: str, body: bytes) -> Conflict:
    """Decode a conflict. Raises `Malformed`."""
    try:
        return conflict_of(store, codec.loads(body, depth_max=STATE_DEPTH_MAX))
    except codec.Malformed:
        raise
    except (TypeError, ValueError) as error:
        raise codec.Malformed(f"a conflict cannot be read: {error}") from error


def seen_by(state: KeyState) -> Vector:
    """Return the highest sequence number of each actor in a state's context and dependencies."""
    seen: Vector = {}
    if isinstance(state, RegisterState):
        found = [state.context, *(entry.deps for entry in state.entries if entry.deps)]
    else:
        found = [state.crdt.context.highs(), state.deps]
    for vector in found:
        for actor, seq in vector.items():
            if GROUP < actor < BESIDE_LOGS and seq > seen.get(actor, 0):
                seen[actor] = seq
    return seen


class NewStates:
    """Writes existing states into the empty tables of a new replica.

    `wanted(replicas)` returns the partitions that the new host owns for that replica count.
    """

    def __init__(self, disk: StateStore, wanted: Callable[[int], Iterable[int]]) -> None:
        self._disk = disk
        self._key_states = KeyStates(disk, StateCache(0, 0))
        self._feed = ConflictFeed(disk, 1 << 40)
        self._wanted = wanted
        self._owned = frozenset[int]()
        self._store: StoreStates | None = None

    def begin(self, store: str, replicas: int) -> None:
        """Select the store for the following calls."""
        self._save_pages()
        self._store = self._key_states.store(store)
        self._owned = frozenset(self._wanted(replicas))

    def take(self, rows: Iterable[tuple[str, KeyState]]) -> None:
        """Add states to the current store. Each key may be given only once."""
        held = self._begun()
        for key, state in rows:
            if held.point(key) >> 24 in self._owned:
                state.digest = None  # not in the Merkle tree yet
                held.add(key, state)
        held.settle_all()
        held.cache.trim()
        self._flush_if_much()

    def take_conflicts(self, conflicts: Iterable[Conflict]) -> None:
        """Add conflicts to the current store, oldest first."""
        held = self._begun()
        for conflict in conflicts:
            if held.point(conflict.key) >> 24 in self._owned:
                self._feed.add(held, conflict)
        self._flush_if_much()

    def finish(self, applied: Vector, actors: dict[int, str], ring: Ring | None) -> None:
        """Write the final mark and flush. Each update up to `applied` is either present or lost."""
        mark = FlushCheckpoint(0, 0, applied, {}, actors, ring)
        self._disk.put(META, MARK, mark.encode())
        self.save()

    def save(self) -> None:
        """Flush the states added so far, so that another instance can continue."""
        self._save_pages()
        self._disk.flush_blocking()

    def _begun(self) -> StoreStates:
        if self._store is None:
            raise CorruptStorage("states arrived before the definition of their store")
        return self._store

    def _flush_if_much(self) -> None:
        if self._disk.wants_flush:
            self._disk.flush_blocking()

    def _save_pages(self) -> None:
        if self._store is not None:
            self._store.save_pages()
