"""Checks linearizability under a sequential model.

Each independent part of a history is checked separately (Herlihy & Wing 1990). The checker tries
the recorded (term, index) witness, then the model's quick checks, and then a search.

`held` always rests on a proof: a valid witness order, an order found by the search, or the Gibbons
& Korach test for reads and writes of unique values. `broken` always rests on a refutation. An
incorrect witness is reported even if another order is valid. An exhausted budget gives `unknown`.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import chain

from quorate.consistency.check import reported_order, shrink
from quorate.consistency.check.history import BY_INVOCATION, NEVER, History, Operation, cut
from quorate.consistency.check.model import Compiled, Model
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated
from quorate.consistency.check.wgl import STEPS_MAX, Search

ROUNDS_MAX = 3
LYING_TRIES_MAX = 200
SHRINK_STEPS_MAX = 200_000
"""The budget of one shrinking attempt. An attempt that exceeds it counts as not failing."""


@dataclass(slots=True)
class _CheckResult:
    """The accumulated result of a check."""

    steps_left: int
    evaluated: int = 0
    anomalies: list[Anomaly] = field(default_factory=list)
    example: list[Operation] | None = None
    doubts: list[str] = field(default_factory=list)
    proved: int = 0


def check(model: Model, history: History, steps_max: int = STEPS_MAX) -> Verdict:
    """Check `history` under `model`. Raises `MalformedHistory` for unknown operations."""
    so_far = _CheckResult(steps_max)
    for name, operations in model.partition(history.operations):
        so_far.evaluated += len(operations)
        _check_part(model, name, operations, so_far)
    return evaluated(
        model.name,
        so_far.evaluated,
        so_far.anomalies,
        history=history,
        counterexample=None if so_far.example is None else history.only(so_far.example),
        unknown=so_far.doubts,
        notes=[f"{so_far.proved} parts proved by their witness"] if so_far.proved else (),
        steps=steps_max - so_far.steps_left,
    )


def _check_part(model: Model, name: str, operations: list[Operation], so_far: _CheckResult) -> None:
    compiled = model.compile(operations)
    witnessed = reported_order.check(compiled, so_far.steps_left)
    so_far.steps_left -= witnessed.steps
    if witnessed.word == "proved":
        so_far.proved += 1
        return
    signs, conclusive = model.signs(operations)
    if signs:
        so_far.anomalies += signs + witnessed.anomalies
        return
    found = compiled.search(max(0, so_far.steps_left))
    so_far.steps_left -= found.steps
    if found.linearizable is False:
        if so_far.example is None and not so_far.anomalies:
            so_far.example = smallest(model, operations)
        so_far.anomalies.append(_refuted(name, compiled, found, so_far.example or []))
    elif found.linearizable is None and not conclusive:
        so_far.doubts.append(
            f"{name}: not decided within {found.steps} steps: allow more, or record fewer "
            f"operations and fewer concurrent processes on one key"
        )
    if witnessed.anomalies and found.linearizable and so_far.example is None:
        so_far.example = _lying(model, operations)
    so_far.anomalies += witnessed.anomalies


def _lying(model: Model, operations: Sequence[Operation]) -> list[Operation]:
    """Shrink to few operations that are linearizable, but not in their witness order."""

    def fails(kept: Sequence[Operation]) -> bool:
        compiled = model.compile(kept)
        is_wrong = reported_order.check(compiled, SHRINK_STEPS_MAX).word == "wrong"
        return is_wrong and compiled.search(SHRINK_STEPS_MAX).linearizable is True

    if not fails(operations):
        return list(operations)
    return shrink.minimise(operations, fails, shrink.ShrinkBudget(LYING_TRIES_MAX))


def _refuted(name: str, compiled: Compiled, found: Search, example: Sequence[Operation]) -> Anomaly:
    stuck = compiled.operations[found.stuck]
    return Anomaly(
        "not-linearizable",
        f"{name}: no order of its {len(compiled.operations)} operations explains every answer; "
        f"none gets past {stuck}",
        tuple(example) or (stuck,),
    )


def refutes(model: Model, operations: Sequence[Operation]) -> bool:
    """Whether the search refutes these operations within the budget of one try."""
    return model.compile(operations).search(SHRINK_STEPS_MAX).linearizable is False


def smallest(model: Model, operations: Sequence[Operation]) -> list[Operation]:
    """Shrink a non-linearizable history: find the shortest prefix, then drop removable groups.

    Both steps preserve linearizability, so shrinking cannot create a false counterexample.
    """
    tries = shrink.ShrinkBudget()
    ends = sorted({op.ended for op in operations if op.ended != NEVER})
    at = shrink.first_failing(
        -1, len(ends) - 1, lambda n: refutes(model, cut(operations, ends[n] + 1)), tries
    )
    kept = cut(operations, ends[at] + 1) if ends else list(operations)
    if not refutes(model, kept):
        return list(operations)
    for number in range(len(model.removable(kept)) * ROUNDS_MAX):
        if rounds := model.removable(kept):
            kept = _without(model, kept, rounds[number % len(rounds)], tries)
    return kept


def _without(
    model: Model,
    operations: list[Operation],
    groups: list[list[Operation]],
    tries: shrink.ShrinkBudget,
) -> list[Operation]:
    """Remove as many groups as possible while the history remains non-linearizable."""
    grouped = set(chain(*groups))
    fixed = [op for op in operations if op not in grouped]

    def with_(kept: Sequence[list[Operation]]) -> list[Operation]:
        return sorted(chain(fixed, *kept), key=BY_INVOCATION)

    return with_(shrink.minimise(groups, lambda kept: refutes(model, with_(kept)), tries))
