"""Builds the result of `Run.describe` from this host's local copy."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from quorate.core import codec
from quorate.hosts.agents.runs.child_links import described_children
from quorate.hosts.agents.runs.concurrency_keys import place_of
from quorate.hosts.agents.runs.counters import count_steps
from quorate.hosts.agents.runs.position import Position
from quorate.hosts.agents.runs.rows import (
    OVER,
    STEPS,
    WARNING,
    RunRow,
    read_step,
    step_key,
    type_of,
)

if TYPE_CHECKING:
    from quorate.core.group.group import Group


def describe_run(
    group: Group, id_: str, run: RunRow, status: str, position: Position
) -> dict[str, Any]:
    """Return the fields of `Run.describe`, except for `not_undone`."""
    is_open = run.key and run.status not in OVER
    place = place_of(group.machine, id_) if is_open else None
    return {
        "id": id_,
        "agent": run.agent,
        "method": run.method,
        "status": status,
        "started": group.time.to_wall_ms(run.at_ms) / 1000,
        "changed": group.time.to_wall_ms(run.changed_ms) / 1000,
        "error": None if run.error is None else run.error[1],
        "suspended": run.suspended or None,
        "steps": count_steps(group, id_),
        "key": run.key or None,
        "queued": place is not None and bool(place.position),
        "error_type": None if run.error is None else type_of(run.error),
        "parent": run.parent[0] if run.parent else None,
        "children": described_children(group.machine, id_),
        "warning": _warning(group, id_, run),
        "age": None if run.status in OVER else max(0, group.time.now_ms() - run.at_ms) // 1000,
        "step": position.step,
        "attempts": position.attempts,
        "last_error": position.last_error,
    } | ({"answer_note": run.note} if run.note else {})


def _warning(group: Group, id_: str, run: RunRow) -> str | None:
    if run.status not in OVER and group.machine.agent(run.agent) is None:
        return f"agent {run.agent!r} does not exist"
    row = group.machine.kv_get(step_key(id_, WARNING), STEPS)
    step = None if row is None else read_step(row.value)
    return None if step is None else codec.decode_value(step.value)
