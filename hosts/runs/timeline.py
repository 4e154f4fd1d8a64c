"""Builds the timeline of a run: its steps, waits and undos, with their attempts and durations.

Everything that has ended comes from the journal. A step leaves no row when it starts, so the host
of the run's agent is asked for the work in progress:

    runs.active [run ID] -> None if the run is not in memory, otherwise the fields of `Active`
"""

import asyncio
from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.core.coordination.key_pages import key_pages
from quorate.core.errors import QuorateError, UsageError
from quorate.core.machine.large_values import is_reference
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.core.structures.type_guards import is_int
from quorate.core.values import codec
from quorate.hosts.agents.model.envelope import decode_call, shortened_trace
from quorate.hosts.agents.model.named_tuples import from_fields
from quorate.hosts.runs.child_links import link_of
from quorate.hosts.runs.description import ASK_MAX_S
from quorate.hosts.runs.rows import (
    FAILED,
    FOREVER_MS,
    LINK,
    MAIL,
    STEPS,
    UNDO,
    RunRow,
    StepRow,
    kind_of,
    open_key,
    read_step,
    type_of,
    wait_of,
)
from quorate.hosts.runs.watch import find_run
from quorate.hosts.user_code.value_validation import describe_large, loaded

if TYPE_CHECKING:
    from quorate.core.group.group import Group

ACTIVE: Final = "runs.active"
PAGE_ENTRIES_MAX: Final = 200
VALUE_BYTES_MAX: Final = 2000
"""A larger result of a step is replaced by the start of its `repr`."""
CALL_BYTES_MAX: Final = 20_000
"""The same for the arguments and the result of the run."""
PREVIEW_CHARS_MAX: Final = 500
STEP_TRACEBACK_CHARS_MAX: Final = 4000
SLICE_ROWS: Final = 100


class Active(NamedTuple):
    """The work in progress of a run."""

    steps: dict[str, int]
    """Step or undo -> when its present attempt began, or 0 between attempts."""
    waits: dict[str, list[int]]
    """Wait -> when it began, and its deadline."""
    at_ms: int


def check_page(offset: object, limit: object) -> None:
    """Validate the arguments of `Run.timeline`. Raises `UsageError`."""
    if offset is not None and not is_int(offset):
        raise UsageError(f"offset= must be a non-negative integer, not {offset!r:.60}")
    if not is_int(limit, 1, PAGE_ENTRIES_MAX):
        raise UsageError(
            f"limit= must be an integer from 1 to {PAGE_ENTRIES_MAX}, not {limit!r:.60}"
        )


async def timeline_of(
    group: Group, id_: str, offset: int | None, limit: int, timeout: float | None
) -> dict[str, Any]:
    """Return the fields that `Run.timeline` adds to `Run.describe`. Raises `NotFound`."""
    host, active = await _ask_host(group, id_, timeout or ASK_MAX_S)
    if active is not None:  # work that it no longer reports may have left a row meanwhile
        await group.read_point("linearizable", timeout)
    rows = await _rows(group, id_)
    run = find_run(group, id_)[1]
    timeline = _Timeline(group, run, rows, active)
    names = timeline.names()
    first = max(0, len(names) - limit) if offset is None else offset
    entries: list[dict[str, Any]] = []
    for name in names[first : first + limit]:
        entries.append(timeline.entry(name))
        if rows.get(name) and len(rows[name].value) > VALUE_BYTES_MAX:
            await asyncio.sleep(0)
    answer, is_cut = _value(run.answer, CALL_BYTES_MAX)
    return {
        **_arguments(group, run.body),
        "answer": answer,
        "answer_cut": is_cut,
        "delayed_until": None if rows else _delayed_until(group, id_, run),
        "traceback": _traceback_of(run.error) or None,
        "unreceived": _unreceived(group, id_, rows),
        "cancelled_children": timeline.cancelled_children,
        "generation": run.generation,
        "etag": run.etag,
        "host": host,
        "now": timeline.wall(group.time.now_ms()),
        "total": len(names),
        "offset": first,
        "entries": entries,
    }


def _unreceived(group: Group, id_: str, rows: dict[str, StepRow]) -> dict[str, int]:
    """Count the messages that no `receive` has taken, by name."""
    taken = {row.mail for row in rows.values()}
    sent = group.machine.kv_rows(f"{id_}*", MAIL)
    names = (codec.loads(message.value)[0] for message in sent if message.key not in taken)
    return dict(Counter(filter(None, names)))


def _delayed_until(group: Group, id_: str, run: RunRow) -> float | None:
    """Return when a run that has not begun will begin, if it waits for a time."""
    listed = group.machine.kv_get(open_key(run.agent, id_), OPEN_RUNS)
    due_ms: int = 0 if listed is None or run.suspended else codec.loads(listed.value)
    is_delayed = group.time.now_ms() < due_ms < FOREVER_MS
    return group.time.to_wall_ms(due_ms) / 1000 if is_delayed else None


async def _ask_host(group: Group, id_: str, timeout_s: float) -> tuple[str | None, Active | None]:
    """Return the host that answered for an open run, and what it works on."""
    run = find_run(group, id_)[1]
    agent = None if run.is_over else group.machine.agent(run.agent)
    if agent is not None and agent.host:
        with suppress(QuorateError):  # it is unreachable
            found = await group.requests.ask(agent.host, ACTIVE, [id_], min(timeout_s, ASK_MAX_S))
            return agent.host, None if found is None else from_fields(Active, found)
    return None, None


async def _rows(group: Group, id_: str) -> dict[str, StepRow]:
    rows: dict[str, StepRow] = {}
    prefix = f"{id_}*"
    async for page in key_pages(group.machine, STEPS, prefix, SLICE_ROWS):
        for record in page:
            if (row := read_step(record.value)) is not None:
                rows[record.key[len(prefix) :]] = row
    return rows


class _Timeline:
    def __init__(
        self, group: Group, run: RunRow, rows: dict[str, StepRow], active: Active | None
    ) -> None:
        self._time = group.time
        self._rows = rows
        self._is_over = run.is_over
        self._active = None if self._is_over else active
        self._now_ms = group.time.now_ms()
        self._children: dict[str, list[str]] = {}
        """The IDs of the child runs, by the step that started them."""
        self.cancelled_children: dict[str, float] = {}
        self._awaited: dict[str, int] = {}
        """The steps that only wait for a child, with their starts. The run may be unloaded."""
        for name, row in rows.items():
            link = link_of(row) if name.startswith(LINK) else None
            if link is not None and link.child and link.generation == run.generation:
                self._children.setdefault(link.step, []).append(link.child)
                if link.cancelled_ms:
                    self.cancelled_children[link.child] = self.wall(link.cancelled_ms)
                if name == LINK + link.step:
                    self._awaited[link.step] = link.at_ms
        if self._active is not None:
            for name, (began_ms, until_ms) in self._active.waits.items():
                rows.setdefault(name, StepRow(0, began_ms, 0, "", until_ms=until_ms))

    def wall(self, ms: int) -> float:
        return self._time.to_wall_ms(ms) / 1000

    def names(self) -> list[str]:
        """Return the names of the entries, in the order in which they began."""
        starts = self._awaited | ({} if self._active is None else self._active.steps)
        order = {name: (ms or self._now_ms, FOREVER_MS) for name, ms in starts.items()}
        for name, row in self._rows.items():
            if name.startswith(FAILED):
                if (step := name.removeprefix(FAILED)) not in self._rows:
                    order[step] = row.began_ms or row.at_ms, FOREVER_MS
            elif name.startswith(UNDO) or (kind_of(name) and not self._is_idle_timer(name, row)):
                order[name] = row.began_ms or row.at_ms, row.number or FOREVER_MS
        return sorted(order, key=order.__getitem__)

    def _is_idle_timer(self, name: str, row: StepRow) -> bool:
        """Return whether this is a timeout that did not fire, which is of no interest."""
        return kind_of(name) == "timer" and not row.ended and not self._waits(name, row)

    def _waits(self, name: str, row: StepRow) -> bool:
        if self._active is not None and self._knows(row):
            return name in self._active.waits
        is_ahead = self._now_ms < row.until_ms < FOREVER_MS
        return not self._is_over and (kind_of(name) != "timer" or is_ahead)

    def _knows(self, row: StepRow) -> bool:
        """Return whether the agent's host reported its work after it had written this row."""
        return self._active is not None and row.at_ms < self._active.at_ms

    def entry(self, name: str) -> dict[str, Any]:
        kind = kind_of(name) or "undo"
        row = self._rows.get(name)
        entry: dict[str, Any] = {
            "kind": kind,
            "name": "",
            **dict.fromkeys(("status", "started", "last_started", "ended", "until")),
            **dict.fromkeys(("attempts", "value", "error", "error_type", "traceback")),
            "value_cut": False,
            "failed_attempts": [],
            "children": self._children.get(name, [])[:PAGE_ENTRIES_MAX],
        }
        if kind in ("step", "undo", "receive"):
            entry["name"] = wait_of(name)[1] if kind == "receive" else name.removeprefix(UNDO)
        if row is None:
            return entry | self._unfinished(name)
        entry |= self._attempts(row)
        if not row.ended:
            return entry | {
                "status": "waiting" if self._waits(name, row) else "interrupted",
                "started": self.wall(row.began_ms or row.at_ms),
                "until": self.wall(row.until_ms) if row.until_ms < FOREVER_MS else None,
            }
        entry["value"], entry["value_cut"] = _value(row.value, VALUE_BYTES_MAX)
        entry |= {"status": "done", "ended": self.wall(max(row.at_ms, row.began_ms))}
        if row.error is not None:
            entry |= {"status": "failed", "error": row.error[1], "error_type": type_of(row.error)}
            trace = shortened_trace(_traceback_of(row.error), STEP_TRACEBACK_CHARS_MAX)
            entry["traceback"] = trace or None
        return entry

    def _attempts(self, row: StepRow) -> dict[str, Any]:
        return {
            "started": self.wall(row.began_ms) if row.began_ms else None,
            "last_started": self.wall(row.last_ms) if row.last_ms else None,
            "attempts": row.attempts or None,
            "failed_attempts": [
                {"attempt": n, "started": self.wall(began), "ended": self.wall(end), "error": why}
                for n, began, end, why, *_ in row.failed or ()
            ],
        }

    def _unfinished(self, name: str) -> dict[str, Any]:
        """Describe a step or an undo that has no result."""
        row = self._rows.get(FAILED + name)
        count, due_ms = (0, 0) if row is None else codec.decode_value(row.value)
        if row is not None and row.failed:  # interrupted attempts have numbers too
            count = row.failed[-1][0]
        entry = {} if row is None else self._attempts(row) | {"traceback": row.traceback or None}
        began_ms = None if self._active is None else self._active.steps.get(name)
        if began_ms:
            entry["last_started" if entry.get("started") else "started"] = self.wall(began_ms)
            return entry | {"status": "running", "attempts": count + 1}
        entry["attempts"] = count
        if self._is_over or (row is not None and began_ms is None and self._knows(row)):
            return entry | {"status": "interrupted"}
        if row is None:  # it waits for a child, a turn of its agent or a circuit breaker
            since_ms = self._awaited.get(name)
            return entry | {"status": "waiting", "started": since_ms and self.wall(since_ms)}
        return entry | {"status": "backoff", "until": self.wall(due_ms)}


def _traceback_of(error: list[Any] | None) -> str:
    return "" if error is None else error[3].get("traceback", "")


def _preview(value: object) -> str:
    text = repr(value)
    return text if len(text) <= PREVIEW_CHARS_MAX else text[:PREVIEW_CHARS_MAX] + "…"


def _value(data: bytes, bytes_max: int) -> tuple[Any, bool]:
    """Return a stored value and False, or a description of it and True."""
    if is_reference(data):
        return describe_large(data), True
    try:
        value = codec.decode_value(data) if data else None
        return (value, False) if len(data) <= bytes_max else (_preview(value), True)
    except (QuorateError, ValueError) as error:  # `repr` refuses very long integers
        return f"it cannot be shown: {error}", True


def _arguments(group: Group, body: bytes) -> dict[str, Any]:
    """Decode a run's arguments. They are None if they were dropped to make room for the result."""
    if is_reference(body):
        return {"args": [describe_large(body)], "kwargs": {}, "args_cut": True}
    with suppress(QuorateError, ValueError):
        args, kwargs = decode_call(body := loaded(group.machine, body))
        if len(body) <= CALL_BYTES_MAX:
            return {"args": list(args), "kwargs": kwargs, "args_cut": False}
        return {
            "args": [_preview(one) for one in args[:PAGE_ENTRIES_MAX]],
            "kwargs": {name: _preview(kwargs[name]) for name in list(kwargs)[:PAGE_ENTRIES_MAX]},
            "args_cut": True,
        }
    return {"args": None, "kwargs": None, "args_cut": True}
