"""The step and undo functions of generated programs. Each call is recorded in the history."""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import timedelta

from quorate.chaos.selftest.programs.calls import make_call
from quorate.chaos.selftest.programs.history import HISTORIES, Attempt, History
from quorate.hosts.agents.model.durable import request_id

UNDO_S = 0.02
Write = Callable[[str, str], Awaitable[None]]
"""Appends an entry to the list with this key in the agent's state."""


class PlannedError(Exception):
    """A failure that the program calls for."""


async def work(
    seed: int, round_: int, label: str, _: timedelta | int, write: Write | None = None
) -> str:
    """Do a step. Return a token that no other attempt returns."""
    history = HISTORIES[seed]
    step = history.steps[label]
    attempt = history.begin_attempt(step, round_, request_id.get())
    if write is not None:
        await write(attempt.token, f"written/{seed}")
    if step.call:
        await make_call(history, step.call, attempt.key)
    await _finish(history, attempt, step.seconds, step.failures)
    return attempt.token


async def undo(token: str, write: Write | None = None) -> None:
    """Undo the step that returned `token`."""
    seed = int(token.partition(":")[0])
    history = HISTORIES[seed]
    done = history.attempt_of(token)
    attempt = history.begin_attempt(done.step, done.round, request_id.get(), token)
    if write is not None:
        await write(f"undo {token}", f"written/{seed}")
    await _finish(history, attempt, UNDO_S, 0 if history.undo_repaired else done.step.undo_failures)


async def _finish(history: History, attempt: Attempt, seconds: float, failures: int) -> None:
    name = f"{'undo' if attempt.undoes else 'do'} {attempt.token}"
    try:
        if seconds:
            await asyncio.sleep(seconds)
    except asyncio.CancelledError:
        history.note(f"    {name} is interrupted")
        raise
    failed = sum(
        one.raised_at is not None
        for one in history.attempts
        if one.step is attempt.step and (one.round, one.undoes) == (attempt.round, attempt.undoes)
    )
    if failed < failures:
        attempt.raised_at = history.now
        history.note(f"    {name} raises")
        raise PlannedError(attempt.token)
    attempt.returned = history.note(f"    {name} returns")
