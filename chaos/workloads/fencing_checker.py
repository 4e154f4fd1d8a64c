"""Checks that the tokens accepted by the external resource never decrease.

It does not check that tokens were granted, because no client records the epochs of agents.
"""

from collections import deque
from collections.abc import Iterator

from quorate.chaos.workloads.workload import part
from quorate.consistency.check import locks
from quorate.consistency.check.history import History, Operation
from quorate.consistency.check.verdict import Verdict, evaluated


def check_fencing(history: History) -> Verdict:
    """Check each `effect`, whose value is the token and whose witness is (0, position)."""
    effects = part(history, lambda op: op.f == "effect")
    found = locks.check(effects)
    anomalies = [anomaly for anomaly in found.anomalies if anomaly.kind != "phantom-token"]
    return evaluated("fencing", len(effects.operations), anomalies, history=effects)


def with_highest_grant(
    ops: list[Operation], grants: list[Operation]
) -> Iterator[tuple[Operation, Operation]]:
    """Pair each operation, in order, with the highest grant of its key that ended before it."""
    pending = deque(sorted(grants, key=lambda grant: grant.ended))
    highest: dict[object, Operation] = {}
    for op in ops:
        while pending and pending[0].ended < op.invoked:
            grant = pending.popleft()
            if grant.key not in highest or grant.result > highest[grant.key].result:
                highest[grant.key] = grant
        if op.key in highest:
            yield op, highest[op.key]
