"""Applies the local updates of one turn to this host's replica atomically. It does no I/O.

Invariants: everything that could reject an update is checked before the first one. After that no
update can fail or wait, so they form one batch in the log and for every other owner. The turn's
marker comes last.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from quorate.consistency import crdt as crdts
from quorate.consistency.crdt import Crdt
from quorate.consistency.replica.local_writes import Update
from quorate.consistency.replica.states import REGISTER
from quorate.consistency.store.keyspace import Keyspace
from quorate.hosts.agents.state.buffer import TurnBuffer
from quorate.hosts.agents.state.markers import EncodedDelta, Put, Redo, TurnMark


class CrdtOperations(NamedTuple):
    """Operations on one CRDT that are applied at commit, with dots from this host's log."""

    key: str
    kind: str
    ops: list[tuple[str, list[Any]]]


class Delta(NamedTuple):
    """A CRDT change that was computed in advance."""

    key: str
    delta: Crdt
    stamp: int


class LocalPart(NamedTuple):
    """The local updates of one turn. Keys include the agent's prefix."""

    mark: TurnMark
    puts: list[Put]
    operations: list[CrdtOperations]
    deltas: list[Delta]
    size_bytes: int
    stamps: Mapping[str, int] = {}
    """See `TurnBuffer.stamps`."""

    @property
    def updates(self) -> int:
        operations = sum(len(one.ops) for one in self.operations)
        return 1 + len(self.puts) + operations + len(self.deltas)


def local_part(core: Keyspace, buffer: TurnBuffer, mark: TurnMark, *, again: bool) -> LocalPart:
    """Extract a buffer's local updates. With `again`, CRDTs become deltas that can be replayed."""
    puts = [Put(key, value) for key, value in buffer.puts.items()]
    operations: list[CrdtOperations] = []
    deltas: list[Delta] = []
    for key, draft in buffer.drafts.items():
        state = core.plane.replica.read(core.name, key)
        if again or draft.depends_on(state):
            if draft.delta is None:
                draft.draw(state)
                draft.release()
            if draft.delta is not None:
                deltas.append(Delta(key, draft.delta, draft.stamp))
        else:
            operations.append(CrdtOperations(key, draft.kind, draft.ops))
    return LocalPart(mark, puts, operations, deltas, buffer.local_bytes + 128, buffer.stamps)


def check_keys(core: Keyspace, part: LocalPart, turn_key: str) -> None:
    """Raise if a key would refuse its update: `UsageError`, `WrongType`, `ClockAhead`."""
    prepare = core.plane.replica.writer.prepare
    name = core.name
    for key, _ in part.puts:
        prepare(name, key, REGISTER, core.floor(key))
    for key, kind, _ in part.operations:
        prepare(name, key, kind, core.floor(key))
    for key, delta, stamp in part.deltas:
        prepare(name, key, delta.kind, max(stamp, core.floor(key)))
    prepare(name, turn_key, REGISTER, 0)


def apply(core: Keyspace, part: LocalPart, turn_key: str, deps: dict[int, int] | None) -> Update:
    """Apply all updates. Call `Progress.admit` first, without yielding in between.

    `deps` lists the updates of other hosts that a reader must have seen.
    """
    replica = core.plane.replica
    name = core.name
    floor = core.floor
    for key, value in part.puts:
        replica.put(name, key, value, deps=deps, floor=floor(key), stamp=part.stamps.get(key, 0))
    for key, kind, ops in part.operations:
        least = floor(key)
        for op, args in ops:
            replica.operate(name, key, kind, op, args, deps=deps, floor=least)
    for key, delta, stamp in part.deltas:
        replica.writer.join_delta(name, key, delta, stamp=stamp, deps=deps, floor=floor(key))
    return replica.put(name, turn_key, part.mark.encode(), deps=deps)


def as_redo(part: LocalPart, host: str, prefix: str, floors: list[int]) -> Redo:
    """Convert local updates to a redo entry, whose keys omit the prefix."""
    cut = len(prefix)
    return Redo(
        part.mark,
        host,
        [Put(key[cut:], value) for key, value in part.puts],
        [EncodedDelta(key[cut:], delta.brief(), stamp) for key, delta, stamp in part.deltas],
        floors,
    )


def from_redo(core: Keyspace, redo: Redo, prefix: str) -> LocalPart:
    """Convert a redo entry back to local updates. Raises `UsageError` for malformed deltas.

    A put is omitted if a later turn has written its key strongly, because it would hide that.
    """
    deltas = [Delta(prefix + key, crdts.decode(wire), stamp) for key, wire, stamp in redo.deltas]
    puts = [Put(prefix + key, value) for key, value in redo.puts]
    if redo.floors:
        pairs = zip(puts, redo.floors, strict=True)
        puts = [put for put, floor in pairs if core.floor(put.key) <= floor]
    return LocalPart(redo.mark, puts, [], deltas, redo.size_bytes() + 128)
