"""Checkers for grow-only sets and counters, after Jepsen's set, set-full and counter checkers.

The final value must include every acknowledged update and only attempted updates, each once. An
update with an unknown outcome may count once or not at all. A final value comes from a `final`
operation, or from a `read` that began after all updates had ended. An earlier read may show only
updates invoked before it ended. At a strong level, it must also show those acknowledged before it
began.
"""

from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from typing import Any, cast

from quorate.consistency.check.history import (
    NEVER,
    History,
    Key,
    Operation,
)
from quorate.consistency.check.validation import malformed
from quorate.consistency.check.values import freeze, is_a, show
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated

STRONG = ("strong", "linearizable")
SUMS_MAX = 20_000
"""With more possible sums than this, a counter read is only checked against their range."""


def by_key(history: History, known: tuple[str, ...], model: str) -> dict[Key, list[Operation]]:
    """Group operations by key. Raises `MalformedHistory` for an operation not in `known`."""
    keys: dict[Key, list[Operation]] = {}
    for op in history.operations:
        if op.f not in known:
            raise malformed(
                op,
                f"a {model} supports {', '.join(known)}, not {op.f!r}: choose another "
                f"--model, or leave this operation out",
            )
        keys.setdefault(op.key, []).append(op)
    return keys


def split(ops: Sequence[Operation]) -> tuple[list[Operation], list[Operation], list[Operation]]:
    """Return the updates, the successful reads, and the final reads among those."""
    updates = [op for op in ops if op.f not in ("read", "final")]
    reads = [op for op in ops if op.f in ("read", "final") and op.outcome == "ok"]
    last = max((op.ended for op in updates if op.ended != NEVER), default=-1)
    finals = [op for op in reads if op.f == "final"]
    return updates, reads, finals or [op for op in reads if op.invoked > last]


def elements(op: Operation) -> list[Any]:
    """Return the elements that a read of a set or list returned."""
    if op.result is None:
        return []
    if not isinstance(op.result, list | tuple | set | frozenset):
        raise malformed(op, f"a read must return a list of elements, not {op.result!r}")
    return list(cast("list[Any]", op.result))


# --- sets -----------------------------------------------------------------------------------------


def check_set(history: History) -> Verdict:
    """Check grow-only sets: `add` of a unique element, and `read` and `final` of a list."""
    found: list[Anomaly] = []
    doubts: list[str] = []
    for key, ops in by_key(history, ("add", "read", "final"), "set").items():
        adds, reads, finals = split(ops)
        tried: dict[Hashable, Operation] = {}
        for op in adds:
            if freeze(op.value) in tried:
                raise malformed(
                    op, f"{show(op.value)} is added a second time: add every element once"
                )
            tried[freeze(op.value)] = op
        for op in reads:
            found += _shown(op, tried)
            if op.level in STRONG and op not in finals:
                found += _kept(op, adds)
        for op in finals:
            found += _kept(op, adds)
        if adds and not finals:
            doubts.append(f"{key!r}: nothing was read after the last add: end with a final read")
    return evaluated("set", len(history.operations), found, history=history, unknown=doubts)


def _shown(read: Operation, tried: dict[Hashable, Operation]) -> Iterator[Anomaly]:
    for element, times in Counter(map(freeze, elements(read))).items():
        add = tried.get(element)
        if add is None or add.invoked > read.ended:
            text = f"{read} shows {show(element)}, which nobody had added"
            yield Anomaly("phantom-element", text, (read,))
        elif add.outcome == "fail":
            text = f"{read} shows {show(element)} from {add}, which failed"
            yield Anomaly("failed-yet-applied", text, (add, read))
        elif times > 1:
            text = f"{read} shows {show(element)} {times} times"
            yield Anomaly("duplicate-element", text, (add, read))


def _kept(read: Operation, adds: Sequence[Operation]) -> list[Anomaly]:
    shown = set(map(freeze, elements(read)))
    return [
        Anomaly(
            "lost-element",
            f"{add} was acknowledged, and {read} does not show it",
            (add, read),
        )
        for add in adds
        if add.outcome == "ok" and add.ended < read.invoked and freeze(add.value) not in shown
    ]


# --- counters -------------------------------------------------------------------------------------


def check_counter(history: History) -> Verdict:
    """Check counters: `increment` and `decrement` by an int (default 1), `read` and `final`."""
    found: list[Anomaly] = []
    doubts: list[str] = []
    known = ("increment", "decrement", "read", "final")
    for key, ops in by_key(history, known, "counter").items():
        updates, reads, finals = split(ops)
        for op in reads:
            found += wrong_count(op, updates, final=op in finals)
        if updates and not finals:
            doubts.append(f"{key!r}: nothing was read after the last update: end with a final read")
    return evaluated("counter", len(history.operations), found, history=history, unknown=doubts)


def amount(op: Operation) -> int:
    """Return the signed amount of an update. Raises `MalformedHistory`."""
    by = 1 if op.value is None else op.value
    if not is_a(by, int):
        raise malformed(op, f"{op.f} takes a whole number, not {op.value!r}")
    return -by if op.f == "decrement" else by


def wrong_count(read: Operation, updates: Sequence[Operation], *, final: bool) -> list[Anomaly]:
    """Return an anomaly if no subset of the updates explains the value of `read`.

    A final or strong read must include every update that was acknowledged before it began.
    """
    if not is_a(read.result, int):
        raise malformed(read, f"a counter read must return an integer, not {read.result!r}")
    must = 0
    may: list[int] = []
    for op in updates:
        if op.outcome == "fail" or op.invoked > read.ended:
            continue
        counted = final or read.level in STRONG
        if op.outcome == "ok" and op.ended < read.invoked and counted:
            must += amount(op)
        else:
            may.append(amount(op))
    low = must + sum(a for a in may if a < 0)
    high = must + sum(a for a in may if a > 0)
    if low <= read.result <= high and _reachable(read.result - must, may):
        return []
    kind = "lost-update" if read.result < low else "phantom-count"
    text = f"{read}: expected {low} to {high}; the acknowledged updates total {must}"
    return [Anomaly(kind, text, (*(op for op in updates if op.outcome != "fail"), read))]


def _reachable(wanted: int, amounts: Sequence[int]) -> bool:
    """Return whether a subset of `amounts` sums to `wanted`, or True if there are too many sums."""
    sums = {0}
    for one in amounts:
        sums |= {before + one for before in sums}
        if wanted in sums or len(sums) > SUMS_MAX:
            return True
    return wanted in sums
