"""Decides whether `retry()` is safe, and which rows it deletes to repeat their steps. No I/O."""

from collections.abc import Collection, Iterator, Mapping
from typing import TYPE_CHECKING

from quorate.core.errors import UsageError
from quorate.core.machine import commands
from quorate.core.values import codec
from quorate.hosts.runs.call_matcher import HistoryPoint, last_reads
from quorate.hosts.runs.child_links import TELL, Link, link_of, link_write
from quorate.hosts.runs.replay.history import labels
from quorate.hosts.runs.rows import (
    ACCEPTED,
    AGAIN,
    CANCEL,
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


def _causes(run: RunRow, rows: Mapping[str, StepRow]) -> set[int]:
    if run.causes is not None or run.suspended:
        return set(run.causes or ())
    return set(unhandled_failures(rows, (), max((row.number for row in rows.values()), default=0)))


def _failure_point(run: RunRow, rows: Mapping[str, StepRow]) -> int | None:
    """Return the number of the last result that the body had when its failure began, if known."""
    points = _causes(run, rows) | ({rows[CANCEL].number} if CANCEL in rows else set[int]())
    points |= set() if run.raised_after is None else {run.raised_after}
    return min(points, default=None) if run.is_over else None


def _tells(rows: Mapping[str, StepRow]) -> Iterator[tuple[str, Link, HistoryPoint]]:
    for name, row in rows.items():
        link = link_of(row) if name.startswith(LINK) else None
        if link and link.kind == TELL and (point := link.told_at or link.place):
            yield link.step, link, HistoryPoint(*point)


def _clean_up(run: RunRow, rows: Mapping[str, StepRow], point: int | None) -> list[str]:
    """Return the steps and calls that took effect while the failure was being handled, in order."""
    if point is None:
        return []
    found = [
        (row.number, name)
        for name, row in rows.items()
        if kind_of(name) == "step" and row.value and not row.is_read
        if row.cleanup or name in (run.reactions or ())
        if (row.number - 1 if row.asked < 0 else row.asked) >= point
        if UNDO + name not in rows or rows[UNDO + name].error is not None
    ]
    tells = [
        name for name, _, place in _tells(rows) if place.is_clean_up and place.after_result >= point
    ]
    return [*(name for _, name in sorted(found)), *tells]


def retry_refusal(id_: str, run: RunRow, rows: Mapping[str, StepRow]) -> str:
    """Return why a retry must name a step, or "" if it need not.

    What a body does while it handles its failure may take an earlier step back. A retry would keep
    that step's result all the same.
    """
    point = _failure_point(run, rows)
    clean_up = _clean_up(run, rows, point)
    if point is None or not clean_up:
        return ""
    causes = _causes(run, rows)
    ordered = sorted(filter(kind_of, rows), key=lambda name: rows[name].number)
    failed = [name for name in ordered if rows[name].number in causes or name == CANCEL]
    starts = [*(name for name in failed if kind_of(name) == "step"), *clean_up, *failed]
    start = next((name for name in starts if name in rows), clean_up[0])
    return (
        f"run {id_!r} has done {labels(clean_up)} while it handled its failure, which may have "
        "taken earlier steps back. Name the first step to repeat, and the steps from "
        f"there on get new request IDs. Or continue from the failure with retry({start!r})"
    )


def _spent(id_: str, name: str, link: Link) -> commands.Command:
    """Return the write after which no call matches a link, so its repeat gets another name."""
    return link_write(id_, name, link._replace(content="spent call", arguments=None))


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
    point = _failure_point(run, rows)
    clean_up = _clean_up(run, rows, point)
    if step and step not in rows and step not in clean_up:  # a tell has no row
        steps = ", ".join(name for name in rows if kind_of(name) == "step")
        raise UsageError(f"run {id_!r} has no step {step!r}: it has {steps[:300] or 'none'}")
    last = max((row.number for row in rows.values()), default=0)
    first = rows[step].number if step in rows else last + 1
    causes = _causes(run, rows)
    # The clean-up may have taken back what the steps before the failure did under their old IDs.
    renews = bool(clean_up) and step != CANCEL and first not in causes and first <= (point or 0)
    timeouts = [row for n, row in rows.items() if row.number in causes and kind_of(n) == "timer"]

    def delete(name: str) -> commands.Command:
        return commands.delete(step_key(id_, name), STEPS)

    groups = [[step_write(id_, AGAIN, StepRow(last, now_ms, 0, "", codec.encode_value(None)))]]
    groups += [[delete(name)] for name in rows if name.startswith((FAILED, ENDING))]
    # The undo of a child has no step.
    groups += [[delete(n)] for n in rows if n.startswith(UNDO) and n.removeprefix(UNDO) not in rows]
    tells = _tells(rows) if renews else ()
    groups += [[_spent(id_, name, link)] for name, link, at in tells if at.after_result >= first]
    kept = dict(rows)
    final = {step, *clean_up[:1]} if step else set[str]()
    final_writes: list[commands.Command] = []
    for name in filter(kind_of, rows):
        row = rows[name]
        undo = rows.get(UNDO + name)
        writes: list[commands.Command] = []
        is_undone = undo is not None and undo.error is None
        if undo is not None:
            writes.append(delete(UNDO + name))
        link = link_of(rows.get(LINK + name))
        is_repeated = kind_of(name) == "step" and row.number >= first
        if is_repeated and renews and link and not link.child:
            writes.append(_spent(id_, name, link))
        # With its old request ID, a call would get the result of its finished child.
        if is_undone or (is_repeated and (renews or (link and row.error is None))):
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
        if name in final:
            final_writes += writes
        elif writes:
            groups.append(writes)
    # A repeat of the call needs `step`, and a step of the clean-up to decide in the same way.
    groups += [final_writes] if final_writes else []
    reads = last_reads(rows, rows.keys() - kept)
    return [groups[0], *([delete(name)] for name in reads), *groups[1:]]


def acceptance(id_: str, rows: Mapping[str, StepRow], now_ms: int) -> commands.Command:
    """Return the write that lets a run go on with the results it has, despite other arguments."""
    last = max((row.number for row in rows.values()), default=0)
    return step_write(id_, ACCEPTED, StepRow(last, now_ms, 0, "", codec.encode_value(None)))


def steps_of(machine: Machine, id_: str) -> dict[str, StepRow]:
    """Return all rows of a run's journal, by name."""
    return dict(steps_under(machine, id_))
