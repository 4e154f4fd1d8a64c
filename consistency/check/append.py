"""Checks strict serializability of transactions on append-only lists.

    txn     [["append", key, element], ["r", key, null], ...]
            returns the same list, with the results of the reads
    append  key, element
    read    key; returns the list

Each element is appended to a key once. A list thus reveals the order of its writes, and a
dependency cycle proves a violation (Kingsbury & Alvaro, "Elle", 2020; anomalies from Adya 1999).
The edges are `ww` (appended after), `wr` (read the write), `rw` (missed the write) and `rt`
(real-time order). A transaction with an unknown outcome counts only if its writes were observed.
"""

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import Any, NamedTuple

from quorate.consistency.check import cycles, shrink
from quorate.consistency.check.graph import Graph
from quorate.consistency.check.history import BY_INVOCATION, History, Operation
from quorate.consistency.check.validation import listed, malformed, rows, unexpected
from quorate.consistency.check.values import freeze, show
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated

PROJECTED_OPERATIONS_MAX = 1_000
"""If an anomaly's own operations do not reproduce it, shrink this many leading operations."""
TRIES_MAX = 200
Element = Hashable
Name = tuple[Any, Element]
"""(key, element): an append."""


class Read(NamedTuple):
    """What a transaction saw of a key, and what it had appended to it itself before."""

    key: Any
    elements: tuple[Element, ...]
    own: tuple[Element, ...]


@dataclass(slots=True)
class Txn:
    """A parsed transaction."""

    op: Operation
    appends: dict[Any, list[Element]] = field(default_factory=dict)
    reads: list[Read] = field(default_factory=list)

    def touched(self) -> set[Any]:
        return {*self.appends, *(read.key for read in self.reads)}


def check(history: History) -> Verdict:
    """Check a list-append history.

    Raises `MalformedHistory` for an unknown operation or an element that is appended twice.
    """
    anomalies = _anomalies(history.operations)
    example = history.only(_smallest(history.operations, anomalies[0])) if anomalies else None
    return evaluated(
        "append", len(history.operations), anomalies, history=history, counterexample=example
    )


def _anomalies(operations: Sequence[Operation]) -> list[Anomaly]:
    txns = [_take_apart(op) for op in operations]
    writers = _writers(txns)
    found: list[Anomaly] = []
    for txn in txns:
        found += _own_appends(txn)
        found += _elements(txn, txns, writers)
    orders, clashes = _orders(txns)
    found += clashes
    found += _lost(txns, orders)
    if not clashes:
        graph = _graph(txns, writers, orders)
        cycles.real_time(graph, operations)
        found += cycles.check(graph, operations)
    return found


# --- one transaction ------------------------------------------------------------------------------


def _take_apart(op: Operation) -> Txn:
    txn = Txn(op)
    for step, answer in zip(*_steps(op), strict=True):
        what = step[0]
        key = step[1]
        if what == "append":
            txn.appends.setdefault(key, []).append(freeze(step[2]))
        elif op.outcome == "ok":
            seen = answer[2] if len(answer) > 2 else None
            items = [] if seen is None else listed(op, seen, "a read must return a list")
            txn.reads.append(Read(key, tuple(map(freeze, items)), tuple(txn.appends.get(key, ()))))
    return txn


def _steps(op: Operation) -> tuple[list[list[Any]], list[list[Any]]]:
    if op.f == "append":
        steps = [["append", op.key, op.value]]
        return steps, steps
    if op.f == "read":
        return [["r", op.key, None]], [["r", op.key, op.result]]
    if op.f != "txn":
        raise malformed(op, f"the list model supports txn, append and read, not {op.f!r}")
    wanted = 'a txn is a list of ["append", key, x] and ["r", key]'
    steps = rows(op, op.value, wanted, key_at=1)
    for step in steps:
        if step[0] not in ("append", "r") or len(step) not in ((3,) if step[0] != "r" else (2, 3)):
            raise unexpected(op, wanted, step)
    if op.outcome != "ok":
        return steps, steps
    wanted = "a txn must return its own steps with the values that they read"
    answers = rows(op, op.result, wanted, key_at=1)
    if [answer[:2] for answer in answers] != [step[:2] for step in steps]:
        raise unexpected(op, wanted, answers)
    return steps, answers


def _writers(txns: Sequence[Txn]) -> dict[Name, int]:
    writers: dict[Name, int] = {}
    for number, txn in enumerate(txns):
        for key, elements in txn.appends.items():
            for element in elements:
                if (key, element) in writers:
                    other = txns[writers[key, element]].op
                    raise malformed(
                        txn.op,
                        f"{show(element)} is appended to {key!r} here and at {other.where}: "
                        f"append every element once",
                    )
                writers[key, element] = number
    return writers


def _own_appends(txn: Txn) -> Iterator[Anomaly]:
    """Check that a transaction sees its own appends, and that its reads are repeatable."""
    before: dict[Any, tuple[Element, ...]] = {}
    for key, elements, own in txn.reads:
        others = elements[: len(elements) - len(own)]
        known = before.setdefault(key, others)
        if (own and elements[-len(own) :] != own) or others != known:
            text = f"{txn.op} does not see its own effects on {key!r}"
            yield Anomaly("internal", text, (txn.op,))


def _elements(txn: Txn, txns: Sequence[Txn], writers: dict[Name, int]) -> Iterator[Anomaly]:
    """Check that reads contain no duplicate, phantom or failed appends, and no half transaction."""
    for key, elements, _ in txn.reads:
        if len(set(elements)) != len(elements):
            twice = next(e for e in elements if elements.count(e) > 1)
            text = f"{txn.op} sees {show(twice)} of {key!r} twice"
            yield Anomaly("duplicate-element", text, (txn.op,))
        for element in elements:
            if (key, element) not in writers:
                text = f"{txn.op} sees {show(element)} in {key!r}, which nobody appended"
                yield Anomaly("phantom-element", text, (txn.op,))
            elif (op := txns[writers[key, element]].op).outcome == "fail":
                text = f"{txn.op} sees {show(element)} of {op}, which failed"
                yield Anomaly("G1a", text, (op, txn.op))
        last = elements[-1] if elements else None
        writer = txns[writers[key, last]] if (key, last) in writers else txn
        if writer is not txn and writer.appends[key][-1] != last:
            text = f"{txn.op} sees an intermediate state of {key!r} from {writer.op}"
            yield Anomaly("G1b", text, (writer.op, txn.op))


# --- the order of each list -----------------------------------------------------------------------


class ObservedList(NamedTuple):
    """A list of a key, and the operation that read it."""

    elements: tuple[Element, ...]
    reader: Operation


def _orders(txns: Sequence[Txn]) -> tuple[dict[Any, ObservedList], list[Anomaly]]:
    """Find each key's longest list, and check that all other reads are prefixes of it."""
    orders: dict[Any, ObservedList] = {}
    for txn in txns:
        for key, elements, _ in txn.reads:
            if key not in orders or len(elements) > len(orders[key].elements):
                orders[key] = ObservedList(elements, txn.op)
    found: list[Anomaly] = []
    for txn in txns:
        for key, elements, _ in txn.reads:
            order = orders[key]
            if elements != order.elements[: len(elements)]:
                text = f"{txn.op} and {order.reader} see {key!r} in incompatible orders"
                found.append(Anomaly("incompatible-order", text, (txn.op, order.reader)))
    return orders, found


def _lost(txns: Sequence[Txn], orders: dict[Any, ObservedList]) -> Iterator[Anomaly]:
    """Find acknowledged elements that no read contains, although a read began later."""
    observed = {key: set(order.elements) for key, order in orders.items()}
    latest: dict[Any, ObservedList] = {}
    for txn in txns:
        for key, elements, _ in txn.reads:
            if key not in latest or txn.op.invoked > latest[key].reader.invoked:
                latest[key] = ObservedList(elements, txn.op)
    for txn in txns:
        if txn.op.outcome != "ok":
            continue
        for key, elements in txn.appends.items():
            if key not in latest or (reader := latest[key].reader).invoked <= txn.op.ended:
                continue
            for element in elements:
                if element in observed[key] or element in latest[key].elements:
                    continue
                text = (
                    f"{show(element)} was acknowledged by {txn.op} and is in no list of "
                    f"{key!r}, though {reader} began later"
                )
                yield Anomaly("lost-element", text, (txn.op, reader))


# --- dependencies ---------------------------------------------------------------------------------


def _graph(txns: list[Txn], writers: dict[Name, int], orders: dict[Any, ObservedList]) -> Graph:
    """Build the dependency graph.

    Each key gets an extra node, numbered from `len(txns)`. It follows the last observed element and
    represents the acknowledged appends that were never observed.
    """
    spare = {key: number for number, key in enumerate(orders, len(txns))}
    graph = Graph(len(txns) + len(spare))
    unseen = _unseen(txns, orders)
    for key, order in orders.items():
        for earlier, later in pairwise(order.elements):
            if (key, earlier) in writers and (key, later) in writers:
                why = f"appended {show(later)} after {show(earlier)} of {key!r}"
                graph.add(writers[key, earlier], writers[key, later], "ww", why)
        last = writers.get((key, order.elements[-1])) if order.elements else None
        if last is not None and last not in unseen[key]:
            graph.add(last, spare[key], "ww", f"unobserved appends to {key!r} come later")
        for number in unseen[key]:
            graph.add(spare[key], number, "ww", f"appended to {key!r} what was never seen")
    for number, txn in enumerate(txns):
        for read in txn.reads:
            _reads(graph, number, read, writers, orders[read.key])
            if len(read.elements) < len(orders[read.key].elements):
                continue
            mine = number in unseen[read.key]
            for target in unseen[read.key] if mine else (spare[read.key],):
                graph.add(number, target, "rw", f"did not see the rest of {read.key!r}")
    return graph


def _unseen(txns: list[Txn], orders: dict[Any, ObservedList]) -> dict[Any, list[int]]:
    """Return, for each key, the acknowledged transactions with appends that no read observed."""
    seen = {key: set(order.elements) for key, order in orders.items()}
    unseen: dict[Any, list[int]] = {key: [] for key in orders}
    for number, txn in enumerate(txns):
        if txn.op.outcome != "ok":
            continue
        for key, elements in txn.appends.items():
            if key in seen and not seen[key].issuperset(elements):
                unseen[key].append(number)
    return unseen


def _reads(
    graph: Graph, number: int, read: Read, writers: dict[Name, int], order: ObservedList
) -> None:
    """Order a read after the last writer that it saw, and before the next writer."""
    count = len(read.elements) - len(read.own)
    writer = writers.get((read.key, read.elements[count - 1])) if count > 0 else None
    if writer is not None:
        graph.add(writer, number, "wr", f"saw its append to {read.key!r}")
    behind = len(read.elements)
    if behind < len(order.elements) and (name := (read.key, order.elements[behind])) in writers:
        graph.add(number, writers[name], "rw", f"did not see its append to {read.key!r}")


# --- small counterexamples ------------------------------------------------------------------------


def _smallest(operations: Sequence[Operation], anomaly: Anomaly) -> list[Operation]:
    """Find a small set of transactions whose projection has an anomaly of the same kind."""

    def fails(kept: Sequence[Operation]) -> bool:
        return any(one.kind == anomaly.kind for one in _anomalies(project(kept)))

    if anomaly.kind == "phantom-element":
        return list(anomaly.operations)
    orders, _ = _orders(list(map(_take_apart, operations)))
    keys = {key for op in anomaly.operations for key in _take_apart(op).touched()}
    witnesses = {orders[key].reader for key in keys if key in orders}
    for some in (set(anomaly.operations) | witnesses, set(operations[:PROJECTED_OPERATIONS_MAX])):
        start = sorted(some, key=BY_INVOCATION)
        if fails(start):
            return project(shrink.minimise(start, fails, shrink.ShrinkBudget(TRIES_MAX)))
    return list(anomaly.operations)


def project(operations: Sequence[Operation]) -> list[Operation]:
    """Restrict the results of these operations to the elements that they appended."""
    txns = map(_take_apart, operations)
    names = {(key, e) for txn in txns for key, elements in txn.appends.items() for e in elements}
    kept: list[Operation] = []
    for op in operations:
        if op.outcome != "ok" or op.f == "append":
            kept.append(op)
        elif op.f == "read":
            kept.append(replace(op, result=_only(op.key, op.result, names)))
        else:
            answers = [
                [*step[:2], _only(step[1], step[2], names)] if step[0] == "r" else step
                for step in op.result
            ]
            kept.append(replace(op, result=answers))
    return kept


def _only(key: Any, elements: Any, names: set[Name]) -> list[Any]:
    return [e for e in elements or () if (key, freeze(e)) in names]
