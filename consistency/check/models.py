"""Runs a checker by the name of its model. To add a model, list it here and in `model_names.py`."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from quorate.consistency.check import (
    append,
    convergence,
    linearizability,
    locks,
    session,
    sets_and_counters,
    shrink,
    staleness,
)
from quorate.consistency.check.history import History, Operation
from quorate.consistency.check.kv_model import KeyValue
from quorate.consistency.check.register_model import Register
from quorate.consistency.check.verdict import Verdict
from quorate.consistency.check.wgl import STEPS_MAX
from quorate.core.errors import UsageError


@dataclass(frozen=True, slots=True)
class Options:
    """The options of `check`. Each model ignores those that do not apply to it.

    Attributes:
        bound_ms: For `staleness`, the maximum age of a read in milliseconds.
        bound_versions: For `staleness`, the maximum number of acknowledged writes that a read may
            lack.
        clock_error_ms: For `staleness`, the tolerated error of the recorded times.
        remove_wins: For `crdt`, whether a removed element must never return.
    """

    steps_max: int = STEPS_MAX
    """The budget of the linearizability search. If it runs out, the verdict is `unknown`."""
    bound_ms: float | None = None
    bound_versions: int | None = None
    clock_error_ms: float = 0.0
    remove_wins: bool = False


SHRUNK_OPERATIONS_MAX = 2_000
TRIES_MAX = 200
Checker = Callable[[History, Options], Verdict]

CHECKERS: dict[str, Checker] = {
    "register": lambda history, settings: linearizability.check(
        Register(), history, settings.steps_max
    ),
    "append": lambda history, _: append.check(history),
    "kv": lambda history, settings: linearizability.check(KeyValue(), history, settings.steps_max),
    "session": lambda history, _: session.check(history),
    "staleness": lambda history, settings: staleness.check(
        history,
        bound_ms=settings.bound_ms,
        bound_versions=settings.bound_versions,
        clock_error_ms=settings.clock_error_ms,
    ),
    "set": lambda history, _: sets_and_counters.check_set(history),
    "counter": lambda history, _: sets_and_counters.check_counter(history),
    "crdt": lambda history, settings: convergence.check(history, remove_wins=settings.remove_wins),
    "locks": lambda history, _: locks.check(history),
}


def check(model: str, history: History, options: Options | None = None) -> Verdict:
    """Check a history against a consistency model.

    Args:
        model: `register`, `kv`, `append`, `session`, `staleness`, `set`, `counter`, `crdt` or
            `locks`.
        history: The result of `Recorder.history()` or `lines.load()`.
        options: Bounds and limits for the checker. Defaults to `Options()`.

    Returns:
        The verdict: `held`, `broken` with a counterexample, or `unknown`, which is not a pass.

    Raises:
        UsageError: There is no model with this name.
        MalformedHistory: The history has an operation that the model does not support.
    """
    if model not in CHECKERS:
        raise UsageError(f"there is no model {model!r}: choose one of {', '.join(CHECKERS)}")
    evaluate = CHECKERS[model]
    settings = options or Options()
    verdict = evaluate(history, settings)
    if verdict.verdict == "broken":
        verdict.counterexample = _shown(evaluate, settings, history, verdict)
    return verdict


def _shown(
    evaluate: Checker, options: Options, history: History, verdict: Verdict
) -> History | None:
    """Return a counterexample that reproduces the first anomaly, if one can be found.

    It is the checker's own example if that suffices, and otherwise a shrunk copy of the history.
    """
    kind = verdict.anomalies[0].kind
    example = verdict.counterexample

    def fails(operations: Sequence[Operation]) -> bool:
        return kind in evaluate(history.only(operations), options).kinds

    if example and fails(example.operations):
        return example
    if len(history.operations) > SHRUNK_OPERATIONS_MAX or not fails(history.operations):
        return example
    return history.only(shrink.minimise(history.operations, fails, shrink.ShrinkBudget(TRIES_MAX)))
