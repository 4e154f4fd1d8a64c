"""Lets an operation that consists of several commands honour a request ID."""

from collections.abc import Awaitable, Callable
from typing import Any

from quorate.hosts.operations.call import Call
lazy from quorate.core.calls.retry import OutcomeTracker


async def unless_finished[T: (int, bool)](
    call: Call, thing: str, work: Callable[..., Awaitable[T]]
) -> T:
    """Return `work(timeout=)`, or the result of a finished request with the same ID on `thing`.

    A request that did not finish runs again, so `work` must be safe to repeat.
    """
    if call.request_id is None:
        return await work(timeout=call.timeout)
    group = call.group
    await group.read_point("linearizable", call.timeout)
    known: Any = group.once.known_first(thing, call.request_id)
    if known is not None:
        return known
    result = await work(timeout=call.timeout)
    with OutcomeTracker(may_be_applied=True):
        return await group.once.first(thing, call.request_id, result, call.timeout)
