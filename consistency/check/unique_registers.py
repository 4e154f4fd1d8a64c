"""Checks registers with unique written values in O(n log n), without a search.

Every anomaly found is a real violation. If there are only reads and writes, finding none proves
linearizability.

The method is from Gibbons & Korach, "Testing Shared Memories", 1997. A write and the reads of its
value form a cluster, whose zone lies between its earliest end and its latest start. In a forward
zone (the end precedes the start), the register must have held that value. Forward zones therefore
must not overlap, and no other cluster may lie inside one.
"""

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from quorate.consistency.check.history import BY_INVOCATION, NEVER, Operation
from quorate.consistency.check.values import show
from quorate.consistency.check.verdict import Anomaly

READ, WRITE, SWAP, KEPT, MAYBE = range(5)
"""A read, a write, and a cas that succeeded, failed or has an unknown outcome."""


@dataclass(slots=True)
class _Cluster:
    """A value, its writer and its readers."""

    value: int
    writer: Operation | None = None
    low: int = NEVER
    """The earliest end."""
    high: int = -1
    """The latest start."""
    first: Operation | None = None
    """The operation that ends at `low`."""
    last: Operation | None = None
    """The operation that starts at `high`."""

    def add(self, op: Operation) -> None:
        if op.ended < self.low:
            self.low = op.ended
            self.first = op
        if op.invoked > self.high:
            self.high = op.invoked
            self.last = op

    def operations(self) -> tuple[Operation, ...]:
        return tuple(filter(None, (self.writer, self.first, self.last)))


def check(
    operations: Sequence[Operation],
    codes: Sequence[tuple[int, int, int]],
    initial: int,
    values: Sequence[Any],
) -> tuple[list[Anomaly], bool]:
    """Return the violations, and whether finding none proves linearizability."""
    clusters: dict[int, _Cluster] = {initial: _Cluster(initial, low=-1)}
    observed: list[tuple[Operation, int]] = []
    conclusive = True
    for op, (what, value, new) in zip(operations, codes, strict=True):
        if what in (READ, SWAP):
            observed.append((op, value))
        if what == KEPT:
            conclusive = False
        elif what != READ:
            conclusive = conclusive and what == WRITE
            output = value if what == WRITE else new
            if output in clusters:
                return [], False
            clusters[output] = _Cluster(output, op)
            clusters[output].add(op)
    found: list[Anomaly] = []
    for op, value in observed:
        if (cluster := clusters.get(value)) is None:
            found.append(_anomaly("phantom-value", f"{op} read a value that nobody wrote", op))
        elif cluster.writer and op.ended < cluster.writer.invoked:
            text = f"{op} ended before {cluster.writer} began"
            found.append(_anomaly("read-from-the-future", text, op, cluster.writer))
        elif cluster.writer is not op:
            cluster.add(op)
    if found:
        return found, True
    return _overlaps(list(clusters.values()), values), conclusive


def _overlaps(clusters: list[_Cluster], values: Sequence[Any]) -> list[Anomaly]:
    forward = sorted((c for c in clusters if c.low < c.high), key=lambda c: c.low)
    for one, other in pairwise(forward):
        if other.low < one.high:
            return [_between(other, one, values)]
    lows = [cluster.low for cluster in forward]
    for inner in clusters:
        if inner.low < inner.high or inner.writer is None or inner.low == NEVER:
            continue
        at = bisect_left(lows, inner.high) - 1
        if at >= 0 and forward[at].high > inner.low:
            return [_between(inner, forward[at], values)]
    return []


def _between(inner: _Cluster, outer: _Cluster, values: Sequence[Any]) -> Anomaly:
    """Report that `inner` took effect while the register must have held the value of `outer`."""
    first = f"the end of {outer.first}" if outer.first else "the beginning"
    last = outer.last or ""
    middle = inner.first or inner.last
    assert middle is not None
    text = (
        f"the register held {show(values[outer.value])} from {first} to the beginning of {last}, "
        f"and yet {show(values[inner.value])} in between: {middle}"
    )
    return _anomaly("stale-read", text, *{*outer.operations(), *inner.operations()})


def _anomaly(kind: str, text: str, *operations: Operation) -> Anomaly:
    return Anomaly(kind, text, tuple(sorted(operations, key=BY_INVOCATION)))
