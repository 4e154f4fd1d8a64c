"""Converts the responses that simulator clients received into register histories.

Log indexes are omitted, so that checkers can use only the responses.
"""

from contextlib import nullcontext
from typing import Any

from quorate.chaos.selftest.catalogue import MUTANTS
from quorate.chaos.selftest.seeds import BatchOptions
from quorate.chaos.selftest.subjects.group.history import Op
from quorate.chaos.selftest.subjects.group.subject import GroupSubject
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.run import Run
from quorate.chaos.virtual.world import World
from quorate.consistency.check.history import Event

FS = {"read": "read", "cas": "cas", "set": "write", "add": "write"}
ENDS: dict[str, Any] = {"ok": "ok", "no": "fail", "unknown": "unknown"}


def recorded(seed: int, plant: str | None, seconds: float) -> list[Event]:
    """Run the simulator once. `plant` injects that hazard, with invariant checks disabled."""
    seen: list[GroupSubject] = []

    class Recorded(GroupSubject):
        def __init__(self, world: World, options: Options) -> None:
            super().__init__(world, options)
            seen.append(self)
            if plant is not None:
                # let the run continue until the bug has an effect
                self.watch.find = lambda text: None

    task = BatchOptions(("group",), seconds, plant)
    options = task.options(seed)
    with nullcontext() if plant is None else MUTANTS[plant].injected():
        Run(options, [Recorded]).run()
    moments: list[tuple[float, int, Event]] = []
    for op in seen[0].history.ops:
        moments += _events(op)
    return [event for _, _, event in sorted(moments, key=lambda m: m[:2])]


def _events(op: Op) -> list[tuple[float, int, Event]]:
    """Every operation is a process of its own: clients of the simulator call without waiting. At
    equal times calls come first, which claims no order that was not seen."""
    name, value = op.id, op.value
    if op.kind == "read":
        asked, answer = None, value
    elif op.kind == "cas":
        asked, answer = [op.expected, value], op.swapped
    else:
        asked, answer = value, None
    events = [(op.called, 0, Event("invoke", name, op.called, FS[op.kind], op.key, asked))]
    if op.outcome in ENDS:
        kind = ENDS[op.outcome]
        completion = Event(kind, name, op.returned, value=answer if kind == "ok" else None)
        events.append((op.returned, 1, completion))
    return events
