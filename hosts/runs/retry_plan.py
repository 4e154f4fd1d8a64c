"""Decides which rows `retry()` deletes, so that their steps are done again. No I/O."""

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

from quorate.core.errors import UsageError
from quorate.core.machine import commands
from quorate.core.values import codec
from quorate.hosts.runs.call_matcher import last_reads
from quorate.hosts.runs.rows import (
    AGAIN,
    ENDING,
    FAILED,
    LINK,
    MAIL,
    STEPS,
    UNDO,
    UNDONE,
    RunRow,
    StepRow,
    kind_of,
    step_key,
    step_write,
    steps_under,
)

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine


def unhandled_failures(
    rows: Mapping[str, StepRow], raised: Collection[int], position: int, *, handled: int = 0
) -> list[int]:
    """Return the numbers of the results that ended a run, and of failures it never dealt with.

    Args:
        rows: The rows of the run.
        raised: The rows to which the run's exception could be traced.
        position: The number of the last result that the body received.
        handled: Failures up to this number are known to be handled.
    """
    results = {name: row for name, row in rows.items() if kind_of(name)}
    # A failure was handled if the body asked for something else after it.
    for row in results.values():
        handled = max(handled, row.number * (row.error is None) if row.asked < 0 else row.asked)
    handled = min(position, max(handled, min(raised, default=0)))
    followed = {row.before for row in results.values()}
    unhandled = {
        row.number
        for name, row in results.items()
        if row.error is not None and row.number > handled and name not in followed
    }
    return sorted({*unhandled, *raised})


def retry_writes(
    id_: str, run: RunRow, rows: Mapping[str, StepRow], step: str, now_ms: int
) -> list[list[commands.Command]]:
    """Return the writes that prepare a run for another attempt.

    Each inner list must be one transaction. If only the first ones are committed, the call can be
    repeated.

    Args:
        id_: The id of the run.
        run: Its row.
        rows: Its steps.
        step: Repeat this step and all later ones; empty for only what failed or was undone.
        now_ms: The cluster time.

    Raises:
        UsageError: The run has no such step.
    """
    if step and step not in rows:
        steps = ", ".join(name for name in rows if kind_of(name) == "step")
        raise UsageError(f"run {id_!r} has no step {step!r}: it has {steps[:300] or 'none'}")
    last = max((row.number for row in rows.values()), default=0)
    first = rows[step].number if step else last + 1
    causes = set(run.causes or ())
    if run.causes is None and not run.suspended:
        causes = set(unhandled_failures(rows, (), last))
    timeouts = [row for n, row in rows.items() if row.number in causes and kind_of(n) == "timer"]

    def delete(name: str) -> commands.Command:
        return commands.delete(step_key(id_, name), STEPS)

    groups = [[step_write(id_, AGAIN, StepRow(last, now_ms, 0, "", codec.encode_value(None)))]]
    groups += [[delete(name)] for name in rows if name.startswith((FAILED, ENDING))]
    # The undo of a child has no step.
    groups += [[delete(n)] for n in rows if n.startswith(UNDO) and n.removeprefix(UNDO) not in rows]
    kept = dict(rows)
    for name in sorted(filter(kind_of, rows), key=lambda name: name == step):
        row = rows[name]
        undo = rows.get(UNDO + name)
        writes: list[commands.Command] = []
        is_undone = undo is not None and undo.error is None
        if undo is not None:
            writes.append(delete(UNDO + name))
        is_new_call = LINK + name in rows and row.error is None and row.number >= first
        if is_undone or is_new_call:  # a new request ID, or the finished child would stand for it
            never_undone = StepRow(row.number, now_ms, 0, "", codec.encode_value(0))
            mark = rows.get(UNDONE + name, never_undone)
            times = codec.encode_value(codec.decode_value(mark.value) + 1)
            writes.append(step_write(id_, UNDONE + name, mark._replace(value=times)))
        # A `wait_for` that had no time left gets new time only with a timeout that was around it.
        restarts = row.seconds != 0 or any(timeout.asked <= row.asked for timeout in timeouts)
        is_stale = restarts if kind_of(name) == "timer" else row.until_ms <= now_ms
        is_redone = is_undone or row.number >= first or row.number in causes
        if is_redone or (is_stale and not row.ended) or kind_of(name) == "cancel":
            writes.append(delete(name))
            del kept[name]
            if row.mail:  # it was an answer to the first attempt
                writes.append(commands.delete(row.mail, MAIL))
        groups += [writes] if writes else []
    # The deletion of `step` comes last, or the call could not be repeated.
    return [groups[0], *([delete(name)] for name in last_reads(kept)), *groups[1:]]


def steps_of(machine: Machine, id_: str) -> dict[str, StepRow]:
    """Return all rows of a run's journal, by name."""
    return dict(steps_under(machine, id_))
