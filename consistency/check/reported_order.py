"""Checks in O(n log n) the order that the system itself reported, as (term, index) witnesses.

The result is `proved` if that order respects real time and explains every result, and `wrong` if it
does not. It is `absent` if a successful operation has no witness, or if two updates share a
position. A read is ordered after all updates with its index.
"""

from collections import deque
from collections.abc import Sequence
from itertools import pairwise
from typing import Literal, NamedTuple

from quorate.consistency.check.history import NEVER, Operation
from quorate.consistency.check.model import Compiled
from quorate.consistency.check.verdict import Anomaly
from quorate.consistency.check.wgl import Call, search

LAST = 1 << 60
KIND = "wrong-witness"
Place = tuple[int, int, int, int]


class WitnessResult(NamedTuple):
    """The result of a witness check."""

    word: Literal["proved", "wrong", "absent"]
    steps: int = 0
    anomalies: list[Anomaly] = []  # noqa: RUF012  (never changed)


def check(compiled: Compiled, steps_max: int) -> WitnessResult:
    """Check the order of the witnesses of one part."""
    placed: list[tuple[Place, int]] = []
    floating: list[int] = []
    for i, op in enumerate(compiled.operations):
        if op.witness is not None:
            placed.append((_place(op, compiled.reads[i]), i))
        elif op.outcome == "ok":
            return WitnessResult("absent")
        else:
            floating.append(i)
    if not placed:
        return WitnessResult("absent")
    placed.sort()
    order = [i for _, i in placed]
    shared = any(a[0][:3] == b[0][:3] and a[0][2] == 0 for a, b in pairwise(placed))
    ordered = [compiled.operations[i] for i in order]
    anomaly = _terms(ordered) or _real_time(ordered)
    steps = 0
    if anomaly is None:
        calls = _serial(compiled, order, floating)
        found = search(calls, compiled.initial, compiled.step, steps_max)
        steps = found.steps
        if found.linearizable is None:
            return WitnessResult("absent", steps)
        if found.linearizable:
            return WitnessResult("proved", steps)
        op = ordered[found.stuck]
        anomaly = Anomaly(
            KIND,
            f"replaying in the order of the indices does not give {op}",
            (op,),
        )
    return WitnessResult("absent", steps) if shared else WitnessResult("wrong", steps, [anomaly])


def _place(op: Operation, is_read: bool) -> Place:
    _, index, *rest = op.witness or (0, 0)
    place = LAST if is_read else rest[0] if rest else 0
    return (index, place, int(is_read), op.invoked)


def _terms(ordered: Sequence[Operation]) -> Anomaly | None:
    """Check that terms never decrease along the log."""
    for before, op in pairwise(ordered):
        assert before.witness and op.witness
        if before.witness[0] > op.witness[0]:
            text = f"{before} has a later term at an earlier index than {op}"
            return Anomaly(KIND, text, (before, op))
    return None


def _real_time(ordered: Sequence[Operation]) -> Anomaly | None:
    """Check that the order respects real time."""
    first: Operation | None = None
    for op in reversed(ordered):
        if first and first.ended < op.invoked:
            text = f"{op} began after {first} had ended, but precedes it in the log"
            return Anomaly(KIND, text, (first, op))
        if first is None or op.ended < first.ended:
            first = op
    return None


def _serial(compiled: Compiled, order: Sequence[int], floating: Sequence[int]) -> list[Call]:
    """Build a sequential history in witness order.

    An unknown operation may take effect anywhere after those that ended before its invocation.
    """
    calls = [Call(3 * p + 1, 3 * p + 2, compiled.codes[i]) for p, i in enumerate(order)]
    by_end = deque(sorted((compiled.operations[i].ended, p) for p, i in enumerate(order)))
    behind = -1
    for invoked, i in sorted((compiled.operations[i].invoked, i) for i in floating):
        while by_end and by_end[0][0] < invoked:
            behind = max(behind, by_end.popleft()[1])
        calls.append(Call(3 * behind + 3, NEVER, compiled.codes[i]))
    return calls
