"""Collecting tombstones below the stable cut.

The law of this file: a tombstone goes only when every owner has it on its disk and nobody can still
send anything older (`Knowledge.stable`), under one stable ring, and when nothing in another plane
would show again without it (`StateMerger.pinned`). What was collected is remembered as a cut;
`StateMerger` refuses what the cut covers and this host does not have.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from quorate.consistency.replica.key_states import KeyStates, StoreStates
from quorate.consistency.replica.knowledge import Knowledge
from quorate.consistency.replica.merge import StateMerger
from quorate.consistency.replica.states import RegisterState, Vector
from quorate.consistency.ring.placement import Ring
from quorate.core.clock import Scheduler

SLICE_KEYS = 200
"""Keys looked at in one turn of the loop: about 2 ms."""
VAIN_KEYS_MAX = 500
"""Keys looked at in one pass without collecting anything."""


class Collector:
    """One per replica; `run` begins a pass now and then, which goes on in slices for as long as
    there is something to collect: as fast as keys are deleted. `ring()`: the present one."""

    def __init__(
        self,
        host_id: str,
        key_states: KeyStates,
        merger: StateMerger,
        knowledge: Knowledge,
        scheduler: Scheduler,
        ring: Callable[[], Ring | None],
    ) -> None:
        self._host_id = host_id
        self._key_states = key_states
        self._merger = merger
        self._knowledge = knowledge
        self._scheduler = scheduler
        self._ring = ring
        self._todo: deque[tuple[StoreStates, str]] = deque()
        self._cut: Vector = {}
        self._marked = 0
        self._vain_keys = 0
        self._put_off = False
        """Something was left that needs no more news to be collected one day."""
        self._busy = False
        self._stopped = False
        self.collected_keys = 0

    def cut(self, ring: Ring | None) -> Vector:
        """What is stable now; empty while keys move."""
        if ring is None or ring.before is not None or self._host_id not in ring.hosts:
            return {}
        return self._knowledge.stable(self._host_id, ring.hosts, ring.epoch)

    def run(self) -> None:
        """Look at the keys with something to collect: go on where the last pass ended, or begin
        again if there is news since."""
        if self._busy:
            return
        stores = self._key_states.stores.values()
        if not self._todo and any(held.candidates for held in stores):
            cut, marked = self.cut(self._ring()), sum(held.marked for held in stores)
            if not cut or ((cut, marked) == (self._cut, self._marked) and not self._put_off):
                return
            self._cut, self._marked, self._put_off = cut, marked, False
            self._todo.extend((held, key) for held in stores for key in held.candidates)
        self._vain_keys = 0
        self._slice()

    def _slice(self) -> None:
        self._busy = False
        if self._stopped or not self._todo:
            return
        if not self.cut(self._ring()):
            self._todo.clear()  # the ring changed meanwhile
            return
        for _ in range(min(SLICE_KEYS, len(self._todo))):
            held, key = self._todo.popleft()
            before = self.collected_keys
            if key not in held.candidates:
                continue
            if self._merger.is_complete(held, key):
                self._collect(held, key)
            else:
                self._put_off = True
            self._vain_keys += before == self.collected_keys
        if self._todo and self._vain_keys < VAIN_KEYS_MAX:
            self._busy = True
            self._scheduler.call_soon(self._slice)

    def stop(self) -> None:
        self._stopped = True

    def _collect(self, held: StoreStates, key: str) -> None:
        state = held.load(key)
        if state is None:
            held.not_collectable(key)
            return
        cut = self._merger.known_of(held, key, self._cut)
        covered = state.covered_by(cut)
        if covered and state.is_dead:
            if self._merger.pinned(held.definition.name, key):
                self._put_off = True
                return
            self._merger.adopt(cut)  # before anything is removed
            held.remove(key)
            self.collected_keys += 1
            return
        if isinstance(state, RegisterState):
            alive = [e for e in state.entries if e.value is not None]
            if covered and len(alive) < len(state.entries):
                self._merger.adopt(cut)  # a tombstone beside siblings
                state.entries = alive
                self._merger.changed(held, key, state, state.lsn)
            return
        if not state.is_dead:
            held.not_collectable(key)
