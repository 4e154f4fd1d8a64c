"""Garbage collection of tombstones.

A tombstone is removed only if all of these hold: every owner has it on disk and no older update can
still arrive from any member (`ReplicationProgress.stable`), the ring is stable, and it does not
hide a strong value (`StateMerger.pinned`). The *cut* is the version vector up to which tombstones
were collected. `StateMerger` uses it to reject old updates of collected keys.
"""

from collections import deque
from dataclasses import dataclass

from quorate.consistency.replica.key_owners import KeyOwners
from quorate.consistency.replica.key_states import KeyStates, StoreStates
from quorate.consistency.replica.merge import StateMerger
from quorate.consistency.replica.progress import ReplicationProgress
from quorate.consistency.replica.states import RegisterState, Vector
from quorate.core.system.clock import Scheduler

SLICE_KEYS = 200
"""Keys examined in one event loop iteration, which takes about 2 ms."""
VAIN_KEYS_MAX = 500
"""A pass pauses after examining this many keys that it could not collect."""


@dataclass(eq=False, repr=False)
class Collector:
    """Collects the tombstones of one replica.

    `run` starts a pass, which continues in slices while it finds keys to collect.
    """

    host_id: str
    key_states: KeyStates
    merger: StateMerger
    progress: ReplicationProgress
    scheduler: Scheduler
    key_owners: KeyOwners

    def __post_init__(self) -> None:
        self._todo: deque[tuple[StoreStates, str]] = deque()
        self._cut: Vector = {}
        self._marked = 0
        self._vain_keys = 0
        self._put_off = False
        """Whether a key was skipped that may become collectable without a change of the cut."""
        self._busy = False
        self._stopped = False
        self.collected_keys = 0

    def cut(self) -> Vector:
        """Return the stable vector, which is empty while keys are moving.

        An absent member counts even after it has left the ring, because it still accepts writes,
        and a later delete must win over them when it returns.
        """
        ring = self.key_owners.ring
        if ring is None or ring.is_moving or self.host_id not in ring.hosts:
            return {}
        members = (self.host_id, *self.key_owners.others())
        return self.progress.stable(self.host_id, members, ring.epoch)

    def run(self) -> None:
        """Resume the last pass, or start a new one if the cut or the candidates have changed."""
        if self._busy:
            return
        stores = self.key_states.stores.values()
        if not self._todo and any(held.candidates for held in stores):
            cut = self.cut()
            marked = sum(held.marked for held in stores)
            if not cut or ((cut, marked) == (self._cut, self._marked) and not self._put_off):
                return
            self._cut = cut
            self._marked = marked
            self._put_off = False
            self._todo.extend((held, key) for held in stores for key in held.candidates)
        self._vain_keys = 0
        self._slice()

    def _slice(self) -> None:
        self._busy = False
        if self._stopped or not self._todo:
            return
        if not self.cut():
            self._todo.clear()  # the ring changed meanwhile
            return
        for _ in range(min(SLICE_KEYS, len(self._todo))):
            held, key = self._todo.popleft()
            before = self.collected_keys
            if key not in held.candidates:
                continue
            if self.merger.is_complete(held, key):
                self._collect(held, key)
            else:
                self._put_off = True
            self._vain_keys += before == self.collected_keys
        if self._todo and self._vain_keys < VAIN_KEYS_MAX:
            self._busy = True
            self.scheduler.call_soon(self._slice)

    def stop(self) -> None:
        self._stopped = True

    def _collect(self, held: StoreStates, key: str) -> None:
        if (state := held.load(key)) is None:
            held.not_collectable(key)
            return
        cut = self.merger.known_of(held, key, self._cut)
        covered = state.covered_by(cut)
        if covered and state.is_dead:
            if self.merger.pinned(held.definition.name, key):
                self._put_off = True
                return
            self.merger.adopt(cut)  # before anything is removed
            held.remove(key)
            self.collected_keys += 1
        elif isinstance(state, RegisterState):
            alive = [e for e in state.entries if e.value is not None]
            if covered and len(alive) < len(state.entries):
                self.merger.adopt(cut)  # a tombstone beside siblings
                state.entries = alive
                self.merger.changed(held, key, state, state.lsn)
        elif not state.is_dead:
            held.not_collectable(key)
