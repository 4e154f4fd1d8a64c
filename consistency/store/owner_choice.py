"""Chooses the owner that serves a call on a host that does not own the key.

A read can go to several owners, so it moves on when one goes silent. An update can go to only one,
so it waits until an owner is known to answer.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from quorate.consistency.store.context import StoreContext
from quorate.core.errors import NotCommitted, QuorateError, Unavailable

CHECK_EVERY_S: Final = 0.05
"""How often a waiting call checks whether its owner has gone silent."""
ALL_SILENT_S: Final = 1.0
"""After all owners have been silent for this long, an update that needs none is stored locally."""


async def first_answer[T](
    plane: StoreContext, peers: Sequence[str], read: Callable[[str], Awaitable[T]]
) -> T:
    """Return the first result of `read(peer)`, which must have a deadline and change nothing.

    The next peer is asked when all earlier ones have failed or gone silent. A silent peer's request
    stays open, because that peer may only be slow.

    Raises:
        Unavailable: No peer answered. This is the last peer's error.
    """

    async def attempt(peer: str) -> T | QuorateError:
        try:
            return await read(peer)
        except QuorateError as error:
            return error

    timeouts = plane.timeouts
    waiting = list(peers)
    asked: dict[asyncio.Task[T | QuorateError], str] = {}
    last: Unavailable = NotCommitted("no owner is reachable")
    try:
        while waiting or asked:
            while waiting and all(map(timeouts.is_silent, asked.values())):
                peer = waiting.pop(0)
                asked[plane.spawn(attempt(peer), f"read from {peer}")] = peer
            done, _ = await asyncio.wait(
                asked, timeout=CHECK_EVERY_S, return_when=asyncio.FIRST_COMPLETED
            )
            for task in [task for task in asked if task in done]:
                del asked[task]
                if task.cancelled():
                    plane.check()
                match task.result():
                    case Unavailable() as error:
                        last = error
                    case QuorateError() as error:
                        raise error
                    case answer:
                        return answer
            if not done:
                # The others are pinged too, so that several silent owners cost only one wait.
                for peer in (*asked.values(), *waiting):
                    timeouts.ping(peer)
    finally:
        for task in asked:
            task.cancel()
    raise last


async def wait_for_answer[T](
    plane: StoreContext,
    owners: Callable[[], Sequence[str]],
    read: Callable[[str], Awaitable[T]],
    until: float,
) -> T:
    """Like `first_answer`, but ask again until the deadline while a reachable owner refuses.

    An owner refuses for a moment when it is starting, or fetching its keys. The subclasses of
    `NotCommitted` report other causes, such as overload, and are raised at once.
    """
    while True:
        try:
            return await first_answer(plane, owners(), read)
        except NotCommitted as error:
            has_time = plane.left(until) > 2 * CHECK_EVERY_S  # for the pause and another attempt
            if type(error) is not NotCommitted or not owners() or not has_time:
                raise
        await plane.pause(CHECK_EVERY_S, until)


async def answering_owner(
    plane: StoreContext, owners: Sequence[str], until: float, *, needed: bool
) -> str | None:
    """Return the nearest of `owners` that has just answered, and ping them if none has.

    Args:
        plane: This host's store context.
        owners: The candidates.
        until: The deadline, in monotonic seconds.
        needed: Whether to wait for silent owners for as long as their links are up.

    Returns:
        The owner, or None if none is reachable.

    Raises:
        NotCommitted: None had answered by the deadline.
    """
    timeouts = plane.timeouts
    late_at = plane.after(CHECK_EVERY_S)
    while peers := plane.nearest(owners):
        late = plane.now() >= late_at
        # An owner behind a busy link is a better choice than one with a stalled disk.
        preferred = [peer for peer in peers if peer not in timeouts.stalled]
        if all(timeouts.is_silent(peer, ALL_SILENT_S) for peer in preferred):
            preferred = peers
        # An update cannot be taken back, so a reliable owner is worth the wait for its ping.
        working = [peer for peer in preferred if not timeouts.has_failed(peer)]
        preferred = [peer for peer in working if not timeouts.is_silent(peer)] or preferred
        for peer in preferred if late else preferred[:1]:
            # If not even a ping can be sent, the update fails in the same way, with the reason.
            if timeouts.is_answering(peer) or not timeouts.ping(peer):
                return peer
        if not needed and all(timeouts.is_silent(peer, ALL_SILENT_S) for peer in peers):
            return None
        if not plane.left(until):
            raise NotCommitted(
                f"none of the key's owners {', '.join(peers)} answered before the deadline; "
                "nothing was written"
            )
        if not await plane.notification.wait(plane.after(CHECK_EVERY_S, until)):
            plane.check()
    return None
