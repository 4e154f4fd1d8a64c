"""Combines the checkers' verdicts into the verdict of a test.

The first that applies wins: `broken` for any violation; `invalid` if there was too little traffic
or a fault was ineffective; `unknown` for any doubt; otherwise `held`. Only `held` is a pass.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from quorate.chaos.live.runner.options import OPERATIONS_PER_S_MIN, Word
from quorate.chaos.report.fault_spans import Fault
from quorate.consistency.check.history import History, Operation
from quorate.consistency.check.verdict import Anomaly, Verdict

Checker = Callable[[History], Verdict | list[Verdict]]
OUR_BUGS = ("InvariantBroken", "CorruptStorage")
"""A host that stops with one of these errors has found a bug in quorate."""
NOTES_MAX = 20
NO_VERDICT = Verdict("unknown", "check", 0, notes=["the check returned no verdict"])


@dataclass(slots=True)
class Summary:
    """The overall verdict and its reasons."""

    word: Word
    verdicts: list[Verdict]
    notes: list[str] = field(default_factory=list)
    expectations: list[dict[str, str]] = field(default_factory=list)


def ask(evaluate: Checker, history: History) -> list[Verdict]:
    """Run a checker. If it raises an exception or checks nothing, its verdict is unknown."""
    try:
        found = evaluate(history)
    except Exception as error:
        text = f"the check raised {type(error).__name__}: {error}"
        return [Verdict("unknown", "check", len(history.operations), notes=[text])]
    if not found:
        return [NO_VERDICT]
    return [
        replace(verdict, verdict="unknown", notes=[*verdict.notes, "no operation was checked"])
        if verdict.verdict == "held" and not verdict.operations
        else verdict
        for verdict in (found if isinstance(found, list) else [found])
    ]


def check_hosts(errors: Sequence[tuple[str, str]]) -> list[Verdict]:
    """Return a `broken` verdict if a host stopped at an invariant violation or corrupt storage."""
    found = [
        Anomaly("host-failed", f"host {host}: {text}")
        for host, text in errors
        if any(bug in text for bug in OUR_BUGS)
    ]
    return [Verdict("broken", "hosts", len(errors), found)] if found else []


def missed(history: History, faults: Sequence[Fault]) -> list[str]:
    """Return the faults during which no operation was in flight."""
    times: list[tuple[float, float]] = []
    for op in history.operations:
        start = history.seconds(op.start)
        times.append((start, start if op.end is None else history.seconds(op.end)))
    return [
        fault.name
        for fault in faults
        if not any(
            start <= fault.lasts_until(math.inf) and end >= fault.begin for start, end in times
        )
    ]


def acknowledged(history: History) -> list[Operation]:
    return [op for op in history.operations if op.outcome == "ok"]


def per_second(history: History, begin_s: float, end_s: float) -> float:
    """Operations acknowledged within the window, per second."""
    within = [
        op
        for op in acknowledged(history)
        if op.end is not None and begin_s <= history.seconds(op.end) <= end_s
    ]
    return len(within) / max(1e-9, end_s - begin_s)


def summary(
    verdicts: Sequence[Verdict],
    *,
    per_s: float | None,
    met_nobody: Sequence[str] = (),
    against: Sequence[str] = (),
    doubts: Sequence[str] = (),
) -> Summary:
    """Return the overall verdict.

    `against` lists reasons why the faults were ineffective, and `doubts` lists errors in the
    harness or the workload. `per_s` is None if the user has chosen the load, however light.
    """
    invalid = list(against)
    if per_s is not None and per_s < OPERATIONS_PER_S_MIN:
        invalid.append(
            f"{per_s:.0f} operations/s before the faults; a valid test needs "
            f"{OPERATIONS_PER_S_MIN:.0f}"
        )
    invalid += [f"no operation was in flight during {name}" for name in sorted(set(met_nobody))]
    words = {verdict.verdict for verdict in verdicts}
    notes = [*doubts, *invalid][:NOTES_MAX]
    word: Word = (
        "broken"
        if "broken" in words
        else "invalid"
        if invalid
        else "unknown"
        if "unknown" in words or doubts or not verdicts
        else "held"
    )
    return Summary(word, list(verdicts), notes)
