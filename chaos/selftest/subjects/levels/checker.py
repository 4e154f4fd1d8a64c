"""Checks the history of the subject `levels`, with only the rules that a user knows.

The result of a call lists the value that it read, if it read one. Its witness is a pair: the epoch
of the agent (0 for a store), and the rank that orders the writes of its key. A key's name starts
with its family:

- `strong`: a store key that gets only strong writes. It is linearizable.
- `mixed`: a store key that all hosts write at all levels. The timestamps of receipts rank writes.
- `kept`: like `mixed`, but all owners have a value from the start, and nobody deletes it.
- `own`: a store key of one caller in a healthy cluster. It behaves like a key of a dict.
- `agent`: a key of an agent. It behaves like a key of a dict, except after a failover.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, Final

from quorate.consistency.check import models
from quorate.consistency.check.history import NEVER, History, Operation
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated

READS: Final = ("get", "final")
REFUSAL: Final = re.compile("Refused|CompareFailed")


def check_levels(history: History, wiped_at: Mapping[Any, int]) -> list[Verdict]:
    """Check that strong keys are linearizable, and that every key has one value.

    `wiped_at` says when each host last lost its disk. A weak write that only that disk had
    acknowledged, as its `dot` shows, may be lost.
    """
    calls = [
        replace(call, outcome="unknown", ended=NEVER)
        if call.dot and call.start < wiped_at.get(call.dot[0], 0)
        else call
        for call in history.operations
        if call.f != "move"
    ]
    anomalies = [
        Anomaly(kind, f"{call.f} of {call.key} by {call.process} {text}", (call,))
        for call in calls
        for kind, text in _violations(call, [other for other in calls if other.key == call.key])
    ]
    strong = history.only(_on_register(call) for call in calls if _family(call) == "strong")
    verdict = evaluated("levels", len(calls), anomalies, history=history)
    return [verdict, models.check("register", strong)]


def _family(call: Operation) -> str:
    return str(call.key).split("/")[0]


def _on_register(call: Operation) -> Operation:
    """Translate a call for the register model. An update of unknown outcome counts as a write."""
    call = replace(call, witness=None)
    if call.f in READS:
        return replace(call, f="read", result=call.result and call.result[0])
    if call.result:
        return replace(call, f="cas", value=[*call.result, call.value], result=True)
    return replace(call, f="write")


def _violations(call: Any, calls: list[Operation]) -> Iterator[tuple[str, str]]:
    """Yield the kind and the text of each rule that `call` breaks. `calls` are those of its key."""
    if _family(call) in ("own", "agent") and REFUSAL.search(str(call.error)):
        yield "refused-version", f"was refused the version that it had just read: {call.error}"
    if not call.result:
        return
    writes = [other for other in calls if other.f not in READS and other.outcome != "fail"]
    value = call.result[0]
    if not value and _family(call) == "kept":
        yield "back-to-default", "found no value, although all owners had one"
    sources = [write for write in writes if write.value == value and write.invoked < call.ended]
    if value and not sources:
        yield "phantom-value", f"read {value}, which no applied call had written"
    for write in writes:
        is_due = write.ended < call.invoked and _must_see(call, write)
        if is_due and not any(_may_replace(source, write) for source in sources):
            yield "lost-write", f"read {value} after the {write.level} {write.f} of {write.where}"
    if call.f != "final":
        return
    if value and any(source.witness not in (None, call.witness) for source in sources):
        yield "changed-timestamp", f"read {value} with another timestamp than that of its receipt"
    for other in calls:
        if other.f == "final" and other.result not in (None, call.result):
            yield "diverged", f"read {value}, but {other.process} read {other.result}"


def _must_see(read: Any, write: Any) -> bool:
    """Whether `read` must return an earlier acknowledged `write`, or a value that replaced it."""
    if _family(read) in ("mixed", "kept"):
        return read.f == "final" or read.level == write.level == "strong"
    # Only a failover, which changes the epoch, may lose a weak write.
    return write.level == "strong" or write.witness[0] == read.witness[0]


def _may_replace(source: Any, write: Any) -> bool:
    """Whether the value of `source` may be the key's value after the acknowledged `write`."""
    if source.outcome == "unknown" or source.witness[1] >= write.witness[1]:
        return True
    # A host that returns may bring back weak writes that a failover had lost.
    return source.witness[0] < write.witness[0] and "strong" not in (source.level, write.level)
