"""Describes a run, including its position: its current step, and the lines at which its body waits.

A step leaves no row when it starts, so the host that has a run in memory is asked:

    runs.positions [run IDs] -> {run ID: the fields of `Position`}

The transaction that unloads a run stores its position.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from itertools import batched, islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.core.errors import QuorateError
from quorate.core.machine import commands
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.core.values import codec
from quorate.hosts.agents.model.named_tuples import from_fields
from quorate.hosts.runs import rows
from quorate.hosts.runs.child_links import described_children
from quorate.hosts.runs.concurrency_keys import place_of
from quorate.hosts.runs.counters import count_steps
from quorate.hosts.runs.index import SLICE_RUNS

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.core.machine.machine import Machine

POSITIONS: Final = "runs.positions"
WARNINGS_MAX: Final = 100
ASK_MAX_S: Final = 1.0
REPORT_VALID_S: Final = 5.0
"""How long a handle shows the position that a host has reported."""


class Position(NamedTuple):
    """Where a run stands. `Run.describe` and `Run.timeline` explain the fields."""

    step: str | None = None
    attempts: int | None = None
    last_error: str | None = None
    waits_at: Sequence[str] = ()

    def put(self, id_: str) -> commands.Command:
        """Return the write that stores it for a run that is being unloaded."""
        row = rows.StepRow(0, 0, 0, "", codec.encode_value(list(self)))
        return rows.step_write(id_, rows.POSITION, row)


def stored_position(machine: Machine, id_: str, agent: str) -> Position:
    """Return the position of an unloaded run, or else that of a step with failed attempts."""
    listed = machine.kv_get(rows.open_key(agent, id_), OPEN_RUNS)
    record = machine.kv_get(rows.step_key(id_, rows.POSITION), rows.STEPS)
    is_current = listed and record and listed.mod_revision == record.mod_revision  # not woken since
    if record and is_current and (row := rows.read_step(record.value)):
        return from_fields(Position, codec.decode_value(row.value))
    for name, row in rows.steps_under(machine, id_, rows.FAILED):
        if row.failed:
            attempts, _, _, error, *_ = row.failed[-1]
            return Position(name.removeprefix(rows.OWN), attempts, error)
    return Position()


async def ask_positions(group: Group, run_ids: Sequence[str]) -> dict[str, Position]:
    """Return the positions of those runs that a reachable host has in memory."""
    ids_by_host: dict[str, list[str]] = {}
    reported: dict[str, list[Any]] = {}
    for number, id_ in enumerate(run_ids, 1):
        run = rows.open_run(group.machine, id_)
        if run and (agent := group.machine.agent(run.agent)):
            ids_by_host.setdefault(agent.host, []).append(id_)
        if number % SLICE_RUNS == 0:
            await asyncio.sleep(0)

    async def ask(host: str, ids: list[str]) -> None:
        with suppress(QuorateError):  # it is unreachable
            for batch in map(list, batched(ids, SLICE_RUNS, strict=False)):
                reported.update(await group.requests.ask(host, POSITIONS, batch, ASK_MAX_S))

    await asyncio.gather(*(ask(host, ids) for host, ids in ids_by_host.items() if host))
    return {id_: from_fields(Position, fields) for id_, fields in reported.items()}


def describe(
    group: Group, id_: str, run: rows.RunRow, status: str, position: Position
) -> dict[str, Any]:
    """Return the fields of `Run.describe`, except for `not_undone`."""
    place = place_of(group.machine, id_) if run.key and not run.is_over else None
    return {
        "id": id_,
        "agent": run.agent,
        "method": run.method,
        "status": status,
        "started": group.time.to_wall_ms(run.at_ms) / 1000,
        "changed": group.time.to_wall_ms(run.changed_ms) / 1000,
        "error": None if run.error is None else run.error[1],
        "suspended": run.suspended or None,
        "undo_waits": run.awaits_decision,
        "steps": count_steps(group, id_),
        "key": run.key or None,
        "queued": place is not None and bool(place.position),
        "error_type": None if run.error is None else rows.type_of(run.error),
        "parent": run.parent[0] if run.parent else None,
        "children": described_children(group.machine, id_),
        "warning": _warning(group, id_, run),
        "age": None if run.is_over else max(0, group.time.now_ms() - run.at_ms) // 1000,
        "step": position.step,
        "attempts": position.attempts,
        "last_error": position.last_error,
    } | ({"answer_note": run.note} if run.note else {})


def _warning(group: Group, id_: str, run: rows.RunRow) -> str | None:
    if not run.is_over and group.machine.agent(run.agent) is None:
        return f"agent {run.agent!r} does not exist"
    warnings = rows.steps_under(group.machine, id_, rows.WARNING)
    messages = [codec.decode_value(row.value) for _, row in islice(warnings, WARNINGS_MAX)]
    if run.may_be_orphaned:  # no agent was left to report its attempts: see `doubtful_steps.py`
        prefix = rows.step_key(id_, rows.ATTEMPT)
        for record in islice(group.machine.kv_rows(prefix, rows.STEPS), WARNINGS_MAX):
            text = f"step {record.key.removeprefix(prefix)!r} "
            if rows.read_step(record.value) and not any(one.startswith(text) for one in messages):
                messages.append(f"{text}was interrupted, so it is not undone: check for its effect")
    return "; ".join(messages) or None
