"""Formats the output of `quorate run timeline`."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from quorate.hosts.operations.formatting.escaping import json_text, line, lines
from quorate.hosts.operations.formatting.tables import table

RESULT_CHARS_MAX: Final = 80
TRACEBACKS_MAX: Final = 3


def show(run: Mapping[str, Any]) -> str:
    """Format a run's call, a table of its timeline, and its result or traceback."""
    given = [_value(one, run["args_cut"]) for one in run["args"] or ()]
    named: Mapping[str, Any] = run["kwargs"] or {}
    given += [f"{name}={_value(one, run['args_cut'])}" for name, one in named.items()]
    call = f"{run['method']}({'…' if run['args'] is None else ', '.join(given)})"
    parts = [line(f"{run['id']}: {call} on {run['agent']}, {run['status']}")]
    if parent := run.get("parent"):
        parts.append(line(f"parent: {parent}"))
    if begins := run.get("delayed_until"):
        parts.append(f"delayed: it begins in {max(0.0, begins - run['now']):.1f} s")
    if warning := run.get("warning"):
        parts.append(line(f"warning: {warning}"))
    if run.get("undo_waits"):
        parts.append("its undo waits: `quorate run retry` continues, `quorate run cancel` undoes")
    unreceived = [f"{name} ({count})" for name, count in run.get("unreceived", {}).items()]
    for title, names in (
        ("waits at", run.get("waits_at")),
        ("messages not received", unreceived),
        ("cancelled child runs", run.get("cancelled_children")),
    ):
        if names:
            parts.append(line(f"{title}: {', '.join(names)}"))
    if rows := [row for entry in run["entries"] for row in _rows(run, entry)]:
        parts.append(table(("START", "TOOK", "WHAT", "STATUS", "ATTEMPTS", "RESULT"), rows))
    if len(run["entries"]) < run["total"]:
        shown = f"{len(run['entries'])} of {run['total']} entries from offset {run['offset']}"
        parts.append(f"{shown}; choose others with --offset")
    # The run's own traceback covers only the step that has ended it.
    troubled = [entry for entry in run["entries"] if entry["kind"] == "undo" or not entry["ended"]]
    for entry in [entry for entry in troubled if entry["traceback"]][-TRACEBACKS_MAX:]:
        parts.append(lines(f"{entry['kind']} {entry['name']}:\n{entry['traceback'].rstrip()}"))
    if run["status"] == "done":
        parts.append(line(f"result: {_value(run['answer'], run['answer_cut'])}"))
    if run["suspended"] or run["error"]:
        parts.append(line(run["suspended"] or f"{run['error_type']}: {run['error']}"))
    if run["traceback"]:
        parts.append(lines(run["traceback"].rstrip()))
    return "\n\n".join(parts)


def _value(value: object, is_cut: bool) -> str:
    return str(value) if is_cut else json_text(value)


def _rows(run: Mapping[str, Any], entry: Mapping[str, Any]) -> Iterator[tuple[object, ...]]:
    result = "" if entry["error"] is None else f"{entry['error_type']}: {entry['error']}"
    if entry["status"] == "done" and entry["value"] is not None:
        result = _value(entry["value"], entry["value_cut"])
    elif entry["until"] and entry["status"] != "interrupted":
        result = f"for another {max(0.0, entry['until'] - run['now']):.1f} s"
    what = f"{entry['kind']} {entry['name']}".strip()
    end = entry["ended"] or (None if entry["status"] == "interrupted" else run["now"])
    yield (
        *_times(run, entry["started"], end),
        what,
        entry["status"],
        entry["attempts"],
        _cut(result),
    )
    for one in entry["failed_attempts"]:
        times = _times(run, one["started"], one["ended"])
        yield (*times, f"  attempt {one['attempt']}", "failed", None, _cut(one["error"]))
    for child in entry.get("children", ()):
        yield None, None, "  child run", None, None, child


def _times(run: Mapping[str, Any], start: float | None, end: float | None) -> list[str | None]:
    if start is None:
        return [None, None]
    took = None if end is None else f"{max(0.0, end - start):.3f} s"
    return [f"+{max(0.0, start - run['started']):.3f} s", took]


def _cut(text: str) -> str:
    return text if len(text) <= RESULT_CHARS_MAX else text[:RESULT_CHARS_MAX] + "…"
