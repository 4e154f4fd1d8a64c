"""Lets a step that runs beside an agent's mailbox write to the agent's state."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

from quorate.core.errors import Fenced, Unavailable

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation

ATTEMPTS_MAX: Final = 1000
BACKOFF_S: Final = 0.5


def in_turn(
    activation: Activation, label: str, work: Callable[[], Awaitable[object]]
) -> asyncio.Future[BaseException | None]:
    """Queue idempotent `work` as a turn, and retry it while the cluster is unavailable.

    Returns:
        A future for the error, or for None once the turn has committed. The work goes on if the
        future is cancelled or never awaited.
    """
    world = activation.host.world
    ended: asyncio.Future[BaseException | None] = world.loop.create_future()
    attempts, began = 0, False

    async def turn(_: object) -> None:
        nonlocal began
        await activation.state.settled()
        began = True
        await work()

    def post() -> None:
        nonlocal attempts, began
        attempts, began = attempts + 1, False
        try:
            activation.post(turn, label=label, done=on_end)
        except Fenced as error:
            on_end(error)

    def on_end(error: BaseException | None) -> None:
        transient = error is not None and (not began or isinstance(error, Unavailable))
        if transient and activation.alive and attempts < ATTEMPTS_MAX:
            world.group.scheduler.call_later(BACKOFF_S, post)
        elif not ended.done():
            ended.set_result(error)

    post()
    return ended
