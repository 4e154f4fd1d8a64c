"""Checks that replicas converge and that acknowledged updates survive.

A `final` read shows one replica (`host`) after the system is quiescent. The anomalies are:

    diverged             two replicas have different values or `digest`s
    lost-update          an acknowledged update is missing, and nothing could have undone it
    resurrected-element  an element exists although completed removes had seen all its adds
    phantom-...          a value exists that was never written
    superseded-write     a write exists although another write had seen and replaced it
    missing-conflict     a write lost to a concurrent one and is not in the conflict feed

A remove has seen an add if its `versions` cover the add's `dot`. If those were not recorded, it has
seen an earlier completed add on the same host or in the same session. It has also seen the only add
of an element that its host had already returned. For counters, see `sets_and_counters`.
"""

from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from quorate.consistency.check import sets_and_counters
from quorate.consistency.check.history import NEVER, History, Key, Operation
from quorate.consistency.check.register_convergence import (
    check_feed,
    check_register,
    check_siblings,
    saw,
)
from quorate.consistency.check.sets_and_counters import elements
from quorate.consistency.check.validation import malformed
from quorate.consistency.check.values import freeze, show
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated

ADDS = ("add", "insert", "append")
COUNTS = ("increment", "decrement")
UPDATES = (*ADDS, "remove", *COUNTS, "write", "assign", "enable", "disable", "update")
KNOWN = (*UPDATES, "read", "final", "digest", "conflicts")


@dataclass(slots=True)
class KeyHistory:
    """The updates and reads of one key."""

    key: Key
    updates: list[Operation] = field(default_factory=list)
    reads: list[Operation] = field(default_factory=list)
    finals: list[Operation] = field(default_factory=list)
    digests: list[Operation] = field(default_factory=list)

    def drop_early(self) -> bool:
        """Drop final reads that began before the last update ended. Return whether any did."""
        last = max((op.ended for op in self.updates if op.outcome == "ok"), default=-1)
        count = len(self.finals) + len(self.digests)
        self.finals = [op for op in self.finals if op.invoked > last]
        self.digests = [op for op in self.digests if op.invoked > last]
        return len(self.finals) + len(self.digests) < count

    @property
    def words(self) -> set[str]:
        return {op.f for op in self.updates}


def check(history: History, *, remove_wins: bool = False) -> Verdict:
    """Check a history of replicated data for convergence. Raises `MalformedHistory`.

    The updates are `add` and `remove` (sets), `insert` and `append` (sequences), `increment` and
    `decrement`, `write` (one value), `assign` (siblings, read as a list), `enable`, `disable` and
    `update`. For the last three, replicas are only compared. With `remove_wins`, a removed element
    must never return, as in a two-phase set.
    """
    keys, feeds = _collect(history)
    found: list[Anomaly] = []
    doubts: list[str] = []
    for one in keys.values():
        if one.drop_early():
            doubts.append(f"{one.key!r}: a final read began before the last update had ended")
        found += _diverged(one)
        found += _lost_or_found(one, remove_wins=remove_wins)
        if "write" in one.words and feeds:
            found += check_feed(one.key, one.updates, one.finals, feeds)
        if one.updates and not one.finals and not one.digests:
            doubts.append(f"{one.key!r}: no final read: end with one on every replica")
    return evaluated("crdt", len(history.operations), found, history=history, unknown=doubts)


def _collect(history: History) -> tuple[dict[Key, KeyHistory], list[Operation]]:
    keys: dict[Key, KeyHistory] = {}
    feeds: list[Operation] = []
    for op in history.operations:
        if op.f not in KNOWN:
            raise malformed(op, f"the crdt model supports {', '.join(KNOWN)}, not {op.f!r}")
        one = keys.setdefault(op.key, KeyHistory(op.key))
        if op.f in UPDATES:
            one.updates.append(op)
        elif op.outcome != "ok":
            continue
        elif op.f == "conflicts":
            feeds.append(op)
        else:
            {"read": one.reads, "final": one.finals, "digest": one.digests}[op.f].append(op)
    return keys, feeds


# --- equal replicas -------------------------------------------------------------------------------


def _diverged(one: KeyHistory) -> Iterator[Anomaly]:
    """Compare the replicas. Sets and siblings are compared regardless of order."""
    is_sequence = one.words & {"insert", "append"}
    unordered = not is_sequence and not one.words.isdisjoint(("add", "remove", "assign"))
    for reads in (one.finals, one.digests):
        for read in reads[1:]:
            if not _same(reads[0].result, read.result, unordered=unordered):
                text = f"{reads[0]} and {read} differ"
                yield Anomaly("diverged", text, (reads[0], read))
                break


def _same(one: Any, other: Any, *, unordered: bool) -> bool:
    if unordered and all(isinstance(value, list | tuple | set) for value in (one, other)):
        return Counter(map(freeze, one)) == Counter(map(freeze, other))
    return freeze(one) == freeze(other)


# --- what must be there ---------------------------------------------------------------------------


def _lost_or_found(one: KeyHistory, *, remove_wins: bool) -> Iterator[Anomaly]:
    if one.words & {*ADDS, "remove"}:
        yield from _collection(one, remove_wins=remove_wins)
    elif one.words & set(COUNTS):
        for read in one.finals:
            yield from sets_and_counters.wrong_count(read, one.updates, final=True)
    elif "write" in one.words:
        yield from check_register(one.updates, one.finals)
    elif "assign" in one.words:
        yield from check_siblings(one.updates, one.finals)


def _collection(one: KeyHistory, *, remove_wins: bool) -> Iterator[Anomaly]:
    adds: dict[Hashable, list[Operation]] = {}
    removes: dict[Hashable, list[Operation]] = {}
    for op in one.updates:
        if op.outcome != "fail":
            into = removes if op.f == "remove" else adds
            into.setdefault(freeze(op.value), []).append(op)
    knows = _Knowledge(one, adds)
    for read in one.finals:
        shown = Counter(map(freeze, elements(read)))
        for element, times in shown.items():
            if element not in adds:
                text = f"{read} shows {show(element)}, which nobody added"
                yield Anomaly("phantom-element", text, (read,))
                continue
            mine = adds[element]
            gone = removes.get(element, [])
            if times > (1 if mine[0].f == "add" else len(mine)):
                text = f"{read} shows {show(element)} {times} times"
                yield Anomaly("duplicate-element", text, (*mine, read))
            done = [op for op in gone if op.outcome == "ok"]
            if all(any(remove_wins or knows.certainly(op, add) for op in done) for add in mine):
                text = (
                    f"{read} shows {show(read.result)}, though {gone[-1]} had observed "
                    f"every add of {show(mine[0].value)}"
                )
                yield Anomaly("resurrected-element", text, (*mine, *gone, read))
        for element, mine in adds.items():
            gone = removes.get(element, [])
            if element not in shown and (add := _survivor(mine, gone, remove_wins=remove_wins)):
                text = f"{add} was acknowledged, and {read} does not show it"
                yield Anomaly("lost-update", text, (add, read))


def _survivor(
    adds: Sequence[Operation], removes: Sequence[Operation], *, remove_wins: bool
) -> Operation | None:
    """Return an acknowledged add that no remove could have seen, if any."""
    for add in adds:
        if add.outcome == "ok" and not any(
            remove_wins or _may_know(remove, add) for remove in removes
        ):
            return add
    return None


def _may_know(remove: Operation, add: Operation) -> bool:
    if add.dot is not None and remove.versions is not None:
        return saw(remove, add)
    return remove.ended >= add.invoked


class _Knowledge:
    """Determines which adds a remove had certainly seen."""

    def __init__(self, one: KeyHistory, adds: dict[Hashable, list[Operation]]) -> None:
        self._adds = adds
        self._shown: dict[tuple[str | None, Hashable], int] = {}
        """The position at which each host first returned each element."""
        for read in one.reads:
            if read.host is not None:
                for element in map(freeze, elements(read)):
                    at = (read.host, element)
                    self._shown[at] = min(read.ended, self._shown.get(at, NEVER))

    def certainly(self, remove: Operation, add: Operation) -> bool:
        if add.dot is not None and remove.versions is not None:
            return saw(remove, add)
        element = freeze(add.value)
        is_shown = self._shown.get((remove.host, element), NEVER) < remove.invoked
        if is_shown and len(self._adds[element]) == 1:
            return True
        if add.outcome != "ok" or add.ended > remove.invoked:
            return False
        return (remove.host is not None and remove.host == add.host) or (
            remove.session is not None and remove.session == add.session
        )
