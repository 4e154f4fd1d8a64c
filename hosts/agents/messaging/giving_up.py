"""The caller's side of calls that somebody gives up.

The law of this file: a turn that stops with its caller is asked to, once, and says how it ended; if
that is not heard within `STOPPED_S`, nobody knows. `terms.py` is the agent's side.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import (
    Cancelled,
    Fenced,
    OutcomeUnknown,
    Partitioned,
    QuorateError,
    Timeout,
)
from quorate.hosts.agents.messaging.call import Sent
from quorate.hosts.agents.messaging.outbox import Outbox
from quorate.hosts.agents.model import envelope as wire
from quorate.hosts.agents.model.turn import Turn

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.directory.directory import Directory
    from quorate.hosts.agents.model.environment import AgentWorld

STOPPED_S: Final = 1.0


class GivingUp:
    """One per host. `pending`: asks that other hosts are to answer."""

    def __init__(
        self,
        world: AgentWorld,
        here: dict[str, Activation],
        pending: dict[int, Sent],
        outbox: Outbox,
        directory: Directory,
    ) -> None:
        self._directory = directory
        self._world = world
        self._clock = world.group.clock.monotonic
        self._deadlines = world.group.deadlines
        self._create_future = world.loop.create_future
        self._host_id = world.host_id
        self._here = here
        self._pending = pending
        self._outbox = outbox

    def put_off(self, message: Sent, wait_s: float) -> None:
        """Its deadline is so far from now."""
        if message.bucket is not None:
            message.bucket.pop(message, None)
        message.deadline = self._clock() + wait_s
        message.bucket = self._deadlines.add(message.deadline, message)

    def stop_turn(self, message: Sent, why: str) -> asyncio.Future[Any]:
        """Have its turn ended and rolled back. Returns what is done when it has ended: `Cancelled`,
        or its answer if that was on its way; `OutcomeUnknown` if that is not heard in time."""
        future = message.future
        if future is None or future.done():
            future = message.future = self._create_future()
        future.add_done_callback(nobody_heard)
        if message.stopping or message.ended:
            return future
        message.stopping = True
        self.put_off(message, STOPPED_S)
        activation = self._here.get(message.target)
        if message.id in self._pending:
            envelope = [wire.CANCEL, message.id, message.target, self._host_id, 0, why]
            self.tell_host_of(message, envelope)
        elif activation is not None:
            activation.cancel(message, why)
        else:
            message.fail(Cancelled(f"agent {message.target!r}, {message.method}: {why}"))
        return future

    def late_error(self, message: Sent, what: str) -> QuorateError:
        """Return the error for a call that is still on this host at its deadline."""
        activation = self._here.get(message.target)
        turn = None if activation is None else activation.turn_of(message)
        if turn is not None and (turn.started_at or not turn.shared):
            return OutcomeUnknown(f"{what}: it was still running at the deadline")
        if self._world.cut_off():
            return Partitioned(f"{what}: this host reaches no majority; it was not handled")
        if reason := self._directory.missing_class(message.target):
            return Timeout(f"{what}: the call was not handled because {reason}")
        return Timeout(f"{what}: it was not begun by the deadline and will not be")

    def end_with(self, turn: Turn, message: Sent) -> None:
        """The turn that asked is over; if it was stopped, so is what it still asks."""
        if turn.stopped is not None and not message.ended:
            self.stop_turn(message, "the turn that asked was stopped")

    def tell_host_of(self, message: Sent, envelope: wire.Envelope) -> None:
        """Send something to the host that handles it."""
        self._outbox.add(message.peer, envelope)

    def on_terms(self, peer: str, id_: int, timeout_ms: int, stops: bool) -> None:
        """What the method of an ask says of its calls."""
        message = self._pending.get(id_)
        if message is not None:
            message.stops = stops
            if timeout_ms:
                message.allow(timeout_ms / 1000)
        elif stops:  # whoever asked gave up before this came
            why = "its caller waits no longer"
            self._outbox.add(peer, [wire.CANCEL, id_, "", self._host_id, 0, why])


def nobody_heard(future: asyncio.Future[Any]) -> None:
    """Whoever gave up need not look at how it ended."""
    if not future.cancelled():
        future.exception()


def end_asks(activation: Activation) -> None:
    """No deadline ends what this host asks its own agents any more."""
    what = f"agent {activation.name!r}"
    for turn in (activation.turn, *activation.shared_turns):
        if turn is not None and turn.message.future is not None:
            turn.message.fail(OutcomeUnknown(f"{what}: the host stopped while it was handled"))
    for message in activation.queue:
        if message.future is not None:
            message.fail(Fenced(f"{what}: its host stopped"))
