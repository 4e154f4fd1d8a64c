"""Buffers the writes of one turn until it commits or rolls back. It never touches a store.

The last write of a key wins, and a strong write replaces the turn's earlier local write of that
key. A turn reads its own writes.
"""

import weakref
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass
from typing import Any, Final, NoReturn

from quorate.consistency import crdt as crdts
from quorate.consistency.crdt import Crdt
from quorate.consistency.crdt.limits import AMOUNT_BITS_MAX, SET_ELEMENTS_MAX
from quorate.consistency.crdt.sets import Elements
from quorate.consistency.guarantees.session import Session
from quorate.consistency.replica.local_writes import REMOVALS
from quorate.consistency.replica.states import CrdtState, KeyState
from quorate.consistency.store.receipts import TokenIssuer
from quorate.core.errors import LimitExceeded, OutcomeUnknown, UsageError, WrongType
from quorate.core.machine.large_values import REFERENCE_BYTES
from quorate.core.machine.limits import LARGE_VALUE_BYTES_MAX, VALUE_BYTES_MAX
from quorate.core.machine.write_batch import AGENT_MESSAGES
from quorate.core.values import codec
from quorate.core.values.value_checks import is_simple
from quorate.hosts.agents.state.markers import DOTS_MAX
from quorate.hosts.agents.state.options import LEVELS, WriteSpec
from quorate.hosts.agents.state.receipts import TurnReceipt

# --------------------------------------------------------------------------------------------------
# Buffers a turn's operations on CRDTs until the commit.
#
# An invalid operation is rejected when it is called. Operations that do not depend on the current
# state are stored as they are, and applied at commit with dots (update IDs) from this host's log.
#
# Other operations, and all operations of a turn that may be replayed elsewhere, are applied to a
# copy. The resulting delta uses the activation's own dots, so merging it twice, or on two hosts, is
# idempotent.

BY_STATE: Final = frozenset(("sequence", "or_map"))
"""The CRDT types whose operations may fail, or have another effect, on a different state."""
COUNTS: Final = {
    "g_counter": frozenset(("increment",)),
    "pn_counter": frozenset(("increment", "decrement")),
}
OP_BYTES: Final = 32
"""The size charged for an operation in addition to its arguments."""
Operation = tuple[str, list[Any]]


class Dots:
    """Allocates the dots of one turn. `stamp()` reads the host's hybrid logical clock."""

    __slots__ = ("actor", "first", "next", "stamp")

    def __init__(self, actor: int, first: int, stamp: Callable[[], int]) -> None:
        self.actor = actor
        self.first = first
        self.next = first
        self.stamp = stamp

    def take(self, count: int) -> int:
        """Allocate `count` dots, and return the last. Raises `LimitExceeded`."""
        if self.next + count - self.first > DOTS_MAX:
            raise LimitExceeded(f"one turn takes at most {DOTS_MAX} operations on CRDTs")
        self.next += count
        return self.next


class Draft:
    """One turn's pending changes to one CRDT."""

    __slots__ = ("_base", "_dots", "_follows", "_lender", "copy", "delta", "kind", "ops", "stamp")

    def __init__(self, kind: str, dots: Dots, earlier: Draft | None = None) -> None:
        self.kind = kind
        self._base = earlier and earlier.delta
        """The changes of earlier turns, which the stored state may not have yet."""
        self.ops: list[Operation] = []
        self._dots = dots
        self.copy: Crdt | None = None
        """The state with all operations applied, created on demand."""
        self._lender: CrdtState | None = None
        """The state of which `copy` is a fork."""
        self._follows = False
        """Whether the turn has only changed fields of a map, and so still sees remote updates."""
        self.delta: Crdt | None = None
        self.stamp: int = earlier.stamp if earlier else 0

    def add(self, op: str, args: list[Any], state: CrdtState | None) -> None:
        """Add an operation. On `UsageError`, `LimitExceeded` or `WrongType`, nothing is added."""
        if self.kind in BY_STATE or self.copy is not None:
            has_field = self.kind == "or_map" and bool(args) and type(args[0]) is str
            follows = has_field and (self.copy is None or self._follows)
            copy = self.draw(state)
            self._follows = follows and self._lender is not None
            self._do(copy, op, args)
        elif not _surely_done(self.kind, op, args):
            tried = crdts.new(self.kind)
            tried.operate(op, args, 1, tried.dots_needed(op, args), 1)
            if op == "add" and state is not None:
                _check_room(state.crdt, len(self.ops))
        if self.kind not in BY_STATE and args and not is_simple(args[0]):
            with suppress(Exception):  # a value that cannot be copied is used as it is
                args = deepcopy(args)  # the method may change the value before the commit
        self.ops.append((op, args))

    def depends_on(self, state: KeyState | None) -> bool:
        """Return whether an operation might fail on `state`, so that the turn needs a delta."""
        if isinstance(state, CrdtState) and isinstance(state.crdt, Elements):
            # A merge may have filled the set since the operations were tried.
            additions = sum(op == "add" for op, _ in self.ops)
            return additions > max(0, SET_ELEMENTS_MAX - len(state.crdt.elements))
        return self.kind in BY_STATE

    def draw(self, state: KeyState | None) -> Crdt:
        """Return the working copy, creating it from `state` if necessary."""
        lender = self._lender
        if self._follows and lender and (lender is not state or self not in lender.borrowers):
            self.release()  # the stored map has changed
        self._follows = False
        if self.copy is None:
            state = state if isinstance(state, CrdtState) else None
            stored = state and state.crdt
            self.copy = stored.fork(stored.context.copy()) if stored else crdts.new(self.kind)
            # A counter's copy outlives `release`: a new one might count the commit twice.
            if state and state.kind not in COUNTS:
                self._lender = state
                state.borrowers += (self,)
            self.stamp = max(self.stamp, 0 if state is None else state.stamp)
            if self._base is not None:
                self.copy.merge(self._base)
            if self.delta is not None:
                self.copy.merge(self.delta)
            else:
                for op, args in self.ops:
                    self._do(self.copy, op, args)
        return self.copy

    def release(self) -> None:
        """Drop the working copy, so that the stored CRDT can change in place again."""
        if (state := self._lender) is not None:
            state.borrowers = tuple(draft for draft in state.borrowers if draft is not self)
            self.copy = self._lender = None

    def absorb(self, later: Draft) -> None:
        """Add the delta of a later turn."""
        assert self.delta is not None and later.delta is not None
        self.release()
        later.release()
        self.delta.merge(later.delta)
        self.copy = None
        self.stamp = later.stamp

    def _do(self, copy: Crdt, op: str, args: list[Any]) -> None:
        dots = self._dots
        stamp = max(dots.stamp(), self.stamp)
        seq = dots.take(copy.dots_needed(op, args))
        delta = copy.operate(op, args, dots.actor, seq, stamp)
        self.stamp = stamp
        if self.delta is None:
            self.delta = delta
        else:
            self.delta.merge(delta)


def _surely_done(kind: str, op: str, args: list[Any]) -> bool:
    """Return whether this is an ordinary counter operation, which needs no trial run."""
    counts = COUNTS.get(kind)
    if counts is None or op not in counts or len(args) > 1:
        return False
    return not args or (type(args[0]) is int and 0 <= args[0] < 1 << AMOUNT_BITS_MAX)


def charge_bytes(args: list[Any]) -> int:
    """Return the size charged for an operation. Raises `UsageError` if it cannot be encoded."""
    if not args or (len(args) == 1 and type(args[0]) is int):
        return OP_BYTES
    return OP_BYTES + len(codec.encode_value(args))


def _check_room(crdt: Crdt, more: int) -> None:
    if isinstance(crdt, Elements) and len(crdt.elements) + more >= SET_ELEMENTS_MAX:
        raise LimitExceeded(f"a {crdt.kind} has at most {SET_ELEMENTS_MAX} elements")


# --------------------------------------------------------------------------------------------------
# Buffers the writes of one turn until it commits or rolls back. It never touches a store.


STRONG_WRITES_MAX: Final = 30_000
"""The limit for one turn. The Raft group allows more, for internal rows."""
STRONG_BYTES_MAX: Final = 24 << 20
"""Values that do not fit are uploaded before the commit, as large values."""
PUBLISHES_MAX: Final = 120
"""The limit for one turn, because a revision has 128 slots for topic messages."""
LOCAL_UPDATES_MAX: Final = 2000
LARGE_BYTES_MIN: Final = 4096
LARGE_BYTES_MAX: Final = 64 << 20
"""The limit for the large values of one turn."""
OUTGOING_BYTES_MAX: Final = 20 << 20
"""Beyond this size of a commit, its tells and jobs are uploaded, so that its writes still fit."""
OUTGOING_UPLOADS_MAX: Final = 900
"""A command has at most 1,024 uploads, and the turn's state may need some."""
AT_ONCE_HINT: Final = '; delivery="at_most_once" sends a tell or a job outside the commit'
LOCAL_BYTES_MAX: Final = 896 * 1024
"""The limit for one turn, whose local updates must fit in one batch of the replica."""

Row = tuple[str, str, bytes | None]
"""(namespace, key, value)"""
Commit = Callable[["TurnBuffer", float, list[list[Any]]], Awaitable[None]]


@dataclass(eq=False, slots=True)
class OutboxEntry:
    """A tell or a job in a commit. `key` is that of its row."""

    key: str
    on_committed: Callable[[], object]
    prepare: Callable[[TurnBuffer], Awaitable[None]] | None = None
    """Adds its large value to the commit that is about to be sent."""


class TurnBuffer:
    """The pending writes of one turn."""

    strong_bytes = 0
    local_bytes = 0
    op_bytes = 0
    """The size charged for CRDT operations."""
    result_bytes = 0
    """The size of the results that are stored under request IDs."""
    wait_for = 1
    durable = False
    """Whether a local update must be on disk before the reply is sent."""
    asked = ""
    """The strongest level that a write has requested."""
    weakest = ""
    done = False
    """Whether the turn has committed or rolled back, so that no more writes are accepted."""
    has_effect = False
    """Whether the commit has made its first write, so that it can no longer be refused."""
    sessions: tuple[Session, ...] = ()
    large: dict[str, int] | None = None
    """The sizes of the values in `strong` that are uploaded before the commit, by key."""
    uploads: tuple[bytes, ...] = ()
    """The references to the new large values of the commit."""
    earlier: TurnBuffer | None = None
    """The uncommitted writes of earlier turns, which this turn reads."""
    publishes: Mapping[str, Callable[[int], bytes]] = {}
    """By key, what encodes the row of a topic message for its slot in the commit."""
    commits_alone = False
    """Whether the turn has used versions or weak events, which count on a commit of its own."""
    _dots: Dots | None = None
    _receipt: TurnReceipt | None = None
    _handed_out: weakref.ref[TurnReceipt] | None = None

    def __init__(
        self,
        commit: Commit,
        minting: TokenIssuer,
        epoch: int,
        new_dots: Callable[[], Dots],
    ) -> None:
        self._commit = commit
        self._new_dots = new_dots
        self._minting = minting
        self._epoch = epoch
        self.strong: dict[str, bytes | None] = {}
        """Keys include the agent's prefix. None deletes the key."""
        self.rows: list[Row] = []
        """Internal rows that are written in the same strong commit as the agent's keys."""
        self.outgoing: list[OutboxEntry] = []
        self.puts: dict[str, bytes | None] = {}
        self.stamps: dict[str, int] = {}
        """The stamps that were chosen early, for the puts whose version the turn has read."""
        self.drafts: dict[str, Draft] = {}
        self.notes: dict[tuple[str, str], bytes | None] = {}
        self.undo: list[Callable[[], object]] = []
        """The callbacks that undo the turn's changes to `state.local`."""

    @property
    def receipt(self) -> TurnReceipt:
        """The receipt to hand out for a write."""
        receipt = self._receipt
        if receipt is None:
            receipt = self._receipt = TurnReceipt(self._minting, self._epoch)
            self._handed_out = weakref.ref(receipt)
        receipt.asked = self.asked
        return receipt

    def release_receipt(self) -> TurnReceipt | None:
        """After the last write, let go of the receipt, and return it if the agent has kept it.

        A receipt that is freed late costs only a commit of the turn's own.
        """
        self._receipt = None
        return self._handed_out and self._handed_out()

    @property
    def dots(self) -> Dots:
        """The range of the activation's own dots. Turns that may share a commit have the same."""
        if self._dots is None:
            self._dots = (self.earlier and self.earlier._dots) or self._new_dots()
        return self._dots

    @property
    def has_local(self) -> bool:
        return bool(self.puts or self.drafts)

    @property
    def has_strong(self) -> bool:
        """Whether it needs the Raft group. A strong CRDT update goes there as a redo record."""
        return self.asked == "strong" or bool(self.rows)

    @property
    def is_redo_enough(self) -> bool:
        """Whether the reply need not wait for the replica, as all its updates are strong."""
        return self.weakest == "strong" and not self.sessions

    @property
    def has_writes(self) -> bool:
        return bool(self.strong or self.rows) or self.has_local

    # --- writing ----------------------------------------------------------------------------------

    def put(self, key: str, value: bytes | None, asked: WriteSpec) -> TurnReceipt:
        """Write an encoded value; None deletes. Raises `LimitExceeded`, `WrongType`."""
        if self.done:
            self._refuse(key)
        if key in self.drafts:
            kind = self.drafts[key].kind
            raise WrongType(f"key {key!r:.60} is a {kind} in this turn: use its typed handle")
        size_bytes = len(key) + (0 if value is None else len(value))
        if asked.level == "strong":
            self._admit_strong(key, size_bytes)
            self.strong[key] = value
            self.strong_bytes += size_bytes
            self.puts.pop(key, None)
            if self.large:
                self.large.pop(key, None)
        else:
            self._admit_local(key not in self.puts, size_bytes)
            self.puts[key] = value
            self.local_bytes += size_bytes
        self.stamps.pop(key, None)
        self._record(asked)
        return self.receipt

    def put_any_size(self, key: str, value: bytes | None, asked: WriteSpec) -> TurnReceipt:
        """Like `put`, but a strong value that does not fit the commit becomes a large value."""
        if value is None or len(value) < LARGE_BYTES_MIN or asked.level != "strong":
            return self.put(key, value, asked)
        if len(value) <= min(STRONG_BYTES_MAX - self.strong_bytes - len(key), VALUE_BYTES_MAX):
            return self.put(key, value, asked)
        if len(value) > LARGE_VALUE_BYTES_MAX:
            raise LimitExceeded(
                f"the value has {len(value)} bytes; the limit is {LARGE_VALUE_BYTES_MAX}"
            )
        large = {**(self.large or {}), key: len(value)}
        if sum(large.values()) > LARGE_BYTES_MAX:
            raise LimitExceeded(
                f"one turn can write at most {LARGE_BYTES_MAX} bytes of large values"
            )
        receipt = self.put(key, bytes(REFERENCE_BYTES), asked)  # reserves the room
        self.strong[key] = value
        self.large = large
        return receipt

    def operate(
        self,
        key: str,
        kind: str,
        op: str,
        args: list[Any],
        state: CrdtState | None,
        asked: WriteSpec,
    ) -> TurnReceipt:
        """Buffer one operation on a CRDT that is in `state`. Raises `UsageError` or a subclass."""
        if self.done:
            self._refuse(key)
        if key in self.puts or self.strong.get(key) is not None:
            raise WrongType(f"key {key!r:.60} holds a plain value in this turn, not a {kind}")
        draft = self.drafts.get(key)
        if draft is None:
            draft = Draft(kind, self.dots, self.draft_of(key))
        elif draft.kind != kind:
            raise WrongType(f"key {key!r:.60} is a {draft.kind} in this turn, not a {kind}")
        size_bytes = charge_bytes(args)
        self._admit_local(not draft.ops, size_bytes)
        try:
            if asked.level == "strong":  # its redo record needs a delta
                draft.draw(state)
            draft.add(op, args, state)
        finally:
            if not draft.ops:  # the first operation was rejected, so the draft is dropped
                draft.release()
        self.local_bytes += size_bytes
        self.op_bytes += 0 if op in REMOVALS else size_bytes
        self.drafts[key] = draft
        self.durable = self.durable or asked.durable
        self._record(asked)
        return self.receipt

    def tell(self, key: str, message: bytes, namespace: str = AGENT_MESSAGES) -> None:
        """Add a message for an agent or a topic to the commit. Raises `LimitExceeded`."""
        if self.done:
            self._refuse(key)
        size_bytes = len(key) + len(message)
        self._admit_strong(key, size_bytes)
        self.strong_bytes += size_bytes
        self.add_row(namespace, key, message)

    def tell_all(self, messages: list[tuple[str, bytes]], namespace: str) -> None:
        """Like `tell` for each (key, message), but add none if one exceeds a limit."""
        count = len(self.rows)
        before = self.strong_bytes
        try:
            for key, message in messages:
                self.tell(key, message, namespace)
        except LimitExceeded:
            del self.rows[count:]
            self.strong_bytes = before
            raise

    def must_upload(self, size_bytes: int, more_bytes: int = 0, more_uploads: int = 0) -> bool:
        """Return whether a tell or a job should be a large value, to leave room in the commit.

        The last two arguments count those that are about to be added before it.
        """
        used_bytes = self.strong_bytes + more_bytes + size_bytes
        if size_bytes < LARGE_BYTES_MIN or used_bytes <= OUTGOING_BYTES_MAX:
            return False
        return more_uploads + sum(bool(one.prepare) for one in self.outgoing) < OUTGOING_UPLOADS_MAX

    def publish(self, key: str, encode: Callable[[int], bytes], namespace: str) -> None:
        """Like `tell`, for a topic message, whose slot changes if the turn shares its commit."""
        if len(self.publishes) >= PUBLISHES_MAX:
            raise LimitExceeded(f"one turn can publish at most {PUBLISHES_MAX} messages")
        self.tell(key, encode(len(self.publishes)), namespace)
        self.publishes = {**self.publishes, key: encode}

    def add_row(self, namespace: str, key: str, value: bytes | None) -> None:
        """Add an internal row to the turn's strong commit. None deletes the row."""
        self.rows.append((namespace, key, value))

    def take_back(self, keys: set[str]) -> None:
        """Remove tells or jobs from the commit."""
        taken = [row for row in self.rows if row[1] in keys]
        self.rows = [row for row in self.rows if row[1] not in keys]
        self.outgoing = [one for one in self.outgoing if one.key not in keys]
        self.strong_bytes -= sum(len(key) + len(value or b"") for _, key, value in taken)

    def replace_row(self, namespace: str, key: str, value: bytes | None) -> None:
        """Like `add_row`, but replace an earlier row or note. Raises `LimitExceeded`."""
        others = [row for row in self.rows if row[:2] != (namespace, key)]
        if len(others) == len(self.rows):
            size_bytes = len(key) + len(value or b"")
            self._admit_strong(key, size_bytes)
            self.strong_bytes += size_bytes
        self.rows = [*others, (namespace, key, value)]
        self.notes.pop((namespace, key), None)

    def add_note(self, namespace: str, key: str, value: bytes | None) -> None:
        """Like `add_row`, but drop the row if it does not fit, so that it never fails a turn."""
        self.notes[namespace, key] = value

    @property
    def has_replayable_drafts(self) -> bool:
        """Whether its CRDT updates are deltas of a strong turn, with dots to spare for others."""
        has_deltas = all(draft.delta is not None for draft in self.drafts.values())
        return has_deltas and self.has_strong and self.dots.next - self.dots.first < DOTS_MAX // 4

    def absorb(self, later: TurnBuffer) -> None:
        """Add the writes of a later turn, for which `Committer.can_share` is true."""
        for level in filter(None, (later.weakest, later.asked)):
            self._record(WriteSpec(level, durable=later.durable))  # pyright: ignore[reportArgumentType]
        for key in later.strong:
            self.puts.pop(key, None)
        self.strong |= later.strong
        self.puts |= later.puts
        for namespace, key, value in later.rows:
            if encode := later.publishes.get(key):
                value = encode(len(self.publishes))
                self.publishes = {**self.publishes, key: encode}
            self.add_row(namespace, key, value)
        self.outgoing += later.outgoing
        self.strong_bytes += later.strong_bytes
        for key, draft in later.drafts.items():
            if self.drafts.setdefault(key, draft) is not draft:
                self.drafts[key].absorb(draft)
            self._dots = later.dots
            self.durable = self.durable or later.durable
        self.local_bytes += later.local_bytes
        self.op_bytes += later.op_bytes
        self.result_bytes += later.result_bytes
        self.undo.extend(later.undo)

    def _admit_notes(self, notes: dict[tuple[str, str], bytes | None]) -> None:
        room_bytes = STRONG_BYTES_MAX - self.strong_bytes
        for (namespace, key), value in notes.items():
            room_bytes -= len(key) + len(value or b"")
            if room_bytes < 0 or len(self.strong) + len(self.rows) >= STRONG_WRITES_MAX:
                return
            self.add_row(namespace, key, value)

    def _refuse(self, key: str) -> NoReturn:
        raise UsageError(f"key {key!r:.60}: the turn is over, or is being committed")

    def _admit_strong(self, key: str, size_bytes: int) -> None:
        if key not in self.strong and len(self.strong) + len(self.rows) >= STRONG_WRITES_MAX:
            raise LimitExceeded(
                f"one turn can make at most {STRONG_WRITES_MAX} strong writes, including its "
                f"tells, jobs and publishes{AT_ONCE_HINT}"
            )
        if self.strong_bytes + size_bytes > STRONG_BYTES_MAX:
            raise LimitExceeded(
                f"one turn can write at most {STRONG_BYTES_MAX} bytes with strong consistency"
                f"{AT_ONCE_HINT}"
            )

    def _admit_local(self, is_new: bool, size_bytes: int) -> None:
        if is_new and len(self.puts) + len(self.drafts) >= LOCAL_UPDATES_MAX:
            raise LimitExceeded(f"one turn writes at most {LOCAL_UPDATES_MAX} keys")
        if self.local_bytes + size_bytes > LOCAL_BYTES_MAX:
            raise LimitExceeded(
                f"one turn writes at most {LOCAL_BYTES_MAX} bytes; larger values need "
                'consistency="strong"'
            )

    def _record(self, asked: WriteSpec) -> None:
        level = asked.level
        if level != self.asked:
            if LEVELS[level] > LEVELS.get(self.asked, 0):
                self.asked = level
            if not self.weakest or LEVELS[level] < LEVELS[self.weakest]:
                self.weakest = level
        if level != "strong":
            self.durable = self.durable or asked.durable
            if asked.wait_for > self.wait_for:
                self.wait_for = asked.wait_for
        if asked.session is not None and asked.session not in self.sessions:
            self.sessions = (*self.sessions, asked.session)

    # --- reading what was written -----------------------------------------------------------------

    def shown(self, key: str) -> tuple[bool, bytes | None]:
        """Return (whether the turn wrote a plain value, the value that a non-linearizable read
        sees).
        """
        if key in self.puts:
            return True, self.puts[key]
        if key in self.strong:
            return True, self.strong[key]
        return (False, None) if self.earlier is None else self.earlier.shown(key)

    def draft_of(self, key: str) -> Draft | None:
        """Return the pending changes to a CRDT, which may be those of earlier turns."""
        return self.drafts.get(key) or (self.earlier and self.earlier.drafts.get(key))

    # --- commit and rollback ----------------------------------------------------------------------

    async def commit(self, deadline: float, marks: list[list[Any]]) -> None:
        """Commit all writes and `marks` atomically. `deadline` is in monotonic seconds.

        After `LimitExceeded`, `Fenced` or `NoQuorum`, nothing was written. After `OutcomeUnknown`,
        the commit may have happened or may still happen, and the activation resolves that before it
        continues.
        """
        self.done = True
        for draft in self.drafts.values():
            draft.release()
        if self.notes:
            self._admit_notes(self.notes)
        try:
            for one in self.outgoing:
                if one.prepare is not None:
                    await one.prepare(self)
            await self._commit(self, deadline, marks)
        except Exception as error:
            if self.has_effect and getattr(error, "outcome", "not_applied") == "not_applied":
                raise OutcomeUnknown(
                    f"the commit failed after its first write: {error!r}"
                ) from error
            raise
        for one in self.outgoing:
            one.on_committed()

    def rollback(self) -> None:
        """Discard the writes. This does not affect a commit whose outcome is unknown."""
        self.done = True
        self.strong.clear()
        self.rows = []
        self.large = None
        self.outgoing.clear()
        self.puts.clear()
        while self.drafts:
            self.drafts.popitem()[1].release()
        while self.undo:
            self.undo.pop()()
