"""Pauses an agent for a move, and checkpoints its in-memory state.

A running turn may finish within the move's timeout. A stream or a shared turn that takes longer is
rolled back in time for the move, and its caller gets an error. Where possible, other messages are
handled while the move waits.
"""

import asyncio
import math
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import Fenced, LimitExceeded, Timeout
from quorate.core.system.tasks import resolve
from quorate.core.values import codec
from quorate.hosts.agents.activation.mailbox import deadline_of
from quorate.hosts.agents.model.lifecycle import NO_MOVE, PAUSED, PAUSING, Status

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.model.message import Message
    from quorate.hosts.agents.model.turn import Turn

STREAMS_SHARE: Final = 0.8
"""The fraction of a move's timeout for which the agent's streams and shared turns may continue."""
HAND_OVER_S: Final = 2.0
"""The time that a move or a removal reserves for the handover after the running work."""
PAUSE_S: Final = 10.0
"""The longest time for which a move delays a message while it waits for shared turns."""
PAUSE_MIN_S: Final = 0.05
"""Quick shared turns get this long to finish, however urgent the waiting messages are."""
CHECKPOINT_BYTES_MAX: Final = 8 * 1024 * 1024


def work_time_s(timeout_s: float) -> float:
    """Return how much of a timeout running steps and handlers may use."""
    return max(STREAMS_SHARE * timeout_s, timeout_s - HAND_OVER_S)


async def wait_streams(activation: Activation, until: float) -> None:
    """Wait until the agent has no open stream, or until `until`.

    Other turns continue while only shared turns stream. After an exclusive stream, no turn starts.
    """
    now = activation.host.now
    try:
        while (streams := activation.streams()) and (left_s := until - now()) > 0:
            turn = streams[0]
            activation.advance_move(NO_MOVE if turn.shared else PAUSING)
            await asyncio.wait([_ended(activation, turn)], timeout=left_s)
    except asyncio.CancelledError:
        if activation.move is PAUSING:  # another move may have gone further meanwhile
            activation.advance_move(NO_MOVE)
        raise


def _ended(activation: Activation, turn: Turn) -> asyncio.Future[None]:
    ended = activation.host.context.loop.create_future()
    turn.on_closed.append(partial(ended.set_result, None))
    return ended


async def stand_still(
    activation: Activation, until: float, *, streams_until: float, interrupts: bool
) -> None:
    """Pause the agent and wait until no turn runs. Raises `Timeout`, `Fenced`.

    At `streams_until`, open streams and shared turns are ended if `interrupts` is true. Otherwise
    the move fails.
    """
    now = activation.host.now
    while not await _quiesce(activation, streams_until) and now() < streams_until:
        # The shared turns outlast what callers can wait, so serve the callers meanwhile.
        ended = [_ended(activation, turn) for turn in activation.shared_turns]
        activation.advance_move(NO_MOVE)
        await asyncio.wait(ended, timeout=streams_until - now())
    # A last short pause lets the quick shared turns finish.
    if not await _quiesce(activation, now() + (until - now()) / 8) and activation.long_turns():
        if interrupts:
            activation.end_streams("the agent is moving to another host")
        else:
            until = now()
    if not await _quiesce(activation, until, min_s=until - now()):
        what = "it has an open stream" if activation.streams() else "a turn ran too long"
        raise Timeout(f"agent {activation.name!r}: {what}, and it was not moved")
    if activation.status is not Status.ACTIVE:
        raise Fenced(f"agent {activation.name!r} is {activation.status.value}")
    activation.advance_move(PAUSED)


async def _quiesce(activation: Activation, until: float, min_s: float = PAUSE_MIN_S) -> bool:
    """Pause until no turn runs, and return True.

    Give up at `until`, or after `min_s` if shared turns delay other messages too much.
    """
    now = activation.host.now
    earliest = now() + min_s
    left_s = min(min_s, until - now())
    arrivals = list(activation.queue)
    overdue_at = math.inf
    while True:
        activation.advance_move(PAUSING)
        if not activation.has_turns:
            return True
        await _wait_for_progress(activation, max(0.0, left_s), arrivals)
        if not activation.has_turns:
            continue
        overdue_at = min([overdue_at, *map(_overdue_at, arrivals)])
        arrivals.clear()
        if not activation.has_exclusive_turns and now() >= max(earliest, overdue_at):
            # That message may have left the mailbox since.
            overdue_at = min(map(_overdue_at, activation.queue), default=math.inf)
        if (left_s := min(until, max(earliest, _urgent_at(activation, overdue_at))) - now()) <= 0:
            return False


async def _wait_for_progress(
    activation: Activation, timeout_s: float, arrivals: list[Message]
) -> None:
    """Wait until a turn ends or a message arrives. Such messages are appended to `arrivals`."""
    loop = activation.host.context.loop
    progressed = loop.create_future()

    def on_progress(arrival: Message | None) -> None:
        if arrival is not None:
            arrivals.append(arrival)
        resolve(progressed)

    activation.on_progress = on_progress
    timer = loop.call_later(timeout_s, resolve, progressed)
    try:
        await progressed
    finally:
        timer.cancel()
        activation.on_progress = None


def _overdue_at(message: Message) -> float:
    """Return when a message has waited for half its time, or for `PAUSE_S`."""
    return message.came_at + min(PAUSE_S, (deadline_of(message) - message.came_at) / 2)


def _urgent_at(activation: Activation, overdue_at: float) -> float:
    """Return when shared turns have made a message overdue, or half filled the mailbox."""
    queue = activation.queue
    if activation.has_exclusive_turns or not queue:
        return math.inf
    return -math.inf if 2 * len(queue) >= activation.mailbox.capacity else overdue_at


async def checkpoint_of(activation: Activation | None, how: str) -> list[Any]:
    """Return [its epoch or False, the `on_checkpoint` value, `state.local`, the state token]."""
    if activation is None:
        return [False, b"", b"", b""]
    token = await activation.state.token()
    if how == "cold_start":
        return [False, b"", b"", token]
    value: Any = None
    if "on_checkpoint" in activation.cls.overrides:
        value = await activation.agent.on_checkpoint()
    data = codec.encode_value(value)
    local = codec.encode_value(activation.state.local.dump())
    if len(data) + len(local) > CHECKPOINT_BYTES_MAX:
        raise LimitExceeded(
            f"agent {activation.name!r}: its checkpoint has {len(data) + len(local)} bytes; the "
            f"limit is {CHECKPOINT_BYTES_MAX}: keep large things in self.state"
        )
    return [activation.epoch, data, local, token]
