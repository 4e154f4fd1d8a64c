"""Delays background work instead of failing it: its refused or unanswered calls are sent again.

Steps, bodies, jobs and handlers mark their context. Only the outermost call of an operation resends
it, because only that call knows whether the user has set a timeout.

A turn that runs ahead of a commit puts its `OutputGate` in the same place, so the same calls wait
for that commit, and other callers pay for no second check.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextvars import ContextVar, Token
from functools import wraps
from itertools import count
from random import Random
from typing import Any, Final, NamedTuple, Protocol, cast

from quorate.core.calls.retry import DELAY_MAX_S, Backoff, OutcomeTracker, backoff_s
from quorate.core.errors import (
    Overloaded,
    RemovedFromCluster,
    StartFailed,
    Stopped,
    StorageFull,
    Unavailable,
)
from quorate.core.overload_errors import RAISED_IN, OverloadTimeout
from quorate.core.structures.tuples import maker
from quorate.core.system.fence import current_fence, write_in_flight

BACKOFF_FIRST_S: Final = 0.1
UNANSWERED_BACKOFF_MAX_S: Final = 1.0


class BackgroundWork(NamedTuple):
    """The source of jitter, and the event loop's time after which no call is sent again."""

    rng: Random
    until: float
    gate: OutputGate | None = None
    """That of the turn which does the work."""


class OutputGate(Protocol):
    """Holds back what a turn sends until the writes that it may have read are committed."""

    async def enter(self) -> None:
        """Wait for those writes, on any event loop. Raises `NotCommitted` if they are lost."""
        ...


_new_work: Final = maker(BackgroundWork)
call_context: Final = ContextVar[BackgroundWork | OutputGate | None](
    "quorate_background", default=None
)


def begin_background(rng: Random, limit_s: float | None = None) -> Token[Any]:
    """Mark the current context as background work, and return the token for `end_background`.

    Args:
        rng: The source of jitter.
        limit_s: The time limit of an attempt that can be retried. Its calls wait for only half of
            it, because exceeding the limit would use up the attempt, and a refusal does not.
    """
    until = asyncio.get_running_loop().time() + limit_s / 2 if limit_s else math.inf
    return call_context.set(_new_work((rng, until, _gate_in(call_context.get()))))


def _gate_in(context: BackgroundWork | OutputGate | None) -> OutputGate | None:
    return context.gate if isinstance(context, BackgroundWork) else context


def end_background(token: Token[Any]) -> None:
    """Undo a change of `call_context`."""
    try:
        call_context.reset(token)
    except ValueError:  # the coroutine is being closed from another context
        return


async def wait_for_earlier_turns() -> None:
    """Pass the caller's `OutputGate`, if it has one. Raises `NotCommitted`."""
    if (gate := _gate_in(call_context.get())) is not None:
        await gate.enter()


def forget_earlier_turns() -> None:
    """Let the calls of the current task pass the `OutputGate` that it has inherited, if any."""
    work = call_context.get()
    call_context.set(work._replace(gate=None) if isinstance(work, BackgroundWork) else None)


async def resend[R](call: Callable[..., Awaitable[R]], /, *args: Any, **options: Any) -> R:
    """Await a call. In background work, repeat it while it is refused for overload or space.

    The option `timeout` limits all attempts together. Without it, each has the default timeout, so
    any other failure still ends the call. The release of the caller's locks waits for the call.
    """
    if (fence := current_fence.get()) is not None and fence.pinned is None:
        with write_in_flight():
            return await resend(call, *args, **options)
    if (work := call_context.get()) is None:
        return await call(*args, **options)
    now = asyncio.get_running_loop().time
    timeout = options.get("timeout")
    began = now()
    refusals = count(1)
    token = call_context.set(None)
    try:
        if (gate := _gate_in(work)) is not None:
            await gate.enter()
        if not isinstance(work, BackgroundWork):
            return await call(*args, **options)
        while True:
            try:
                return await call(*args, **options)
            except (OverloadTimeout, StorageFull) as refusal:
                if isinstance(refusal, StorageFull) and refusal.retry_after is None:
                    raise  # only one disk is full, so the work can succeed on another host
                backoff = backoff_s(next(refusals), BACKOFF_FIRST_S, DELAY_MAX_S, work.rng.random())
                wait_s = (refusal.retry_after or 0.0) + backoff
                deadline = math.inf if timeout is None else began + timeout
                if _may_have_effects(refusal) or now() + wait_s >= min(deadline, work.until):
                    raise
                await asyncio.sleep(wait_s)
                if timeout is not None:
                    options["timeout"] = deadline - now()
                    if options["timeout"] <= 0:  # the event loop was busy
                        raise
    finally:
        end_background(token)


def _may_have_effects(refusal: Unavailable) -> bool:
    return refusal.outcome != "not_applied" or RAISED_IN in vars(refusal)


def resends_refusals[F: Callable[..., Awaitable[Any]]](method: F) -> F:
    """Apply `resend` to a method that is not an `Effect`."""

    @wraps(method)
    async def call(*args: Any, **options: Any) -> Any:
        if call_context.get() is None and current_fence.get() is None:
            return await method(*args, **options)
        return await resend(method, *args, **options)

    return cast(F, call)


async def until_answered[R](
    call: Callable[[], Awaitable[R]],
    *,
    has_timeout: bool = False,
    on_delay: Callable[[Unavailable], object] = lambda _: None,
    failed_in_method: Callable[[], bool] = lambda: False,
) -> R:
    """Repeat an idempotent call of a run until the cluster answers.

    Args:
        call: Makes the call, always under the same request ID.
        has_timeout: Whether the user has limited the call's time. Like a full queue, that ends the
            call only while it has certainly had no effect.
        on_delay: Gets each error after which the call is repeated.
        failed_in_method: Returns whether the user's own method has raised an error.

    Returns:
        The result of the call.

    Raises:
        QuorateError: The answer is an error, or the caller's host has stopped.
    """

    def gives_up(error: Unavailable) -> bool:
        has_timed_out = has_timeout and error.outcome == "not_applied"
        is_refused = has_timed_out or isinstance(error, Overloaded)
        return failed_in_method() or (is_refused and not outcome.may_be_applied)

    with OutcomeTracker() as outcome:
        backoff = Backoff(
            BACKOFF_FIRST_S,
            max_s=UNANSWERED_BACKOFF_MAX_S,
            unless=(Stopped, RemovedFromCluster, StartFailed),
            gives_up=gives_up,
            on_error=[outcome.record, on_delay],
        )
        while True:
            async with backoff:
                return await call()
