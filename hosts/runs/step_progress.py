"""What a long step reports while it runs: its output, and the progress for its next attempt.

Saving returns at once, so that a plain function can do it from its thread. The newest value is
committed in the background, after the items that the step had emitted by then. The commit of the
step's result deletes it.
"""

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Any

from quorate.core.errors import UsageError
from quorate.core.values import codec
from quorate.core.values.stored_values import read_as
from quorate.core.values.typed.defaults import own_copy
from quorate.hosts.agents.model.repeated_attempts import idempotent_attempt
from quorate.hosts.runs.call_scopes import current_step
from quorate.hosts.runs.output import GATHER_S, StepOutput
from quorate.hosts.runs.rows import PROGRESS, STEPS, StepRow, step_key
from quorate.hosts.user_code.value_validation import VALUE_BYTES_MAX, encoded

if TYPE_CHECKING:
    from quorate.hosts.runs.children import Children


async def emit(piece: object) -> None:
    """Add an item to the run's stream, from inside a step.

    Readers on any host get it, now or later, from `run.pieces()` or from `async for` on the call.

    Args:
        piece: The item.

    Raises:
        UsageError: The call is outside a step, or the item cannot be encoded.
        LimitExceeded: The item or the stream is too large.
    """
    running = current_step.get()
    if running is None:
        raise UsageError("quorate.emit() can be called only inside a quorate.step()")
    await running.output.emit(piece)


def save_progress(value: object) -> None:
    """Save how far a step has got, for `saved_progress` in its next attempt.

    The call does not wait, and works in plain and async functions. A crash or a move can lose the
    values of about the last 50 ms, so the work since an earlier value must be safe to repeat.

    Args:
        value: A value that can be stored, such as a row number or a cursor.

    Raises:
        UsageError: The call is outside a step or in a method of the agent, its attempt has ended,
            or the value cannot be encoded.
        LimitExceeded: The value has over 1,000,000 bytes.
    """
    children, name, output = _attempt("quorate.save_progress()")
    data = encoded(value, "the progress of a step", VALUE_BYTES_MAX, marks_enums=True)
    row = StepRow(0, 0, 0, "", data, attempts=output.count)
    if work := idempotent_attempt():
        work.continue_from(data)
    children.own_loop.call(partial(_save, children, name, row, output))


def saved_progress(default: Any = None, *, type: Any = None) -> Any:
    """Return what an earlier attempt of this step has passed to `save_progress`.

    The items that the step had emitted up to that point remain in the run's output.

    Args:
        default: The result if nothing was saved.
        type: The type of the value, such as a dataclass.

    Returns:
        The last value, also after a crash, a move or `run.retry()`.

    Raises:
        UsageError: The call is outside a step or in a method of the agent.
        WrongType: The value does not fit `type`.
    """
    children, name, output = _attempt("quorate.saved_progress()")
    if (row := children.journal.steps.get(name)) is None:
        return own_copy(default)
    output.skip_to(row.attempts)
    if work := idempotent_attempt():
        work.continue_from(row.value)
    return read_as(codec.decode_with_bytes(row.value), type, "the progress of a step")


def _attempt(what: str) -> tuple[Children, str, StepOutput]:
    """Return the running step's run, the name of its row of progress, and its output."""
    step = current_step.get()
    if step is None or step.output.over:
        raise UsageError(f"{what} can be called only while an attempt of a quorate.step() runs")
    children, job, output, turn = step
    if turn is not None:
        raise UsageError(
            f"{what} cannot be called in a method of the agent, whose writes are rolled back with "
            "a failed attempt: make the step a function"
        )
    return children, PROGRESS + job.name, output


def _save(children: Children, name: str, row: StepRow, output: StepOutput) -> None:
    journal = children.journal

    async def write() -> bool:
        newest = journal.steps[name]
        await output.wait_kept()
        await journal.keep(STEPS, step_key(journal.id, name), newest.encode())
        await asyncio.sleep(GATHER_S)
        return journal.steps[name] is newest

    if not output.over:  # the attempt of a thread may have timed out meanwhile
        journal.steps[name] = row
        if name not in children.pending or children.pending[name].done():
            children.enqueue(name, write)
