"""Sends the claims of a lock's holder with its asks, and follows each ask until its turn has ended.

`activation/caller_fence.py` is the receiving side, and `core/group/borrowed_claims.py` explains
what a release does about the asks that are unfinished.
"""

import asyncio
from typing import TYPE_CHECKING, Any, cast

from quorate.core.errors import QuorateError, Unavailable
from quorate.core.system.fence import Fence, GroupIdentity, current_fence
from quorate.hosts.agents.activation.caller_fence import LEFT_ASKS
from quorate.hosts.agents.model.message import LEAVES_ASKS

if TYPE_CHECKING:
    from quorate.hosts.agents.messaging.ask_retry import AskHandle


def begin_ask(cluster: GroupIdentity, options: dict[str, Any] | None) -> Fence | None:
    """Return the fence that an ask of the running code must carry, and count the ask as unfinished.

    Raises `LockLost` for a known loss, unless only the agent can tell that the ask is no repeat.
    """
    fence = current_fence.get()
    fence = fence and fence.begin_ask(cluster)
    if fence and fence.lost and not (options and "request_id" in options):
        fence.end_ask()
        raise fence.error()
    return fence


def follow_ask(fence: Fence, ask: AskHandle) -> None:
    """Count an ask as finished once its outcome shows that nothing carries its claims any more."""

    def on_done(reply: asyncio.Future[Any]) -> None:
        if reply.cancelled():
            return
        error = cast(Any, reply)._exception  # `exception()` would silence an error that nobody gets
        if not (_may_continue(error) if error else ask.flags & LEAVES_ASKS):
            fence.end_ask()

    assert ask.future is not None
    ask.future.add_done_callback(on_done)


def _may_continue(error: BaseException) -> bool:
    is_unknown = isinstance(error, Unavailable) and error.outcome != "not_applied"
    return is_unknown or not isinstance(error, QuorateError) or LEFT_ASKS in vars(error)
