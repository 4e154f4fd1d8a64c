"""Applies local updates in memory, and batches them into one log record per loop iteration.

Sequence numbers are assigned in order and never reused. An update that raises changes nothing.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

from quorate.consistency.crdt import Crdt, decode
from quorate.consistency.crdt.delta_chunks import alive_bytes
from quorate.consistency.replica import batches
from quorate.consistency.replica.definitions import (
    VALUE_BYTES_MAX,
    ReplicaConfig,
    check_key,
)
from quorate.consistency.replica.key_states import KeyStates, StoreStates
from quorate.consistency.replica.large_updates import update_parts
from quorate.consistency.replica.merge import StateMerger
from quorate.consistency.replica.redo_log import RedoLog
from quorate.consistency.replica.states import (
    BESIDE_LOGS,
    GROUP,
    REGISTER,
    CrdtState,
    KeyState,
    RegisterState,
    Vector,
    joined,
    new_entry,
)
from quorate.consistency.versions.hlc import HybridClock
from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.errors import (
    LimitExceeded,
    Overloaded,
    QuorateError,
    StaleReplica,
    StorageFull,
    UsageError,
    WrongType,
)
from quorate.core.group.space_quota import SpaceQuota, is_internal
from quorate.core.overload_errors import OverloadTimeout
from quorate.core.structures.tuples import maker

UPDATE_OVERHEAD_BYTES = 64


REMOVALS = frozenset(("reset", "clear", "remove", "delete"))
"""The CRDT operations that add no data."""


class Update(NamedTuple):
    """The identity of a local update."""

    store: str
    key: str
    seq: int
    stamp: int
    lsn: int
    """The commit group: durable here once the replica's `synced_lsn` is at it."""


_new_update = maker(Update)
Delta = Crdt | list[Any]
"""A CRDT's delta, or a result of `Crdt.operate_briefly`."""


def _decoded(delta: Delta) -> Crdt:
    return decode(delta) if isinstance(delta, list) else delta


def _both(earlier: Delta, later: Delta) -> Delta:
    """Join two deltas of one key."""
    if isinstance(earlier, list) and isinstance(later, list) and earlier[:3] == later[:3]:
        return later
    both = _decoded(earlier)
    both.merge(_decoded(later))
    return both


def register_over(state: CrdtState) -> RegisterState:
    """Return an empty register that has seen all of a CRDT, and so replaces it on every host."""
    context = state.crdt.context
    seen = {actor: context.high(actor) for actor in context.actors() if actor < BESIDE_LOGS}
    deps = {actor: seq for actor, seq in state.deps.items() if actor != GROUP}
    register = RegisterState([], joined(seen, deps))
    register.digest = state.digest
    return register


def _wrong_type(store: str, key: str, state: KeyState, kind: str) -> WrongType:
    return WrongType(f"store {store!r}, key {key!r} is a {state.kind}, not a {kind}")


@dataclass(eq=False, repr=False)
class Writer:
    """Makes the local updates of one replica."""

    key_states: KeyStates
    merger: StateMerger
    log: RedoLog
    hlc: HybridClock
    config: ReplicaConfig

    def __post_init__(self) -> None:
        self.actor = 0
        self.head = 0
        """The last assigned sequence number."""
        self.logged = 0
        """The last sequence in a log record."""
        self.check_caller: Callable[[], object] = lambda: None
        """Raises an error if called from the wrong event loop or thread."""
        self.space = SpaceQuota()
        """Charged for a program's stores. Turns and topics are charged before their updates."""
        self.is_hidden: Callable[[str, str], bool] = lambda store, key: False
        """Given (store, key), whether a strong record hides the key's CRDT. A write then replaces
        it.
        """
        self.before_first_update: Callable[[], None] | None = None
        """Set while `actor` is provisional; makes it permanent (see `identity.py`)."""
        self.closed: QuorateError | None = None
        self.clock_error: QuorateError | None = None
        self.leaving: QuorateError | None = None
        """Set after this host has handed over its keys, when an update might not reach an owner."""
        self._rows: dict[tuple[str, str], batches.Update] = {}
        """The updates of the current batch, one per key; a later update subsumes an earlier one. A
        CRDT's row holds the delta object, or its brief form, until the batch is closed.
        """
        self._batch_bytes = 0
        self._together = 0
        """The number of following updates that must go in the current batch."""
        self.unsynced_bytes = self.waiting_updates = 0
        self._sizes: deque[tuple[int, int]] = deque()
        self.written = 0

    def begin(self, actor: int, head: int, logged: int) -> None:
        """Continue as `actor`, numbering updates after `head` and batches after `logged`."""
        self.actor = actor
        self.head = head
        self.logged = logged

    def _check(self, key: str, size_bytes: int) -> None:
        self.check_caller()
        if refusal := self.closed or self.clock_error or self.leaving:
            raise refusal
        if self.log.full:
            raise StorageFull("this host's disk is full; nothing was written")
        # Updates that were admitted together must not be refused halfway.
        if self.unsynced_bytes > self.config.unsynced_bytes_max and not self._together:
            raise self._disk_is_behind()
        if size_bytes > VALUE_BYTES_MAX:
            raise LimitExceeded(
                f"key {key!r}: {size_bytes} bytes; at most {VALUE_BYTES_MAX} are allowed"
            )
        if self.before_first_update is not None:
            self.before_first_update()

    @property
    def is_behind(self) -> bool:
        """Whether a new update must wait for the disk, or for others that do."""
        return self.waiting_updates > 0 or not self.has_room()

    def has_room(self) -> bool:
        """Return whether waiting is over. Half of the limit is for turns, which cannot wait."""
        return self.unsynced_bytes <= self.config.unsynced_bytes_max // 2 or self.log.full

    def _disk_is_behind(self) -> Overloaded:
        return OverloadTimeout(
            f"{self.unsynced_bytes} bytes are waiting for this host's disk; slow down",
            retry_after=FULL_RETRY_AFTER_S,
        )

    def put(
        self,
        store: str,
        key: str,
        value: bytes | None,
        deps: Vector | None,
        floor: int,
        stamp: int = 0,
    ) -> Update:
        """Write a register, replacing all its local entries. It gets `stamp` if that is newer."""
        check_key(key)
        size_bytes = 0 if value is None else len(value)
        self._check(key, size_bytes)
        if self.space.is_limited and value is not None and not is_internal(store):
            self.space.charge(len(key) + size_bytes)
        held = self._store(store)
        state = held.load(key)
        if state is None:
            if held.definition.resolver != "lww" and not self.merger.holds(held, key):
                raise StaleReplica(
                    f"store {store!r}, key {key!r}: this host does not hold the key, so a write "
                    "here could silently overwrite its own earlier values: retry when an owner "
                    "is reachable; nothing was written"
                )
            state = self.merger.new_register(held, key)
        elif not isinstance(state, RegisterState):
            if not self.is_hidden(store, key):
                raise _wrong_type(store, key, state, REGISTER)
            state = register_over(state)
        for entry in state.entries:
            if entry.stamp > floor:
                floor = entry.stamp
        stamp = stamp if stamp > floor else self.hlc.now(floor)
        actor = self.actor
        seq = self.head + 1
        self.head = seq
        context = {**state.context, actor: seq}
        state.entries = [new_entry((actor, seq, stamp, value, deps))]
        state.context = context
        group = self.log.group
        self.merger.changed(held, key, state, group)
        self._earlier(store, key, 0)
        self._add([store, key, 0, seq, stamp, context, value, deps, None], size_bytes)
        return _new_update((store, key, seq, stamp, group))

    def operate(
        self,
        store: str,
        key: str,
        kind: str,
        op: str,
        args: list[Any],
        deps: Vector | None,
        floor: int,
    ) -> Update:
        """Apply an operation to a CRDT, creating the CRDT if necessary."""
        check_key(key)
        self._check(key, 0)
        if self.space.is_limited and op not in REMOVALS and not is_internal(store):
            self.space.charge(UPDATE_OVERHEAD_BYTES)
        held = self._store(store)
        state = self._crdt(held, key, kind)
        if self.is_hidden(store, key) and op != "reset" and not state.is_dead:
            # Reads show a deleted key, so the operation must not bring the old content back.
            if self._together:  # `admit` did not count the reset
                self._together += 1
            self.operate(store, key, kind, "reset", [], deps, floor)
        crdt = state.writable()
        stamp = self.hlc.now(max(floor, state.stamp))
        seq = self.head + 1
        size_bytes = crdt.delta_bytes
        delta: Delta | None = crdt.operate_briefly(op, args, self.actor, seq)
        if delta is None:
            seq = self.head + crdt.dots_needed(op, args)
            delta = crdt.operate(op, args, self.actor, seq, stamp)
            size_bytes = size_bytes or alive_bytes(delta, self.config.unsynced_bytes_max)
        is_long = size_bytes >= self.config.batch_bytes_max and not self._together
        if is_long:
            self.close_batch()  # it is logged in parts, which need their own range of numbers
        self.head = seq
        state.took(stamp, deps)
        group = self.log.group
        self.merger.changed(held, key, state, group)
        if before := self._earlier(store, key, kind):
            delta = _both(before[batches.FIRST], delta)
            deps = joined(before[batches.DEPS] or {}, deps or {}) or None
        row = [store, key, kind, seq, stamp, delta, None, deps, None]
        if is_long:
            self._log_long(row, size_bytes)
        else:
            self._add(row, size_bytes)
        return _new_update((store, key, seq, stamp, group))

    def join_delta(
        self,
        store: str,
        key: str,
        delta: Crdt,
        stamp: int,
        deps: Vector | None,
        floor: int,
    ) -> Update:
        """Apply a prepared delta whose dots belong to no host's log. Idempotent.

        The update gets a local sequence number, which is added to its dependencies so that sessions
        can wait for it.
        """
        check_key(key)
        self._check(key, 0)
        held = self._store(store)
        state = self._crdt(held, key, delta.kind)
        sent: Delta = delta
        if before := self._earlier(store, key, delta.kind):
            sent = _both(before[batches.FIRST], delta)
            deps = joined(before[batches.DEPS] or {}, deps or {}) or None
        state.writable().merge(delta)
        stamp = self.hlc.now(max(floor, state.stamp, stamp))
        seq = self.head = self.head + 1
        deps = {**(deps or {}), self.actor: seq}
        state.took(stamp, deps)
        group = self.log.group
        self.merger.changed(held, key, state, group)
        self._add([store, key, delta.kind, seq, stamp, sent, None, deps, None], 64)
        return _new_update((store, key, seq, stamp, group))

    def prepare(self, store: str, key: str, kind: str, floor: int) -> None:
        """Raise `UsageError`, `WrongType` or `ClockAhead` if the key would refuse an update.

        Otherwise, an update of this kind with this `floor` succeeds in this loop iteration.
        """
        state = self._store(store).load(key)  # it also validates the key
        if state is not None:
            if state.kind == kind:
                floor = max(floor, state.stamp)
            elif kind == REGISTER and self.is_hidden(store, key):
                self.close_batch()  # or `_earlier` might close it between two admitted updates
            else:
                raise _wrong_type(store, key, state, kind)
        self.hlc.observe(floor)

    def admit(self, updates: int, size_bytes: int) -> None:
        """See `StoreReplica.admit`."""
        size_bytes += updates * UPDATE_OVERHEAD_BYTES
        config = self.config
        self._check("", 0)
        if self.unsynced_bytes + size_bytes > config.unsynced_bytes_max:
            raise self._disk_is_behind()
        if self._rows and (
            len(self._rows) + updates >= config.batch_updates_max
            or self._batch_bytes + size_bytes >= config.batch_bytes_max
        ):
            self.close_batch()
        self._together = updates

    def delete(self, store: str, key: str, deps: Vector | None, floor: int) -> Update:
        """Write a tombstone for a register, or reset a CRDT."""
        state = self._store(store).load(check_key(key))
        if isinstance(state, CrdtState) and not self.is_hidden(store, key):
            return self.operate(store, key, state.kind, "reset", [], deps, floor)
        return self.put(store, key, None, deps, floor)

    def _store(self, store: str) -> StoreStates:
        if (held := self.key_states.stores.get(store)) is None:
            raise UsageError(f"store {store!r} was deleted, or was never defined on this host")
        return held

    def _crdt(self, held: StoreStates, key: str, kind: str) -> CrdtState:
        """Return the key's CRDT, or a new one. Raises `WrongType`."""
        state = held.load(key) or self.merger.new_crdt(kind)
        if isinstance(state, RegisterState) or state.kind != kind:
            raise _wrong_type(held.definition.name, key, state, kind)
        return state

    def _earlier(self, store: str, key: str, kind: int | str) -> batches.Update | None:
        """Remove and return the key's row in the current batch, so that it can be superseded."""
        if (row := self._rows.get((store, key))) is None:
            return None
        if row[batches.KIND] != kind:
            self.close_batch()
            return None
        del self._rows[store, key]
        return row

    def _add(self, row: batches.Update, size_bytes: int) -> None:
        rows = self._rows
        rows[row[0], row[1]] = row
        size_bytes += UPDATE_OVERHEAD_BYTES
        self._batch_bytes += size_bytes
        self.unsynced_bytes += size_bytes
        self.written += 1
        config = self.config
        if len(rows) == 1 or self.log.deferral:
            self.log.plan()
        if self._together:
            self._together -= 1
        if not self._together and (
            len(rows) >= config.batch_updates_max or self._batch_bytes >= config.batch_bytes_max
        ):
            self.close_batch()

    def close_batch(self) -> None:
        """Make a log record of the updates since the last one."""
        self._together = 0
        if not self._rows:
            return
        rows = list(self._rows.values())
        self._rows.clear()
        self._sizes.append((self.log.group, self._batch_bytes))
        self._batch_bytes = 0
        self._log_rows(rows, self.head)

    def _log_long(self, row: batches.Update, size_bytes: int) -> None:
        """Log a large update as several records of one atomic commit."""
        self.written += 1
        self.unsynced_bytes += size_bytes
        self._sizes.append((self.log.group, size_bytes))
        row[batches.FIRST] = _decoded(row[batches.FIRST])
        for part in update_parts(row, self.actor, self.config.part_bytes):
            self._log_rows([part], part[batches.SEQ])

    def _log_rows(self, rows: list[batches.Update], upto: int) -> None:
        stamp_max = 0
        for row in rows:
            if row[batches.STAMP] > stamp_max:
                stamp_max = row[batches.STAMP]
            if row[batches.KIND] != 0 and type(row[batches.FIRST]) is not list:
                row[batches.FIRST] = row[batches.FIRST].brief()
        self.log_batch(batches.Batch(self.actor, self.logged, upto, stamp_max, rows))
        self.logged = upto

    def log_batch(self, batch: batches.Batch) -> None:
        """Append a batch of one of this host's actors to the log."""
        self.log.append_own(batches.encode_batch(batch), batch.actor, batch.prev, batch.upto)

    def on_synced(self, group: int) -> None:
        """Stop counting the batches up to `group` as unsynced."""
        while self._sizes and self._sizes[0][0] <= group:
            self.unsynced_bytes -= self._sizes.popleft()[1]
