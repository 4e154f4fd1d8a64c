"""Merges pushed updates and exchanged states into key states.

Every change of a key's state is registered here. In a complete partition, an absent update below
the collected cut is known to be deleted. A missing register therefore starts with the cut as its
context, and a CRDT is merged as if it had seen the cut. Concurrent register writes are reported on
the conflict feed. The caller must log the same update in the same loop iteration.
"""

from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from itertools import groupby
from operator import itemgetter
from typing import Any

from quorate.consistency import crdt as crdts
from quorate.consistency.crdt.base import BY_KIND
from quorate.consistency.replica import batches
from quorate.consistency.replica.conflict_feed import ConflictFeed
from quorate.consistency.replica.definitions import Conflict
from quorate.consistency.replica.key_states import KeyStates, StoreStates
from quorate.consistency.replica.quarantine import Quarantine
from quorate.consistency.replica.states import (
    CrdtState,
    KeyState,
    RegisterEntry,
    RegisterState,
    Vector,
    has_dot,
    joined,
    new_entry,
)
from quorate.consistency.ring.placement import REPLICAS_UNKNOWN
from quorate.core.errors import UsageError
from quorate.core.values import codec

MS_SHIFT = 16
_store_of = itemgetter(batches.STORE)


@dataclass(eq=False, repr=False)
class StateMerger:
    """Applies changes to the key states of one replica. See `ReplicaHooks` for the callbacks.

    Attributes:
        collected: The cut, a vector up to which tombstones were collected.
        whole: Given (partition, replicas), whether this host has all of that shard.
        missing: Given (partition, replicas), the actors whose updates may still be missing from it.
    """

    key_states: KeyStates
    feed: ConflictFeed
    _: KW_ONLY
    on_change: Callable[[str, str], None]
    observer: Callable[[str], Callable[[str, str], None]]
    on_conflict: Callable[[Conflict], None]
    on_overwritten: Callable[[Conflict], None]
    quarantine: Quarantine

    def __post_init__(self) -> None:
        self.collected: Vector = {}
        self.whole: Callable[[int, int], bool] = lambda partition, replicas: True
        self.missing: Callable[[int, int], frozenset[int]] = lambda partition, replicas: frozenset()
        self.pinned: Callable[[str, str], bool] = lambda store, key: False
        """Whether a key's tombstone must be kept because it hides a strong value."""
        self.on_first_key: Callable[[str], None] = lambda store: None
        """Called when a store gets its first key on this host."""
        self.changes = 0

    # --- missing keys and the cut -----------------------------------------------------------------

    def _floor(self, held: StoreStates, key: str) -> Vector:
        """Return the initial context of a key that this host does not have."""
        if (
            not self.collected
            or not self.is_complete(held, key)
            or (held.definition.name, key) in self.quarantine.rows
        ):
            return {}
        return self.known_of(held, key, self.collected)

    def known_of(self, held: StoreStates, key: str, cut: Vector) -> Vector:
        """Return `cut` without the actors whose updates of the key may be missing here."""
        missing = self.missing(held.point(key) >> 24, held.replicas)
        return {a: s for a, s in cut.items() if a not in missing} if missing else cut

    def adopt(self, cut: Vector) -> None:
        """Extend the collected cut.

        Every update in `cut` must have been applied here, or collected by some owner.
        """
        self.collected = joined(self.collected, dict(cut))

    def cut_of(self, store: str, key: str) -> Vector:
        """Return the part of the collected cut that is valid for a key."""
        return self._floor(self.key_states.store(store), key)

    def holds(self, held: StoreStates, key: str) -> bool:
        """Return whether this host has the key's whole partition, under its current definition."""
        return self.whole(held.point(key) >> 24, held.definition.replicas)

    def is_complete(self, held: StoreStates, key: str) -> bool:
        """Return whether this host is known to own `key` and to have all of its partition.

        Only then may it collect the key's tombstones, or conclude that a missing key was deleted.
        """
        replicas = held.replicas
        return replicas != REPLICAS_UNKNOWN and self.whole(held.point(key) >> 24, replicas)

    def new_register(self, held: StoreStates, key: str) -> RegisterState:
        """Create an empty register, without storing it."""
        return RegisterState([], self._floor(held, key))

    def new_crdt(self, kind: str) -> CrdtState:
        """Create an empty CRDT, without storing it. Raises `UnknownType`."""
        return CrdtState(crdts.new(kind), 0)

    def changed(self, held: StoreStates, key: str, state: KeyState, group: int) -> None:
        """Store a key's new state, which an update in commit group `group` has produced."""
        state.lsn = group
        if state.digest is None and key not in held.states:
            held.order.on_new(key)
            if not held.has_had_keys:
                held.has_had_keys = True
                self.on_first_key(held.definition.name)
        elif key in held.order.dead:
            held.order.on_back(key)
        held.states[key] = state
        held.dirty[key] = None
        self.changes += 1
        self.on_change(held.definition.name, key)

    # --- pushed updates ---------------------------------------------------------------------------

    def apply_all(self, actor: int, updates: list[batches.Update], group: int) -> None:
        """Do what `apply` does for each update of a pushed batch.

        The common update is merged in this loop: it overwrites the only value of a cached register,
        or advances a cached counter.
        """
        for name, run in groupby(updates, _store_of):
            if (held := self.key_states.stores.get(name)) is None:
                for update in run:
                    self.apply(actor, update, group)
                continue
            states = held.states
            dirty = held.dirty
            dead = held.order.dead
            on_change = self.observer(name)
            for update in run:
                _, key, kind, seq, stamp, first, second, deps, _ = update
                state = None if key in dead else states.get(key)
                if kind == 0 and type(state) is RegisterState and len(state.entries) == 1:
                    old = state.entries[0]
                    own = state.context
                    merged = old.seq <= first.get(old.actor, 0) and own.get(actor, 0) < seq
                    if merged:
                        state.entries = [new_entry((actor, seq, stamp, second, deps))]
                        state.context = joined(own, first)
                elif type(state) is CrdtState and state.kind == kind:
                    merged = state.crdt.merge_wire(first, self.collected)
                    if merged:
                        state.took(stamp, deps)
                else:
                    merged = False
                if merged and state is not None:
                    state.lsn = group
                    dirty[key] = None
                    self.changes += 1
                    on_change(name, key)
                else:
                    self.apply(actor, update, group)

    def apply(self, actor: int, update: batches.Update, group: int) -> None:
        """Merge a pushed or replayed update, and quarantine it if it is unreadable."""
        try:
            self.join_update(actor, update, group)
        except UsageError as error:
            self.quarantine.keep(update[batches.STORE], update[batches.KEY], actor, update, error)

    def join_update(self, actor: int, update: batches.Update, group: int) -> None:
        """Merge an update. If it is unreadable, raise `UsageError` and change nothing."""
        name, key, kind, seq, stamp, first, second, deps, _ = update
        held = self.key_states.store(name)
        if kind == 0:
            entry = new_entry((actor, seq, stamp, second, deps))
            if not self._join_register(held, key, [entry], first, group):
                self._tell_overwritten(held, key, [entry])
            return
        state = held.load(key)
        if state is None and kind in BY_KIND:
            state = self.new_crdt(kind)
        if isinstance(state, CrdtState) and state.kind == kind:
            by_hand = state.crdt.merge_wire(first, self.collected)
            if by_hand is not None:
                if state.took(stamp, deps) or by_hand:
                    self.changed(held, key, state, group)
                return
        self._join_crdt(held, key, CrdtState(crdts.decode(first), stamp, deps), group)

    def join_state(self, name: str, key: str, state: KeyState, group: int) -> bool:
        """Join a whole state from an exchange; True if anything changed."""
        held = self.key_states.store(name)
        if not isinstance(state, RegisterState):
            return self._join_crdt(held, key, state, group)
        mine = held.load(key)
        if mine is None and self._is_needed_tombstone(name, key, state):
            self.changed(held, key, state, group)
            return True
        before = mine.entries if isinstance(mine, RegisterState) else []
        came = state.entries
        changed = self._join_register(held, key, came, state.context, group)
        self._tell_overwritten(held, key, [*before, *came])
        return changed

    def is_dead(self, name: str, key: str, state: KeyState) -> bool:
        """Return whether a received state has only updates that were already collected here."""
        held = self.key_states.store(name)
        if held.load(key) is not None or self._is_needed_tombstone(name, key, state):
            return False
        floor = self._floor(held, key)
        return bool(floor) and state.covered_by(floor)

    def _is_needed_tombstone(self, name: str, key: str, state: KeyState) -> bool:
        """Return whether a received delete hides a strong value, whatever the cut says.

        This host may have collected it while that strong write was still being committed.
        """
        is_delete = isinstance(state, RegisterState) and bool(state.entries) and state.is_dead
        return is_delete and self.pinned(name, key)

    def drop_dead(self, name: str, key: str, cut: Vector, group: int) -> bool:
        """Drop a key's updates up to `cut`, because its owners have collected them."""
        held = self.key_states.store(name)
        if (state := held.load(key)) is None:
            return False
        if state.covered_by(cut):
            if self.pinned(name, key):
                return False
            held.remove(key)
            self.on_change(name, key)
            return True
        if isinstance(state, RegisterState) and state.drop_covered(cut):
            self.changed(held, key, state, group)
            return True
        return False

    # --- registers --------------------------------------------------------------------------------

    def _join_register(
        self,
        held: StoreStates,
        key: str,
        entries: list[RegisterEntry],
        context: Vector,
        group: int,
    ) -> bool:
        state = held.load(key)
        if state is None:
            state = self.new_register(held, key)
            if not state.context:
                fresh = RegisterState(entries, context)
                if len(entries) > 1:
                    self._met(held, key, fresh, [])
                self.changed(held, key, fresh, group)
                return True
        if not isinstance(state, RegisterState):
            return self._two_types(held, key, state, RegisterState(entries, context), group)
        before = state.entries
        if not state.merge(entries, context):
            return False
        if len(state.entries) > 1:
            self._met(held, key, state, before)
        if not state.entries and not before:
            return False  # everything received was already collected
        self.changed(held, key, state, group)
        return True

    def _met(
        self, held: StoreStates, key: str, state: RegisterState, before: list[RegisterEntry]
    ) -> None:
        """Resolve concurrent entries or keep them as siblings, and report the conflict."""
        definition = held.definition
        winner = state.winner
        if winner is None:
            return
        if definition.resolver == "lww":
            losers = state.reduce()
            reason = "concurrent"
        else:
            losers = [entry for entry in state.entries if entry is not winner]
            if all(entry in before for entry in state.entries):
                return
            reason = "siblings"
        self._tell(held, conflict_of(held, key, winner, losers, reason))

    def _tell(self, held: StoreStates, conflict: Conflict) -> None:
        if self.feed.add(held, conflict):
            self.on_conflict(conflict)

    def _tell_overwritten(self, held: StoreStates, key: str, seen: list[RegisterEntry]) -> None:
        """Report the entries of `seen` that the key no longer holds."""
        state = held.load(key)
        if not isinstance(state, RegisterState) or (winner := state.winner) is None:
            return
        if lost := [entry for entry in seen if not has_dot(state.entries, entry)]:
            self.on_overwritten(conflict_of(held, key, winner, lost, "overwritten"))

    # --- CRDTs ------------------------------------------------------------------------------------

    def _join_crdt(self, held: StoreStates, key: str, other: CrdtState, group: int) -> bool:
        state = held.load(key)
        cut = self._floor(held, key)
        if state is None and not cut:
            state = other
        elif state is None:
            state = self.new_crdt(other.kind)
            merge_above(state, other, cut)
            if state.is_dead and state.covered_by(cut):
                return False
        elif isinstance(state, RegisterState) or state.kind != other.kind:
            return self._two_types(held, key, state, other, group)
        elif not (merge_above(state, other, cut) if cut else state.merge(other)):
            return False
        self.changed(held, key, state, group)
        return True

    def _two_types(
        self, held: StoreStates, key: str, mine: KeyState, theirs: KeyState, group: int
    ) -> bool:
        """Resolve a key that hosts concurrently gave different types.

        All hosts keep the same type, and the other value goes to the conflict feed. There is no
        conflict if the register was written after the CRDT had been deleted and collected.
        """
        if has_collected(mine, theirs):
            return False
        if not has_collected(theirs, mine):
            keep_mine = mine.kind < theirs.kind  # the first name wins on every host
            loser = theirs if keep_mine else mine
            self._tell(held, conflict_of(held, key, None, lost_entries(loser), "type"))
            if keep_mine:
                return False
        theirs.digest = mine.digest
        self.changed(held, key, theirs, group)
        return True


def conflict_of(
    held: StoreStates,
    key: str,
    winner: RegisterEntry | None,
    losers: list[RegisterEntry],
    reason: Any,
) -> Conflict:
    """Build a conflict, dated by its newest entry."""
    definition = held.definition
    stamp = max(entry.stamp for entry in (*losers, winner) if entry)
    at_ms = stamp >> MS_SHIFT
    return Conflict(definition.name, key, definition.resolver, at_ms, winner, losers, reason)


def merge_above(state: CrdtState, other: CrdtState, cut: Vector) -> bool:
    """Merge `other` as if `state` had seen `cut`, so that collected dots are not resurrected.

    The cut is not kept in the context, because it differs between hosts. The context of `other` is
    kept, so that its host learns what was deleted.
    """
    context = state.writable().context
    before = dict(context.spans)
    if any(spans[0] < cut.get(actor, 0) for actor, spans in other.crdt.context.spans.items()):
        for actor, seq in cut.items():
            context.add_interval(actor, 0, seq)
        changed = state.merge(other)
        context.spans = dict(before)
        context.join(other.crdt.context)
        return changed or context.spans != before
    return state.merge(other)


def has_collected(state: KeyState, other: KeyState) -> bool:
    """Return whether `state` is a register whose writer had seen all of the CRDT `other`."""
    return (
        isinstance(state, RegisterState)
        and isinstance(other, CrdtState)
        and other.covered_by(state.context)
    )


def lost_entries(state: KeyState) -> list[RegisterEntry]:
    """Convert the loser of a type conflict to conflict feed entries."""
    if isinstance(state, RegisterState):
        return state.entries or [RegisterEntry(1, 1, 0, None)]

    value = codec.dumps([state.kind, state.crdt.wire()])
    return [RegisterEntry(1, 1, state.stamp, value)]
