"""Combines a key's strong record and local state into what a reader sees.

A linearizable read sees only the strong record. Any other read sees whichever of the record and the
local state has the later stamp, and the record wins a tie. The record hides local entries that are
older than it. Remaining concurrent values are merged by the store's function or shown as siblings.
"""

from collections.abc import Callable, Sequence
from math import inf
from typing import Any, NamedTuple

from quorate.consistency.crdt.sets import Elements
from quorate.consistency.crdt.values import EXACT, recode_with_tuples
from quorate.consistency.replica.states import (
    GROUP,
    CrdtState,
    KeyState,
    RegisterEntry,
    RegisterState,
    Vector,
    flat,
    from_flat,
    rank,
)
from quorate.consistency.store.merge_functions import MergeFailed
from quorate.consistency.store.receipts import Version
from quorate.consistency.strong_plane import ABSENT, StrongRecord
from quorate.consistency.versions.vectors import join_into
from quorate.core.errors import Siblings, TooManySiblings
from quorate.core.structures.type_guards import are_all
from quorate.core.values import codec

REGISTER = "register"
Merge = Callable[[list[bytes]], bytes]


class View(NamedTuple):
    """A key as one host sees it."""

    type: str
    exists: bool
    value: bytes | None
    """Encoded; None if it does not exist."""
    version: Version | None
    """None if the host has no record of the key."""
    siblings: tuple[bytes, ...]
    """All concurrent values, the newest first."""
    conflict: str
    """Why the key has no single value, or "" if `value` is the result."""
    saw: Vector
    """The updates that the read observed, and their causal dependencies."""
    stamp: int
    """The highest stamp that the read observed."""

    def to_plain(self) -> list[Any]:
        version = None if self.version is None else list(self.version)
        return [
            self.type,
            self.exists,
            self.value,
            version,
            list(self.siblings),
            self.conflict,
            flat(self.saw),
            self.stamp,
        ]

    @classmethod
    def from_plain(cls, plain: Any) -> View:
        """Parse a view from a message. Raises `ValueError` or `TypeError`."""
        kind, exists, value, version, siblings, conflict, saw, stamp = plain
        if not (
            (value is None or type(value) is bytes)
            and type(exists) is bool
            and are_all(bytes, siblings)
            and are_all(int, (*saw, stamp, *(version or ())))
        ):
            raise ValueError("not a view")
        return cls(
            str(kind),
            exists,
            value,
            None if version is None else Version(*version),
            tuple(siblings),
            str(conflict),
            from_flat(saw),
            stamp,
        )


NOTHING = View(REGISTER, False, None, None, (), "", {}, 0)


def strong_view(record: StrongRecord) -> View:
    """Return the view of a linearizable read."""
    if not record.version:
        return NOTHING
    value = record.value
    return View(
        REGISTER,
        value is not None,
        value,
        Version(GROUP, record.version, record.stamp),
        () if value is None else (value,),
        "",
        {},
        record.stamp,
    )


def view_of(
    state: KeyState | None,
    record: StrongRecord = ABSENT,
    merge: Merge | None = None,
    among: Sequence[bytes] | None = None,
) -> View:
    """Return the view of a read at any level except linearizable.

    Without a `merge` function, concurrent values remain siblings. `among` restricts a CRDT to the
    part that a read needs.
    """
    if state is None:
        return strong_view(record)
    if isinstance(state, CrdtState):
        return strong_view(record) if hides_crdt(record, state) else _crdt_view(state, among)
    return _register_view(state, record, merge)


def hides_crdt(record: StrongRecord, state: CrdtState) -> bool:
    """Return whether a key that has both is a plain key.

    A strong value always wins, because every host knows it and only owners know the CRDT. A strong
    delete wins until the CRDT is updated again."""
    return record.value is not None or (record.version > 0 and record.stamp >= state.stamp)


def _crdt_view(state: CrdtState, among: Sequence[bytes] | None) -> View:
    crdt = state.crdt
    saw = crdt.context.highs()
    if among and among[0] == EXACT:
        value = recode_with_tuples(crdt.value_for(among[1:]))
    elif isinstance(crdt, Elements):
        value = codec.recode(crdt.value() if among is None else crdt.value_among(among))
    else:
        value = recode_with_tuples(crdt.value())
    actor, seq = max(saw.items(), default=(0, 0))
    version = Version(actor, seq, state.stamp)
    join_into(saw, state.deps)
    alive = not crdt.is_empty()
    return View(state.kind, alive, value, version, (value,), "", saw, state.stamp)


def _register_view(state: RegisterState, record: StrongRecord, merge: Merge | None) -> View:
    entries = state.entries
    saw = seen_of(entries)
    if record.version:
        entries = [entry for entry in entries if entry.stamp > record.stamp]
    if not entries:
        shown = strong_view(record)
        return shown._replace(saw=saw) if saw else shown
    if len(entries) == 1:
        entry = entries[0]
        value = entry.value
        siblings = () if value is None else (value,)
        version = Version(entry.actor, entry.seq, entry.stamp)
        return View(REGISTER, value is not None, value, version, siblings, "", saw, entry.stamp)
    return _concurrent_view(sorted(entries, key=rank, reverse=True), saw, merge)


def _concurrent_view(newest_first: list[RegisterEntry], saw: Vector, merge: Merge | None) -> View:
    """Return the view of concurrent entries. Values take precedence over tombstones."""
    living = [entry for entry in newest_first if entry.value is not None]
    top = living[0] if living else newest_first[0]
    version = Version(top.actor, top.seq, top.stamp)
    by_content: dict[bytes, bytes] = {}
    for entry in living:
        assert entry.value is not None
        by_content.setdefault(codec.without_details(entry.value), entry.value)
    distinct = tuple(by_content.values())
    stamp = newest_first[0].stamp
    value = top.value
    conflict = ""
    if len(distinct) > 1:
        if merge is None:
            conflict = f"it has {len(distinct)} concurrent values"
        else:
            try:
                value = merge(sorted(distinct))
            except MergeFailed as failed:
                conflict = f"its {len(distinct)} concurrent values could not be merged: {failed}"
    return View(REGISTER, bool(living), value, version, distinct, conflict, saw, stamp)


def seen_of(entries: list[RegisterEntry]) -> Vector:
    """Return the dots of these entries and their causal dependencies.

    The session's next read waits for them, which gives monotonic reads and writes follow reads.
    """
    if len(entries) == 1 and not entries[0].deps:
        return {entries[0].actor: entries[0].seq}
    saw: Vector = {}
    for entry in entries:
        if entry.seq > saw.get(entry.actor, 0):
            saw[entry.actor] = entry.seq
        if entry.deps:
            join_into(saw, entry.deps)
    return saw


def siblings_error(what: str, view: View, siblings_max: float = inf) -> Siblings | TooManySiblings:
    """Build the error for a key with unresolved concurrent values."""
    if len(view.siblings) > siblings_max:
        return TooManySiblings(
            f"{what} has {len(view.siblings)} concurrent values, more than "
            f"siblings_max={siblings_max}; siblings() shows them all, put one value in their place"
        )
    return Siblings(
        f"{what}: {view.conflict}; read them with siblings() and put one value",
        [codec.show_value(value, what) for value in view.siblings],
    )
