"""Checks the four session guarantees in one pass over a history.

They are from Terry et al., "Session Guarantees for Weakly Consistent Replicated Data", 1994:

    read-your-writes     a read sees the session's earlier writes
    monotonic-reads      a read sees what the session read before
    monotonic-writes     a reader of a write also sees its session's earlier writes
    writes-follow-reads  a reader of a write also sees what its session had read before

A session inherits the obligations of every write that it sees, so the last two also hold across
keys. A read obliges later reads to see its `shown` dots if they were recorded, and otherwise all
that it saw (`version_vectors.py`). Only operations with a session and a level in `LEVELS` are
checked.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from operator import attrgetter
from typing import NamedTuple

from quorate.consistency.check.history import History, Key, Operation
from quorate.consistency.check.values import (
    Actor,
    Versions,
    named_versions,
    show,
)
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated
from quorate.consistency.check.version_vectors import VersionVectors, is_read, is_write
from quorate.consistency.versions.vectors import beyond, covers, join_into

_BY_SEQ = attrgetter("seq")
LEVELS = (None, "session", "strong", "linearizable")
"""The levels to which the guarantees apply. Operations at other levels are ignored."""


class Obligation(NamedTuple):
    """What has to be seen of a key, because `cause` wrote or read it."""

    key: Key
    versions: Versions
    cause: Operation

    @property
    def guarantee_for_writes(self) -> str:
        """The guarantee that orders a later write after the cause."""
        return "monotonic-writes" if is_write(self.cause) else "writes-follow-reads"


class SessionObligation(NamedTuple):
    """An obligation of a session, with its start position and the guarantee that requires it."""

    obligation: Obligation
    since: int
    why: str
    through: Operation | None
    """The write from which the obligation was inherited, if any."""


@dataclass(slots=True)
class Session:
    """What a session must see from now on."""

    obligations: list[Obligation] = field(default_factory=list)
    """Own and inherited obligations, in order. The session's next write depends on them."""
    known: set[int] = field(default_factory=set)
    """Ids of the causes among them."""
    owed: dict[Key, list[SessionObligation]] = field(default_factory=dict)
    floor: dict[Key, dict[Actor, int]] = field(default_factory=dict)
    """The join of the obligations on each key. A read that covers it meets all of them."""
    taken: dict[str, int] = field(default_factory=dict)
    """For each other session, the number of its obligations that were inherited."""
    met: dict[tuple[Key, Actor], int] = field(default_factory=dict)
    """For each key and actor, the number of writes that were processed."""

    def owe(self, owed: SessionObligation) -> None:
        obligation = owed.obligation
        if obligation.cause.id in self.known:
            return
        self.known.add(obligation.cause.id)
        self.obligations.append(obligation)
        self.owed.setdefault(obligation.key, []).append(owed)
        join_into(self.floor.setdefault(obligation.key, {}), obligation.versions)


@dataclass(slots=True)
class Written:
    """A write, and its session's number of obligations when it began (-1 before that)."""

    op: Operation
    session: str
    seq: int
    obligations: int = -1


def check(history: History) -> Verdict:
    """Check all sessions. Raises `MalformedHistory`."""
    evaluate = _Checker(history)
    count = 0
    for _, at_end, op in evaluate.events():
        count += at_end
        if not at_end:
            evaluate.begin(op)
        elif is_read(op):
            evaluate.read(op)
        else:
            evaluate.wrote(op)
    doubts: list[str] = []
    if evaluate.blind:
        doubts.append(
            f"{evaluate.blind} operations do not show what they read or wrote: record versions, "
            "or write unique values"
        )
    return evaluated("session", count, evaluate.found, history=history, unknown=doubts)


class _Checker:
    """Processes writes at their invocation, when they become visible, and reads at their end."""

    def __init__(self, history: History) -> None:
        self.vectors = VersionVectors(history.operations)
        self.sessions: defaultdict[str, Session] = defaultdict(Session)
        self.found: list[Anomaly] = []
        self.blind = 0
        self._operations = [
            op
            for op in history.operations
            if op.session is not None and op.level in LEVELS and (is_read(op) or is_write(op))
        ]
        self._written: dict[int, Written] = {}
        self._by_actor: dict[tuple[Key, Actor], list[Written]] = {}
        for op in self._operations:
            name = None if is_read(op) or op.outcome == "fail" else self.vectors.name(op)
            if name is not None and len(name) == 1:
                ((actor, seq),) = name.items()
                self._written[op.id] = written = Written(op, op.session or "", seq)
                self._by_actor.setdefault((op.key, actor), []).append(written)
        for writes in self._by_actor.values():
            writes.sort(key=_BY_SEQ)

    def events(self) -> list[tuple[int, int, Operation]]:
        begins = [(op.invoked, 0, op) for op in self._operations if not is_read(op)]
        ends = [(op.ended, 1, op) for op in self._operations if op.outcome == "ok"]
        return sorted(begins + ends, key=lambda event: event[:2])

    def begin(self, op: Operation) -> None:
        if written := self._written.get(op.id):
            written.obligations = len(self.sessions[written.session].obligations)

    def wrote(self, op: Operation) -> None:
        session = self.sessions[op.session or ""]
        if (name := self.vectors.name(op)) is None:
            self.blind += 1
            return
        if op.versions is not None and name.keys() <= op.versions.keys():
            self._keeps(session, op, op.versions)
        session.owe(
            SessionObligation(Obligation(op.key, name, op), op.ended, "read-your-writes", None)
        )

    def read(self, op: Operation) -> None:
        session = self.sessions[op.session or ""]
        if (seen := self.vectors.seen(op)) is None:
            self.blind += 1
            return
        self._keeps(session, op, seen)
        if op.shown is None:
            owed = seen
            found = self._newly_seen(session, op.key, seen)
        else:
            owed = op.shown
            found = self._shown(op.key, op.shown)
        for written in found:
            self._take_over(session, op, seen, written)
        session.owe(
            SessionObligation(Obligation(op.key, owed, op), op.ended, "monotonic-reads", None)
        )

    def _keeps(self, session: Session, op: Operation, seen: Versions) -> None:
        """Check that the operation saw everything that its session owed when it began."""
        if covers(seen, session.floor.get(op.key, {})):
            return
        for owed in session.owed[op.key]:
            if owed.since < op.invoked and not covers(seen, owed.obligation.versions):
                why = owed.why if is_read(op) else owed.obligation.guarantee_for_writes
                self._broken(why, op, seen, owed.obligation, owed.through)
                return

    def _newly_seen(self, session: Session, key: Key, seen: Versions) -> Iterator[Written]:
        for actor, upto in seen.items():
            writes = self._by_actor.get((key, actor), [])
            first = session.met.get((key, actor), 0)
            last = bisect_right(writes, upto, key=_BY_SEQ)
            if last > first:
                session.met[key, actor] = last
                yield from writes[first:last]

    def _shown(self, key: Key, shown: Versions) -> Iterator[Written]:
        """Return the writes with exactly the dots in `shown`."""
        for actor, seq in shown.items():
            writes = self._by_actor.get((key, actor), [])
            at = bisect_left(writes, seq, key=_BY_SEQ)
            if at < len(writes) and writes[at].seq == seq:
                yield writes[at]

    def _take_over(self, session: Session, op: Operation, seen: Versions, written: Written) -> None:
        """Make this session inherit the obligations of a write that it has seen."""
        source = self.sessions[written.session]
        if source is session:
            return
        first = session.taken.get(written.session, 0)
        end = session.taken[written.session] = max(first, written.obligations)
        for obligation in source.obligations[first:end]:
            why = obligation.guarantee_for_writes
            if obligation.key == op.key and not covers(seen, obligation.versions):
                self._broken(why, op, seen, obligation, written.op)
            session.owe(SessionObligation(obligation, op.ended, why, written.op))

    def _broken(
        self,
        why: str,
        op: Operation,
        seen: Versions,
        obligation: Obligation,
        through: Operation | None,
    ) -> None:
        lacks = named_versions(beyond(obligation.versions, seen))
        via = f", on which {through} depends" if through else ""
        text = f"session {op.session}: {op} has not seen {show(lacks)} of {obligation.cause}{via}"
        involved = dict.fromkeys(filter(None, (obligation.cause, through, op)))
        self.found.append(Anomaly(why, text, tuple(involved)))
