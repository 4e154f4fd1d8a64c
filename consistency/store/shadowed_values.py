"""Reports values and CRDTs that a strong record hides, so that mixing levels is never silent."""

import logging
from collections.abc import Sequence
from typing import Any, Final, Literal, Protocol

from quorate.consistency.replica.definitions import Conflict
from quorate.consistency.replica.merge import conflict_of, lost_entries
from quorate.consistency.replica.replica import StoreReplica
from quorate.consistency.replica.states import CrdtState, RegisterEntry, RegisterState
from quorate.consistency.ring.placement import TOGETHER
from quorate.consistency.store.visible_state import View, hides_crdt
from quorate.consistency.strong_plane import ABSENT, StrongPlane, StrongRecord
from quorate.core.group.group import Group
from quorate.core.machine.write_batch import STORE_PREFIX

log = logging.getLogger("quorate.stores")

NO_ACTOR: Final = 1
"""The feed's format requires a positive actor, which the group does not have."""
GATHER_S: Final = 0.05
"""Updates of a hidden CRDT that arrive within this time are reported as one conflict."""


class Plane(Protocol):
    """The parts of `StoreContext` that are used here."""

    group: Group
    strong: StrongPlane

    @property
    def replica(self) -> StoreReplica: ...
    def spawn(self, work: Any, name: str) -> object: ...
    def on_conflict(self, conflict: Conflict) -> None: ...


class ShadowedValues:
    """Writes to the conflict feeds of one host."""

    def __init__(self, plane: Plane) -> None:
        self._plane = plane
        self._warned: set[str] = set()
        self.warned_reads: set[str] = set()
        """The stores in which a linearizable read has hidden a newer value."""
        self._followed: set[str] = set()
        self._due: dict[tuple[str, str], None] = {}

    # --- plain values -----------------------------------------------------------------------------

    def report_ignored(self, store: str, key: str, ignored: View, written: StrongRecord) -> None:
        """Report that an update with `start_from="strong"` replaced a value it did not read."""
        actor, seq, stamp = ignored.version or (NO_ACTOR, 1, 0)
        values: Sequence[bytes | None] = ignored.siblings or (None,)
        losers = [RegisterEntry(actor or NO_ACTOR, seq, stamp, value) for value in values]
        self._report(store, key, written, losers, "hidden")
        if store not in self._warned:
            self._warned.add(store)
            log.warning(
                "store %r, key %.60r: an update with start_from='strong' has hidden a newer write "
                "of another level, which is now on the conflict feed. Omit start_from, or pass "
                "start_from='newest'. This warning is logged once per store",
                store,
                key,
            )

    def report_missed(self, store: str, key: str, seen_stamp: float, written: StrongRecord) -> None:
        """Report the writes that arrived between a strong update's read and its commit."""
        state = self._plane.replica.read(store, key)
        if isinstance(state, RegisterState):
            missed = [entry for entry in state.entries if seen_stamp < entry.stamp <= written.stamp]
            if missed:
                self._report(store, key, written, missed, "hidden")

    def warn_of_read(self, store: str, what: str) -> None:
        """Log, once per store, that a linearizable read of `what` has hidden a newer value."""
        if store not in self.warned_reads:
            self.warned_reads.add(store)
            log.warning(
                "%s: a read with level='linearizable' sees only strong writes, and has hidden a "
                "newer write of another level. Use level='latest' to read it. This warning is "
                "logged once per store",
                what,
            )

    def on_changed(self, store: str, key: str) -> None:
        """Check a changed key of a store that has strong records."""
        plane = self._plane
        if (record := plane.strong.peek(store, key)) is ABSENT:
            return
        state = plane.replica.read(store, key)
        if isinstance(state, CrdtState):
            self.hides(store, key, state)
        elif isinstance(state, RegisterState) and not store.startswith(TOGETHER):
            # Agent state is skipped: its single writer had seen whatever it overwrote.
            seen = plane.replica.progress.seen
            late = [
                entry
                for entry in state.entries
                if entry.stamp <= record.stamp
                and entry.seq > seen.get(entry.actor, 0)
                and entry.value not in (None, record.value)
            ]
            replica = plane.replica
            # Old values that fill an incomplete shard are not conflicts.
            if late and replica.merger.is_complete(replica.key_states.store(store), key):
                self._report(store, key, record, late, "hidden")

    # --- CRDTs ------------------------------------------------------------------------------------

    def hides(self, store: str, key: str, state: CrdtState) -> bool:
        """Return whether the key's strong record hides its CRDT, and report the conflict if so."""
        if not hides_crdt(self._plane.strong.peek(store, key), state):
            return False
        if not self._due:
            self._plane.group.scheduler.call_later(GATHER_S, self._report_due)
        self._due[store, key] = None
        return True

    def before_write(self, store: str, key: str) -> bool:
        """Like `hides`, for a writer that replaces a hidden CRDT at once."""
        if store not in self._followed:
            self._followed.add(store)
            self._plane.spawn(self._follow(store), f"strong writes of store {store}")
        return self._plane.strong.peek(store, key) is not ABSENT and self._check_crdt(store, key)

    async def _follow(self, store: str) -> None:
        """Notice strong writes that arrive after a CRDT update which this host made."""
        group = self._plane.group
        while not group.stopped and group.broken is None:
            with group.subscriptions.under("kv", "", STORE_PREFIX + store) as changes:
                await changes.wait()
            for event in changes.events:
                self._check_crdt(store, event.key)

    def _report_due(self) -> None:
        due, self._due = self._due, {}
        for store, key in due:
            self._check_crdt(store, key)

    def _check_crdt(self, store: str, key: str) -> bool:
        plane = self._plane
        if plane.group.stopped or plane.replica.stopped:
            return False
        state = plane.replica.read(store, key)
        if not isinstance(state, CrdtState):
            return False
        record = plane.strong.peek(store, key)
        if not hides_crdt(record, state):
            return False
        if not state.is_dead:
            # The feed recognises a conflict by its dots: one entry for each state of the CRDT.
            losers = [entry._replace(seq=max(1, state.stamp)) for entry in lost_entries(state)]
            self._report(store, key, record._replace(version=1), losers, "type")
        return True

    def _report(
        self,
        store: str,
        key: str,
        record: StrongRecord,
        losers: list[RegisterEntry],
        reason: Literal["hidden", "type"],
    ) -> None:
        replica = self._plane.replica
        held = replica.key_states.store(store)
        winner = RegisterEntry(NO_ACTOR, record.version, record.stamp, record.value)
        conflict = conflict_of(held, key, winner, losers, reason)
        if replica.feed.add(held, conflict):
            replica.flusher.plan()
            self._plane.on_conflict(conflict)
