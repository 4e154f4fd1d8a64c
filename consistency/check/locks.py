"""Checks locks with fencing tokens.

`acquire` returns a token, or null if the lock was not granted, and `release` takes the token.
`effect` is a write to the guarded resource with a token, and `ok` means that it was accepted.
Tokens must increase with each grant, and the resource must reject a token below one that it has
accepted. Mutual exclusion itself is not checked, because leases can expire while a holder is still
running.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import pairwise

from quorate.consistency.check.history import BY_INVOCATION, History, Operation
from quorate.consistency.check.sets_and_counters import by_key
from quorate.consistency.check.validation import malformed
from quorate.consistency.check.values import is_a
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated


def check(history: History) -> Verdict:
    """Check every lock. Raises `MalformedHistory` for a token that is not an int."""
    found: list[Anomaly] = []
    for ops in by_key(history, ("acquire", "release", "effect"), "lock").values():
        acquires = [op for op in ops if op.f == "acquire"]
        grants = [op for op in acquires if op.outcome == "ok" and op.result is not None]
        effects = [op for op in ops if op.f == "effect" and op.outcome == "ok"]
        tokens = {op: _token(op) for op in grants + effects}
        lost = [op for op in acquires if op.outcome == "unknown"]
        found += _twice(grants, tokens)
        found += _grows(grants, tokens, "non-monotonic-token", strictly=True)
        found += _grows(effects, tokens, "fenced-effect-accepted", strictly=False)
        found += _log_order(effects, tokens)
        found += _ungranted(effects, grants, lost, tokens)
    return evaluated("locks", len(history.operations), found, history=history)


def _token(op: Operation) -> int:
    token = op.result if op.f == "acquire" else op.value
    if not is_a(token, int):
        raise malformed(op, f"the token of {op.f} must be an integer, not {token!r}")
    return token


def _twice(grants: Sequence[Operation], tokens: dict[Operation, int]) -> Iterator[Anomaly]:
    first: dict[int, Operation] = {}
    for op in grants:
        other = first.setdefault(tokens[op], op)
        if other is not op:
            text = f"{other} and {op} have the same token"
            yield Anomaly("duplicate-token", text, (other, op))


def _grows(
    ops: Sequence[Operation], tokens: dict[Operation, int], kind: str, *, strictly: bool
) -> Iterator[Anomaly]:
    """Check that tokens increase in real-time order, strictly or not."""
    by_end = deque(sorted(ops, key=lambda op: op.ended))
    highest: Operation | None = None
    for op in sorted(ops, key=BY_INVOCATION):
        while by_end and by_end[0].ended < op.invoked:
            ended = by_end.popleft()
            if highest is None or tokens[ended] > tokens[highest]:
                highest = ended
        if highest is None:
            continue
        mine = tokens[op]
        before = tokens[highest]
        if mine < before or (strictly and mine == before):
            text = f"{op} has token {mine}, but the earlier {highest} had {before}"
            yield Anomaly(kind, text, (highest, op))


def _log_order(effects: Sequence[Operation], tokens: dict[Operation, int]) -> Iterator[Anomaly]:
    """Check that tokens never decrease in the resource's witness order."""
    placed = [(op.witness[1:], op) for op in effects if op.witness is not None]
    placed.sort(key=lambda pair: pair[0])
    for (_, one), (_, other) in pairwise(placed):
        if tokens[other] < tokens[one]:
            text = f"{other} was accepted after {one}, with a lower token"
            yield Anomaly("fenced-effect-accepted", text, (one, other))


def _ungranted(
    effects: Sequence[Operation],
    grants: Sequence[Operation],
    lost: Sequence[Operation],
    tokens: dict[Operation, int],
) -> Iterator[Anomaly]:
    """Check that each used token was granted, or may belong to a grant with an unknown outcome."""
    granted = {tokens[op]: op for op in grants}
    for op in effects:
        grant = granted.get(tokens[op])
        if grant is None and any(other.invoked < op.ended for other in lost):
            continue
        if grant is None or grant.invoked > op.ended:
            text = f"{op} was accepted with a token that nobody had been granted"
            yield Anomaly("phantom-token", text, (op,))
