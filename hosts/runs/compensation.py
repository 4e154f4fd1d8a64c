"""Undoes the finished steps of a run that failed or was cancelled, the last one first.

The journal decides which steps those are. Each undo is recorded like a step, so it is done once.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.retry import Retry
from quorate.core.errors import NotFound, Refused
from quorate.core.values import codec, typed
from quorate.core.values.typed.results import answer_reader, check_result
from quorate.core.values.typed.type_hints import function_hints
from quorate.hosts.agents.model.log_context import working
from quorate.hosts.runs.child_links import Link, links_of
from quorate.hosts.runs.function_refs import NAMELESS, resolve
from quorate.hosts.runs.rows import UNDO, StepRow, kind_of, stored_run, with_failed_undos
from quorate.hosts.runs.run_handle_service import RunHandleService
from quorate.hosts.runs.step_runner import RunningStep, StepRunner
from quorate.hosts.runs.steps import StepCall
from quorate.hosts.runs.watch import find_run

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.runs.journal import Journal

RETRY: Final = Retry(8, delay=0.5, delay_max=30)
ATTEMPT_MAX_S: Final = 3600.0


def steps_to_undo(journal: Journal, asked: Mapping[str, StepCall]) -> list[str]:
    """Return the finished steps that have an undo, the last one first.

    Args:
        journal: The run.
        asked: The steps with an undo that the body asked for in this execution.
    """
    found = [
        (row.number, name)
        for name, row in journal.steps.items()
        if kind_of(name) == "step" and row.value and (row.undo or name in asked)
    ]
    return [name for _, name in sorted(found, reverse=True)]


def _children_to_undo(activation: Activation, work: StepRunner) -> dict[str, StepCall]:
    """Return an undo for each attached child that is not undone, so that the parent shows it.

    Only the `cancel()` of the parent starts the undo of a child that waits for a person.
    """
    group = activation.group
    journal = work.children.journal

    async def undo(link: Link, child: RunHandleService) -> None:
        run = stored_run(group.machine, child.id)
        waits = run is not None and run.undo_waits
        if waits or link.retries < journal.run.retries:  # or its undo has only just failed
            await child.cancel({})
            if waits and run and run.key and run.key == journal.run.key:
                return  # it may need the slot that the parent holds
            await work.children.wait_ended(child.id)
        if child.not_undone():
            raise Refused(child.describe()["error"])

    return {
        f"child {link.child}": StepCall(undo, (link, child), is_internal=True)
        for _, link in links_of(group.machine, journal.id)
        if not link.detached and (child := RunHandleService(group, link.child)).not_undone()
        if journal.run.cancelled or not find_run(group, link.child)[1].undo_waits
    }


async def undo_steps(
    activation: Activation,
    journal: Journal,
    work: StepRunner,
    asked: Mapping[str, StepCall],
    failure: list[Any],
) -> list[Any]:
    """Undo what has not been undone yet.

    Returns:
        The run's failure, whose text also names each step that could not be undone.

    Raises:
        Fenced: The agent has left this host.
    """
    failed: dict[str, str] = {}
    children = _children_to_undo(activation, work)
    for name in [*children, *steps_to_undo(journal, asked)]:
        kept = journal.steps.get(UNDO + name)
        if kept is None:
            call = children.get(name) or _call(activation, work, name, asked.get(name))
            with working(activation, "", journal.run.carried):
                check = partial(check_result, answer_reader(call.fn))
                job = RunningStep(UNDO + name, call, check, partial(_row, journal, name))
                work.undoing = job
                kept = await work.do(job)
                work.release(job)
        if kept is not None and kept.error is not None:
            failed[name] = kept.error[1]
    return with_failed_undos(failure, failed)


def _row(journal: Journal, name: str, value: bytes, error: list[Any] | None) -> StepRow:
    return journal.plain_row(value, name)._replace(error=error)


def _call(activation: Activation, work: StepRunner, name: str, asked: StepCall | None) -> StepCall:
    journal = work.children.journal
    row = journal.steps[name]
    if row.error is not None and name not in work.unstored_results:
        return StepCall(_without_result)
    undo = resolve(activation, row.undo) if asked is None else asked.undo
    if undo is None:
        return StepCall(_missing, (row.undo,))
    fn = resolve(activation, row.fn) if asked is None else asked.fn
    result = (
        work.unstored_results[name] if row.error else _result(journal.load(row.value), fn, undo)
    )
    return StepCall(undo, (result,), _retry(row, asked), ATTEMPT_MAX_S)


def _retry(row: StepRow, asked: StepCall | None) -> Retry:
    if asked is not None:
        return asked.undo_retry or RETRY
    if row.undo_retry is None:
        return RETRY
    tries, delay_s, delay_max_s = row.undo_retry
    return Retry(int(tries), delay=delay_s, delay_max=delay_max_s)


async def _without_result() -> None:
    raise NotFound("it had its effect, but its result could not be recorded; undo it by hand")


async def _missing(text: str) -> None:
    what = "a lambda or a closure that the code no longer reaches" if text == NAMELESS else text
    raise NotFound(f"its undo function is gone ({what}): deploy it, then call cancel() again")


def _result(data: bytes, fn: Callable[..., Any] | None, undo: Callable[..., Any]) -> Any:
    """Type the result as the step or the undo declares it; leave it plain if neither fits."""
    with suppress(Exception):
        if fn is not None:
            reader = answer_reader(fn)
            return (
                codec.decode_value(data)
                if reader is None
                else reader(codec.decode_with_bytes(data))
            )
    with suppress(Exception):
        hint = next(hint for name, hint in function_hints(undo).items() if name != "return")
        if (reader := typed.reader(hint)) is not None:
            return reader(codec.decode_with_bytes(data))
    return codec.decode_value(data)
