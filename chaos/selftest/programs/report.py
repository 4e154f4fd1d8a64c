"""Explains one generated run: its program, its timeline, its journal and its violations."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from quorate.chaos.selftest.programs.checker import PROMISES
from quorate.chaos.selftest.programs.faults import Fault
from quorate.chaos.selftest.programs.history import History, Violation
from quorate.chaos.selftest.programs.printer import listing
from quorate.core.errors import QuorateError
from quorate.core.values import codec
from quorate.hosts.runs.retry_plan import steps_of
from quorate.hosts.runs.rows import RUNS, read_run

TIMELINE_LINES_MAX = 600
VIOLATIONS_MAX = 8
HIDDEN_FIELDS = ("at_ms", "changed_ms", "version", "body", "method", "carried")


def report(
    history: History, setup: str, faults: Sequence[Fault], violations: Sequence[Violation]
) -> str:
    """Return the report as text."""
    sections = {
        "program": listing(history.program),
        "timeline (#n is the n-th execution of the body)": _timeline(history, faults),
        "journal": _journal(history),
        "violations": [
            f"{promise} ({PROMISES[promise]}):\n      {text}"
            for promise, text in violations[:VIOLATIONS_MAX]
        ],
    }
    lines = [f"=== seed {history.program.seed}, agent {history.agent}, {setup}"]
    for title, section in sections.items():
        lines += [f"--- {title}", *(f"  {line}" for line in section or ["none"])]
    return "\n".join(lines)


def _timeline(history: History, faults: Sequence[Fault]) -> list[str]:
    if not history.log:
        return []
    first, last = history.log[0][0], history.log[-1][0]
    events = history.log + [
        (fault.start, f"FAULT: {fault.text}")
        for fault in faults
        if fault.end >= first and fault.start <= last
    ]
    lines = [f"{at:8.4f} {text}" for at, text in sorted(events, key=lambda event: event[0])]
    if len(lines) > TIMELINE_LINES_MAX:
        lines[TIMELINE_LINES_MAX:] = [f"... and {len(lines) - TIMELINE_LINES_MAX} more events"]
    return lines


def _journal(history: History) -> list[str]:
    states = [machine.live_host.runtime.group.machine for machine in history.world.serving()]
    state = max(states, key=lambda one: one.applied_index, default=None)
    record = None if state is None else state.kv_get(history.run_id, RUNS)
    if state is None or record is None:
        return []
    steps = sorted(steps_of(state, history.run_id).items(), key=lambda item: item[1].number)
    rows = [f"{name!r}: {_fields(row)}" for name, row in steps]
    return [f"run: {_fields(read_run(record.value))}", *rows]


def _fields(row: Any) -> str:
    shown: list[str] = []
    for name, value in row._asdict().items():
        if not value or name in HIDDEN_FIELDS:
            continue
        if name == "error":
            value = value[:2]
        elif isinstance(value, bytes):
            with suppress(QuorateError):
                value = codec.decode_value(value)
        shown.append(f"{name}={value!r:.200}")
    return " ".join(shown)
