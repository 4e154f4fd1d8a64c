"""Reads a run folder: its calls, faults and `run.json`, timed from the start of the test.

A killed test can leave truncated lines, unordered events and no verdict. Such defects are skipped
or repaired, and listed in `notes` so that the report does not hide them.
"""

import json
import math
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import pairwise
from pathlib import Path
from typing import Any, cast

from quorate.chaos.report.fault_spans import Fault, spans
from quorate.consistency.check import jsonl as history_lines
from quorate.consistency.check.history import (
    Event,
    History,
    MalformedHistory,
    Operation,
    Process,
    merge,
    pair,
)

NOTES_MAX = 12
EVERY = "restart-all"
"""The fault that affects all hosts if its event names none."""
WORKER = re.compile(r"^(?P<host>.+?)(?:\.(?P<life>\d+))?/(?P<client>.+?)(?:-call\d+)?$")
"""`a.2/3` is client 3 of host a, in that host's second incarnation. A burst counts as one."""


@dataclass(frozen=True, slots=True)
class Call:
    """One operation, as the charts need it. Times are seconds since the test began."""

    worker: str
    """The client's name across restarts of its host, such as `a/3`."""
    host: str
    f: str
    level: str
    start: float
    end: float | None
    """None if there was no response."""
    outcome: str
    operation: Operation

    @property
    def final(self) -> bool:
        """Whether this is one of the final reads, made by a client such as `a.2/final-2`."""
        return "/final" in self.worker

    @property
    def last(self) -> float:
        """The time of the response, or of the start if there was none."""
        return self.start if self.end is None else self.end

    @property
    def took_s(self) -> float | None:
        return None if self.end is None else self.end - self.start


@dataclass
class RunData:
    """All the data of a report."""

    name: str
    run: dict[str, Any] = field(default_factory=dict)
    calls: list[Call] = field(default_factory=list)
    """Sorted by start time."""
    faults: list[Fault] = field(default_factory=list)
    history: History = field(default_factory=History)
    zero_s: float = 0.0
    """The monotonic time that the report calls 0."""
    notes: list[str] = field(default_factory=list)

    @cached_property
    def end_s(self) -> float:
        """The time of the last event, or 0 for an empty run."""
        times = [call.last for call in self.calls]
        times += [time for fault in self.faults for time in (fault.begin, fault.end or 0.0)]
        return max(times, default=0.0)

    @cached_property
    def hosts(self) -> tuple[str, ...]:
        """Every host that the options, a fault or a call names, in order."""
        found: dict[str, None] = dict.fromkeys(_named_hosts(self.run))
        for fault in self.faults:
            found |= dict.fromkeys(fault.hosts)
            found |= dict.fromkeys(host for link in fault.pairs for host in link)
        found |= dict.fromkeys(sorted({call.host for call in self.calls if call.host}))
        return tuple(sorted(found))


def read_folder(folder: Path) -> RunData:
    """Read a run folder, treating missing files as empty.

    Raises `FileNotFoundError` if the folder does not exist.
    """
    if not folder.is_dir():
        raise FileNotFoundError(f"{folder} is not a run folder: give the folder of one run")
    return recorded(
        folder.resolve().name,
        _text(folder / "run.json"),
        _lines(folder / "history.jsonl"),
        _lines(folder / "faults.jsonl"),
    )


def _text(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace") if path.is_file() else ""


def _lines(path: Path) -> Iterable[str]:
    if path.is_file():
        with path.open(encoding="utf-8", errors="replace", newline="\n") as file:
            yield from file


def recorded(
    name: str, run: str = "", history: Iterable[str] = (), faults: Iterable[str] = ()
) -> RunData:
    """Parse the contents of a run's files. Malformed contents never raise an error."""
    notes: list[str] = []
    body = _run(run, notes)
    repaired = mended(history, notes)
    spoken = list(_fault_events(faults, notes))
    starts = [repaired.seconds(repaired.operations[0].start)] if repaired.operations else []
    starts += [event["t"] for event in spoken]
    zero = min([*starts, *_timeline_start(body)], default=0.0)
    calls = calls_of(repaired, zero)
    struck = [
        replace(one, hosts=tuple(_named_hosts(body)))
        if one.name == EVERY and not one.hosts
        else one
        for one in faults_of(spoken, zero)
    ]
    notes += [note for note in repaired.notes if note not in notes]
    return RunData(name, body, calls, struck, repaired, zero, notes[:NOTES_MAX])


def calls_of(history: History, zero_s: float) -> list[Call]:
    """Return the calls of a history, timed from `zero_s`."""
    return [_call(operation, history, zero_s) for operation in history.operations]


def faults_of(events: Iterable[Mapping[str, Any]], zero_s: float) -> list[Fault]:
    """Return the faults that these events describe, timed from `zero_s`."""
    return spans({**event, "t": event["t"] - zero_s} for event in events)


def _json_object(text: str) -> dict[str, Any] | None:
    try:
        body: Any = json.loads(text)
    except ValueError, RecursionError:
        return None
    return cast("dict[str, Any]", body) if isinstance(body, dict) else None


def _run(text: str, notes: list[str]) -> dict[str, Any]:
    if not text.strip():
        notes.append("run.json is missing")
        return {}
    if (body := _json_object(text)) is not None:
        return body
    notes.append("run.json cannot be read and was left out")
    return {}


def _timeline_start(run: dict[str, Any]) -> list[float]:
    """Return the time at which an experiment's timeline began, if there is one."""
    timeline = run.get("timeline")
    first = cast("list[Any]", timeline)[:1] if isinstance(timeline, list) else []
    return [time for time in first if isinstance(time, float) and math.isfinite(time)]


def _named_hosts(run: dict[str, Any]) -> list[str]:
    options = run.get("options")
    for body in (run, cast("dict[str, Any]", options) if isinstance(options, dict) else {}):
        hosts = body.get("hosts")
        if isinstance(hosts, list):
            return [str(host) for host in cast("list[Any]", hosts)]
    return []


def _call(operation: Operation, history: History, zero: float) -> Call:
    text = str(operation.process)
    found = WORKER.match(text)
    host = operation.host or (found["host"] if found else "")
    end = None if operation.end is None else history.seconds(operation.end) - zero
    return Call(
        f"{found['host']}/{found['client']}" if found else text,
        host,
        operation.f,
        operation.level or "",
        history.seconds(operation.start) - zero,
        end,
        operation.outcome,
        operation,
    )


# --- repairing the history of a killed test -------------------------------------------------------


def mended(rows: Iterable[str], notes: list[str]) -> History:
    """Parse a history despite defective lines, and add each kind of repair to `notes`."""
    counts: Counter[str] = Counter()
    events = list(_events(rows, counts))
    if any(a.time > b.time for a, b in pairwise(events)):
        counts["the lines were not in the order of time and were sorted"] += 1
        events = merge(events)
    history = pair(_pairable(events, counts))
    notes += [text if times == 1 else f"{text} ({times} times)" for text, times in counts.items()]
    return history


def _events(rows: Iterable[str], counts: Counter[str]) -> Iterator[Event]:
    """Parse each line separately, so that a bad line loses only itself.

    The first event determines the time unit.
    """
    whole: bool | None = None
    unread: list[str] = []
    for row in rows:
        try:
            event = next(history_lines.read((row,), unread), None)
        except MalformedHistory:
            counts["a line is not an event and was left out"] += 1
            continue
        if event is None:
            continue
        if whole is None:
            whole = not isinstance(event.time, float)
        if whole == isinstance(event.time, float):
            counts["a line counts time in another unit and was left out"] += 1
            continue
        yield event
    if unread:
        counts["a line is truncated and was left out"] += 1


def _pairable(events: Sequence[Event], counts: Counter[str]) -> Iterator[Event]:
    """Yield events that `pair` accepts: no orphan responses, and one open call per process."""
    flying: dict[Process, Event] = {}
    for event in events:
        before = flying.pop(event.process, None)
        if event.type == "invoke":
            if not event.f:
                counts["a call without a name was left out"] += 1
            else:
                if before is not None:
                    counts["a call began before the same process had its last answer"] += 1
                    error = "no answer was recorded"
                    yield Event("unknown", event.process, event.time, error=error)
                flying[event.process] = event
                yield event
        elif before is None:
            counts["a response without a call was left out"] += 1
        elif event.f not in ("", before.f) or event.key not in (None, before.key):
            counts["a response that does not match its call was left out"] += 1
        else:
            yield event


# --- fault events ---------------------------------------------------------------------------------


def _fault_events(rows: Iterable[str], notes: list[str]) -> Iterator[dict[str, Any]]:
    """Yield the fault events with `t` in seconds. As in a history, integers are nanoseconds."""
    left_out = 0
    for row in rows:
        if not row.strip():
            continue
        event = _json_object(row) or {}
        time = event.get("t", event.get("time"))
        if not isinstance(time, int | float) or isinstance(time, bool) or "name" not in event:
            left_out += 1
            continue
        yield {**event, "t": time / 1e9 if isinstance(time, int) else time}
    if left_out:
        notes.append(f"faults.jsonl: {left_out} lines are not events and were left out")
