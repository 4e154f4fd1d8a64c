"""Keeps a call from passing a tell that only the commit of the running turn will send.

That commit waits for the turn. So a call that the turn awaits is refused, and the call of a
background task waits for the end of the turn.
"""

import asyncio
from collections import deque
from functools import partial
from typing import Any, Final, Protocol, cast

from quorate.core.errors import UsageError
from quorate.core.system.tasks import resolve
from quorate.hosts.agents.model.turn import PREPARING, RUNNING, Turn

CHECK_FIRST_S: Final = 0.001
CHECK_MAX_S: Final = 0.1
"""The pauses between two looks at who awaits a call, because asyncio reports no change of that."""


class _RunningActivation(Protocol):
    """What this module needs of `Activation`, which a client does not import."""

    host: Any
    loop_task: asyncio.Task[None] | None


def _is_running(turn: Turn) -> bool:
    return turn.phase in (PREPARING, RUNNING)


def check_no_deferred_tell(turn: Turn | None, target: str, what: str) -> None:
    """Raise `UsageError` if a turn is still running, and has deferred a tell to an agent."""
    if turn is not None and _is_running(turn) and (method := (turn.recipients or {}).get(target)):
        raise UsageError(
            f"agent {target!r}: {what} cannot follow this turn's tell {method!r}, which is sent "
            f"only when the turn commits. Make that call before the tell, or await {method}() "
            'instead of telling it. Or give the tell delivery="at_most_once" to send it at once, '
            'or delivery="exactly_once" to let later calls pass it'
        )


async def wait_for_deferred_tell(turn: Turn | None, target: str, timeout_s: float | None) -> None:
    """Delay the call of a background task until the turn that has told its agent is over.

    The wait ends early if the turn awaits the task, or at the call's timeout, because the turn may
    be waiting through an event or a queue. `check_no_deferred_tell` then refuses the call.
    """
    if turn is None or not (turn.recipients or {}).get(target):
        return
    if not (_is_running(turn) or turn.delayed_calls):  # the outbox keeps the order
        return
    activation = cast(_RunningActivation, turn.activation)
    context = activation.host.context
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    if loop is not context.loop or task is None or _is_awaited(task, activation.loop_task):
        return
    closed: asyncio.Future[None] = loop.create_future()
    turn.on_closed.append(partial(resolve, closed))
    until = loop.time() + (timeout_s or context.settings.timeout_s)
    pause_s = CHECK_FIRST_S
    delayed = turn.delayed_calls = turn.delayed_calls or deque()
    delayed.append(closed)
    try:
        while not turn.closed:
            if (left_s := until - loop.time()) <= 0 or _is_awaited(task, activation.loop_task):
                return
            await asyncio.wait([closed], timeout=min(pause_s, left_s))
            pause_s = min(2 * pause_s, CHECK_MAX_S)
        while delayed[0] is not closed:  # noqa: ASYNC110 - the earlier calls have been woken
            await asyncio.sleep(0)
    finally:
        delayed.remove(closed)


def _is_awaited(task: asyncio.Future[Any], by: asyncio.Future[Any] | None) -> bool:
    """Return whether `by` is the task or awaits it, also through `gather` or a task group."""
    waiters = [task]
    for waiter in waiters:  # `asyncio.capture_call_graph` would copy stacks, and not end in a cycle
        if waiter is by:
            return True
        more: set[asyncio.Future[Any]] = getattr(waiter, "_asyncio_awaited_by", None) or set()
        waiters += [other for other in more if other not in waiters]
    return False
