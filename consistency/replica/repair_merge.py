"""Applies the results of anti-entropy exchanges to a replica: key states and version vectors.

All states of a call are validated before any is merged. Completion is reported only once the result
is on disk.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from quorate.consistency.merkle.ports import AbsorbResult
from quorate.consistency.replica import batches
from quorate.consistency.replica.definitions import check_key, check_store_name
from quorate.consistency.replica.import_export import seen_by
from quorate.consistency.replica.large_updates import StateAssembler
from quorate.consistency.replica.parts import ReplicaParts
from quorate.consistency.replica.states import (
    KeyState,
    Vector,
    state_of,
    vector_from,
)
from quorate.consistency.versions.hlc import ClockAhead
from quorate.consistency.versions.vectors import beyond, covers
from quorate.core.errors import UsageError
from quorate.core.structures.type_guards import as_list
from quorate.core.values.codec import Malformed

ABSORB_ENTRIES_MAX = 100_000
GONE = "gone"


@dataclass(eq=False, repr=False)
class ExchangeStates:
    """The side of a replica that exchanges use."""

    replica: ReplicaParts

    def __post_init__(self) -> None:
        self._done: list[tuple[int, Callable[[], None]]] = []
        """(commit group, callback to run once that group is synced)"""
        config = self.replica.config
        self._assembler = StateAssembler(config.parts_bytes_max, config.silence_s)

    def on_synced(self, group: int) -> None:
        """Run the callbacks that wait for commit groups up to `group`."""
        while self._done and self._done[0][0] <= group:
            self._done.pop(0)[1]()

    def absorb_part(
        self, entry: list[Any], size_bytes: int, done: Callable[[AbsorbResult], None]
    ) -> None:
        """Buffer a part of a large state until the next `absorb` of its key."""
        if self._assembler.keep(entry, size_bytes, self.replica.now()):
            self.replica.scheduler.call_soon(lambda: done(AbsorbResult()))
        else:
            self.absorb([entry], done)

    def join_parts(self, entries: list[list[Any]]) -> None:
        """Merge the buffered parts of an exchange that was interrupted or moved to another peer."""
        if entries:
            with suppress(UsageError):  # the parts have not been validated yet
                self.absorb(entries, lambda _: None)

    def join_parts_of(self, store: str, key: str) -> None:
        self.join_parts(self._assembler.take(store, key))

    def join_old_parts(self) -> None:
        self.join_parts(self._assembler.take_old(self.replica.now()))

    def absorb(self, entries: list[list[Any]], done: Callable[[AbsorbResult], None]) -> None:
        """Validate and merge states, and quarantine unreadable ones. Raises `UsageError`."""
        parts = [part for entry in entries for part in self._assembler.take(*entry[:2])]
        entries = [*parts, *entries]
        has_parts = bool(parts)
        if len(entries) > ABSORB_ENTRIES_MAX:
            raise Malformed(f"too many states in one message: {len(entries)}")
        taken: list[tuple[list[Any], KeyState | Vector]] = []
        unread: list[tuple[list[Any], UsageError]] = []
        stamp_max = 0
        for entry in entries:
            if len(entry) != 3 or not isinstance(entry[0], str) or not isinstance(entry[1], str):
                raise Malformed("a state must have the form [store, key, state]")
            check_store_name(entry[0])
            check_key(entry[1])
            try:
                state = state_or_cut(entry[2])
            except UsageError as error:
                unread.append((entry, error))
                continue
            taken.append((entry, state))
            if not isinstance(state, dict):
                stamp_max = max(stamp_max, state.stamp)
        try:
            self.replica.hlc.observe(stamp_max)
        except ClockAhead as error:
            self.replica.scheduler.call_soon(partial(done, AbsorbResult(failed=str(error))))
            return
        group = self.replica.log.group
        changed = 0
        gone: list[tuple[str, str]] = []
        logged = [
            entry
            for entry, error in unread
            if self.replica.quarantine.keep(entry[0], entry[1], 0, entry[2], error)
        ]
        for entry, state in taken:
            name, key, _ = entry
            if not isinstance(state, dict) and self.replica.merger.is_dead(name, key, state):
                gone.append((name, key))
            elif self.join(name, key, state, group):
                changed += 1
                logged.append(entry)
            if isinstance(state, dict) and self._can_adopt(state):
                # so that a host with a stale copy cannot resurrect the key
                self.replica.merger.adopt(state)
        result = AbsorbResult(changed, gone, self._cut_of(gone), None)
        if logged:
            for together in [[one] for one in logged] if has_parts else [logged]:
                self.replica.log.append(batches.encode_states(together))
            self.replica.flusher.plan()
        self.barrier(lambda: done(result))  # states that were already here may also be unsynced

    def _can_adopt(self, cut: Vector) -> bool:
        """Return whether this host has every update below `cut` for the keys it believes it owns.

        With an outdated ring it may not: peers already leave out the keys that it no longer owns.
        """
        progress = self.replica.progress
        is_current = self.replica.key_owners.epoch >= progress.newest_epoch
        return is_current and covers(progress.applied, cut)

    def _cut_of(self, gone: list[tuple[str, str]]) -> Vector:
        """Return the part of this host's cut that is valid for all of these keys."""
        cut = self.replica.merger.collected
        for name, key in gone:
            cut = self.replica.merger.known_of(self.replica.key_states.store(name), key, cut)
        return dict(cut)

    def barrier(self, done: Callable[[], None]) -> None:
        """Call `done()` asynchronously, once everything that is now in memory is synced."""
        self.replica.writer.close_batch()
        if self.replica.log.idle:
            self.replica.scheduler.call_soon(done)
        else:
            self._done.append((self.replica.log.last_group, done))

    def replay(self, name: str, key: str, wire: Any) -> None:
        """Merge a state from the log during recovery."""
        try:
            self.join(name, key, state_or_cut(wire), 0)
        except UsageError as error:
            self.replica.quarantine.keep(name, key, 0, wire, error)

    def join(self, name: str, key: str, state: KeyState | Vector, group: int) -> bool:
        merger = self.replica.merger
        if isinstance(state, dict):
            return merger.drop_dead(name, key, state, group)
        self.replica.progress.saw_ahead(seen_by(state))
        return merger.join_state(name, key, state, group)

    def advance(self, vector: Vector, done: Callable[[], None]) -> None:
        """Record that an exchange has delivered all of this host's updates up to `vector`."""
        progress = self.replica.progress
        group = self.replica.log.group
        notification = beyond(vector, progress.seen)
        notification.pop(self.replica.writer.actor, None)
        if not notification:
            self.replica.scheduler.call_soon(done)
            return
        for actor, seq in notification.items():
            progress.saw(actor, seq, group)
        self.replica.log.append(batches.encode_advance(notification))
        self._done.append((group, done))
        self.replica.freshness.on_seen()
        self.replica.hooks.on_fresh()


def state_or_cut(wire: Any) -> KeyState | Vector:
    """Decode a key state, or the cut of a `["gone", cut]` marker. Raises `Malformed`."""
    match as_list(wire):
        case [kind, cut] if kind == GONE:
            return vector_from(cut)
        case [kind, *_] if kind == GONE:
            raise Malformed("a gone state must be ['gone', cut]")
        case _:
            return state_of(wire)
