"""Computes the timeline: one lane per client, the calls in a window, and the counterexample.

A verdict's operations are matched to the history by process and start time, because only those
fields are present in every verdict.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, cast

from quorate.chaos.report.fault_spans import Fault
from quorate.chaos.report.run_data import Call, RunData
from quorate.chaos.report.time_buckets import Grid
from quorate.consistency.check.history import describe
from quorate.consistency.check.timeline import timeline

LANES_MAX = 32
CALLS_DRAWN_MAX = 700
MARKS_MAX = 40
Worst = Literal["", "ok", "fail", "unknown"]


@dataclass(frozen=True, slots=True)
class MarkedOperation:
    """An operation of a counterexample. Times are seconds since the run began."""

    process: str
    start: float
    end: float | None
    outcome: str
    what: str
    call: Call | None
    guilty: bool
    """Whether the anomaly names this operation. The others are its context."""


@dataclass(frozen=True, slots=True)
class Counterexample:
    """The counterexample of one verdict."""

    model: str
    kind: str
    marked: tuple[MarkedOperation, ...]
    more: int
    """The number of operations that are not drawn."""
    drawing: tuple[str, ...]
    """The counterexample as text, in the checkers' layout."""


def verdicts_of(run: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the verdicts of `run.json`."""
    return objects(run.get("verdicts"))


def objects(value: Any) -> list[dict[str, Any]]:
    """Return the dictionaries in `value`, or an empty list if it is not a list."""
    items = cast("list[Any]", value) if isinstance(value, list) else []
    return [cast("dict[str, Any]", item) for item in items if isinstance(item, dict)]


def first_example(record: RunData) -> Counterexample | None:
    """Return the counterexample of the first verdict that has one."""
    known = {(str(call.operation.process), call.operation.start): call for call in record.calls}
    for verdict in verdicts_of(record.run):
        anomalies = objects(verdict.get("anomalies"))
        plain = objects(verdict.get("counterexample"))
        first = anomalies[0] if anomalies else {}
        plain = plain or objects(first.get("operations"))
        if not plain:
            continue
        guilty = {_name(one) for one in objects(first.get("operations"))}
        marked = [_marked(one, known, guilty, record) for one in plain]
        marked.sort(key=lambda one: one.start)
        return Counterexample(
            str(verdict.get("model", "")),
            str(first.get("kind", "")),
            tuple(marked[:MARKS_MAX]),
            max(0, len(marked) - MARKS_MAX),
            tuple(_drawing(marked, record)),
        )
    return None


def _name(plain: Mapping[str, Any]) -> tuple[str, Any]:
    start = plain.get("start")
    return (str(plain.get("process")), start if isinstance(start, int | float) else 0)


def _marked(
    plain: Mapping[str, Any],
    known: Mapping[tuple[str, Any], Call],
    guilty: set[tuple[str, Any]],
    record: RunData,
) -> MarkedOperation:
    name = _name(plain)
    call = known.get(name)
    if call is not None:
        what, end, outcome = describe(call.operation), call.end, call.outcome
        return MarkedOperation(name[0], call.start, end, outcome, what, call, name in guilty)
    seconds = record.history.seconds
    end = plain.get("end")
    return MarkedOperation(
        name[0],
        seconds(name[1]) - record.zero_s,
        seconds(end) - record.zero_s if isinstance(end, int | float) else None,
        str(plain.get("outcome", "unknown")),
        str(plain.get("what", "")),
        None,
        name in guilty,
    )


def _drawing(marked: Sequence[MarkedOperation], record: RunData) -> Iterable[str]:
    if all(one.call for one in marked):
        return timeline(record.history.only(one.call.operation for one in marked if one.call))
    return [f"  {one.process}  {one.start * 1000:.3f} ms  {one.what}" for one in marked]


# --- lanes ----------------------------------------------------------------------------------------


@dataclass(slots=True)
class Lane:
    """The outcomes of one client's calls, per bucket."""

    worker: str
    counts: list[int]
    worst: list[Worst]


def natural(text: str) -> list[tuple[int, int, str]]:
    """A key that puts a/2 before a/10."""
    parts = re.split(r"(\d{1,18})", text)
    digits = [part.isdigit() and part.isascii() for part in parts]
    return [
        (0, int(part), "") if digit else (1, 0, part)
        for part, digit in zip(parts, digits, strict=True)
    ]


def lanes(calls: Sequence[Call], cells: Grid, wanted: Iterable[str] = ()) -> tuple[list[Lane], int]:
    """Return up to `LANES_MAX` lanes sorted by name, and the number of omitted clients.

    The clients in `wanted` are included first.
    """
    names = sorted({call.worker for call in calls}, key=natural)
    first = [name for name in dict.fromkeys(wanted) if name in set(names)]
    step = max(1, -(-len(names) // LANES_MAX))
    chosen = sorted([*dict.fromkeys([*first, *names[::step]])][:LANES_MAX], key=natural)
    rows = {n: Lane(n, [0] * cells.count, [""] * cells.count) for n in chosen}
    rank: dict[str, int] = {"": 0, "ok": 1, "fail": 2, "unknown": 3}
    for call in calls:
        lane = rows.get(call.worker)
        if lane is None:
            continue
        bucket = cells.of(call.last)
        lane.counts[bucket] += 1
        outcome: Worst = call.outcome if call.outcome in ("ok", "fail") else "unknown"  # type: ignore[assignment]
        if rank[outcome] > rank[lane.worst[bucket]]:
            lane.worst[bucket] = outcome
    return list(rows.values()), len(names) - len(chosen)


@dataclass(frozen=True, slots=True)
class Window:
    """The individual calls in a short period of the history."""

    begin: float
    end: float
    calls: tuple[Call, ...]
    left_out: int
    why: str


def window(
    record: RunData, marked: Sequence[MarkedOperation], workers: Iterable[str], worst: Fault | None
) -> Window:
    """Choose a window around the counterexample, else the worst fault's start, else time 0.

    The window is narrowed until it holds a few hundred calls of these clients.
    """
    times = [t for one in marked for t in (one.start, one.end or one.start)]
    if times:
        middle, why = (min(times), max(times)), "the counterexample"
    elif worst:
        middle = (worst.begin, worst.begin)
        why = f"the start of fault {worst.number}, {worst.label}"
    else:
        middle, why = (0.0, 0.0), "the beginning"
    chosen = set(workers)
    mine = [call for call in record.calls if call.worker in chosen]
    begin, end, inside = 0.0, 0.0, list[Call]()
    for halvings in range(8):
        margin = 1.0 / 2**halvings
        begin, end = max(0.0, middle[0] - margin), min(record.end_s, middle[1] + margin)
        inside = [c for c in mine if c.start <= end and (c.end is None or c.end >= begin)]
        if len(inside) <= CALLS_DRAWN_MAX:
            break
    needed = {id(one.call) for one in marked}
    kept = [call for call in inside if id(call) in needed]
    rest = [call for call in inside if id(call) not in needed]
    room = max(0, CALLS_DRAWN_MAX - len(kept))
    step = max(1, -(-len(rest) // room)) if room else len(rest) + 1
    drawn = sorted([*kept, *rest[::step]], key=lambda call: call.start)
    return Window(begin, end, tuple(drawn), len(inside) - len(drawn), why)
