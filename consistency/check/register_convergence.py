"""Checks the final values of replicated registers, their siblings and the conflict feed.

A write is replaced by a write whose `versions` cover its `dot`. A write that was not replaced must
either be a final value or be in the conflict feed.
"""

from collections.abc import Hashable, Iterator, Sequence

from quorate.consistency.check.history import Key, Operation
from quorate.consistency.check.sets_and_counters import elements
from quorate.consistency.check.validation import pair
from quorate.consistency.check.values import freeze, show
from quorate.consistency.check.verdict import Anomaly


def replaced(op: Operation, writes: Sequence[Operation]) -> Operation | None:
    """An acknowledged write that had seen `op`."""
    others = (other for other in writes if other is not op and other.outcome == "ok")
    return next((other for other in others if saw(other, op)), None)


def saw(other: Operation, op: Operation) -> bool:
    if op.dot is None or other.versions is None:
        return False
    return other.versions.get(op.dot[0], 0) >= op.dot[1]


def _alive(op: Operation, writes: Sequence[Operation]) -> bool:
    """Return whether no write, even with an unknown outcome, could have replaced `op`."""
    return op.dot is not None and not any(
        other is not op and (other.versions is None or saw(other, op)) for other in writes
    )


def _written(updates: Sequence[Operation]) -> tuple[list[Operation], dict[Hashable, Operation]]:
    writes = [op for op in updates if op.outcome != "fail"]
    return writes, {freeze(op.value): op for op in writes}


def _superseded(writer: Operation, newer: Operation, read: Operation) -> Anomaly:
    text = f"{read} shows {writer}, which {newer} had replaced"
    return Anomaly("superseded-write", text, (writer, newer, read))


def check_register(updates: Sequence[Operation], finals: Sequence[Operation]) -> Iterator[Anomaly]:
    """Check that each final value was written and not replaced."""
    writes, by_value = _written(updates)
    for read in finals:
        writer = by_value.get(freeze(read.result))
        if writer is None and read.result is None:
            if lost := next((op for op in writes if op.outcome == "ok"), None):
                text = f"{lost} was acknowledged, and {read} shows no value"
                yield Anomaly("lost-update", text, (lost, read))
        elif writer is None:
            text = f"{read} shows a value that nobody wrote"
            yield Anomaly("phantom-value", text, (read,))
        elif (newer := replaced(writer, writes)) and freeze(newer.value) != freeze(writer.value):
            yield _superseded(writer, newer, read)


def check_siblings(updates: Sequence[Operation], finals: Sequence[Operation]) -> Iterator[Anomaly]:
    """Check that the final siblings are exactly the writes that were not replaced."""
    writes, by_value = _written(updates)
    for read in finals:
        shown = set(map(freeze, elements(read)))
        for value in shown:
            if (writer := by_value.get(value)) is None:
                text = f"{read} shows {show(value)}, which nobody wrote"
                yield Anomaly("phantom-value", text, (read,))
            elif newer := replaced(writer, writes):
                yield _superseded(writer, newer, read)
        for op in writes:
            if op.outcome == "ok" and freeze(op.value) not in shown and _alive(op, writes):
                text = f"{op} was acknowledged and never replaced: {read} lacks it"
                yield Anomaly("lost-update", text, (op, read))


def check_feed(
    key: Key,
    updates: Sequence[Operation],
    finals: Sequence[Operation],
    feeds: Sequence[Operation],
) -> list[Anomaly]:
    """Check that each acknowledged write that lost to a concurrent one is in some host's feed.

    A `conflicts` operation returns the lost values of its key, or [key, value] pairs if it has no
    key.
    """
    explained: set[Hashable] = set()
    for op in feeds:
        if op.key == key:
            explained |= set(map(freeze, elements(op)))
        elif op.key is None:
            wanted = "a feed without a key must return [key, value] pairs"
            pairs = [pair(op, item, wanted) for item in elements(op)]
            explained |= {freeze(lost) for its_key, lost in pairs if its_key == key}
    explained |= {freeze(read.result) for read in finals}
    writes, _ = _written(updates)
    return [
        Anomaly(
            "missing-conflict",
            f"{op} was acknowledged, lost to a concurrent write, and is in no conflict feed",
            (*writes, *finals, *feeds),
        )
        for op in writes
        if finals
        and op.outcome == "ok"
        and freeze(op.value) not in explained
        and _alive(op, writes)
    ]
