"""Checks that a call whose error said `not_applied` had no effect."""

from collections.abc import Callable, Container

from quorate.consistency.check.history import History, Operation
from quorate.consistency.check.verdict import Anomaly


def failed_but_applied(
    history: History, f: str, effect_of: Callable[[Operation], object], effects: Container[object]
) -> list[Anomaly]:
    """Find the failed operations whose effect exists.

    Args:
        history: The operations of all clients.
        f: The name of the operations to check.
        effect_of: Returns what identifies the effect of an operation.
        effects: The effects that were observed.

    Returns:
        One anomaly for each, unless another operation may have had the same effect.
    """
    calls = [op for op in history.operations if op.f == f]
    explained = {effect_of(op) for op in calls if op.outcome != "fail"}
    return [
        Anomaly("failed-but-applied", f"{op.where} was reported as not applied: {op.error}", (op,))
        for op in calls
        if effect_of(op) in effects and effect_of(op) not in explained
    ]
