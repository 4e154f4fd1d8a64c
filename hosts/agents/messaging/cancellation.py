"""The caller's side of cancellation. `call_deadlines.py` is the agent's side.

The caller requests the stop once, and the agent's host reports the outcome. Without a report within
`STOPPED_S`, the outcome is unknown.
"""

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import (
    Cancelled,
    Fenced,
    OutcomeUnknown,
    Partitioned,
    QuorateError,
    Timeout,
)
from quorate.core.system.tasks import retrieve_error
from quorate.hosts.agents.messaging.outgoing_message import OutgoingMessage
from quorate.hosts.agents.model import envelope as wire
from quorate.hosts.agents.model.generators import STREAM
from quorate.hosts.agents.model.turn import Turn

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.model.context import AgentContext

STOPPED_S: Final = 1.0


@dataclass(eq=False, repr=False)
class CallCanceller:
    """Cancels the calls of one host. `pending` has the asks that other hosts must answer."""

    context: AgentContext
    parts: AgentParts
    pending: dict[int, OutgoingMessage]

    def put_off(self, message: OutgoingMessage, wait_s: float) -> None:
        """Set the message's deadline to `wait_s` from now."""
        if message.bucket is not None:
            message.bucket.pop(message, None)
        message.deadline = self.context.group.clock.monotonic() + wait_s
        message.bucket = self.context.group.deadlines.add(message.deadline, message)

    def stop_turn(self, message: OutgoingMessage, why: str) -> asyncio.Future[Any]:
        """Stop and roll back the message's turn, and return a future for the outcome.

        The future gives `Cancelled`, the reply if that was already sent, or `OutcomeUnknown` if no
        report arrives in time.
        """
        future = message.future
        if future is None or future.done():
            future = message.future = self.context.loop.create_future()
        future.add_done_callback(retrieve_error)
        if message.stopping or message.ended:
            return future
        message.stopping = True
        self.put_off(message, STOPPED_S)
        activation = self.parts.activations.live.get(message.target)
        if message.id in self.pending:
            if why != wire.DISCONNECTED and {STREAM, "kept_s"}.issubset(message.options or ()):
                why += wire.ABANDONED  # only this reader has the request ID that retry= generated
            envelope = [wire.CANCEL, message.id, message.target, self.context.host_id, 0, why]
            self.tell_host_of(message, envelope)
        elif activation is not None:
            activation.cancel(message, why)
        else:
            message.fail(Cancelled(f"{message.label}: {why}"))
        return future

    def late_error(self, message: OutgoingMessage, what: str) -> QuorateError:
        """Return the error for a call that is still on this host at its deadline."""
        activation = self.parts.activations.live.get(message.target)
        turn = None if activation is None else activation.turn_of(message)
        if turn is not None and (turn.started_at or not turn.shared):
            return OutcomeUnknown(f"{what}: it was still running at the deadline")
        if self.context.cut_off():
            return Partitioned(f"{what}: this host cannot reach a majority; it was not handled")
        if activation is not None and (refusal := activation.mailbox.refusal_of(message)):
            return refusal
        if reason := self.parts.directory.why_unplaced(message.target):
            return Timeout(f"{what}: the call was not handled because {reason}")
        return Timeout(f"{what}: the call was not started by the deadline, and will not run")

    def end_with(self, turn: Turn, message: OutgoingMessage) -> None:
        """Stop an ask if the turn that sent it was stopped."""
        if turn.stopped is not None and not message.ended:
            self.stop_turn(message, "the turn that asked was stopped")

    def tell_host_of(self, message: OutgoingMessage, envelope: wire.Envelope) -> None:
        """Send an envelope to the host that handles the message."""
        self.parts.envelopes.add(message.peer, envelope)

    def on_terms(self, peer: str, id_: int, timeout_ms: int, stops: bool) -> None:
        """Apply the timeout and the cancellation policy that the called method declares."""
        message = self.pending.get(id_)
        if message is not None and not message.stopping:
            message.stops = stops
            if timeout_ms:
                message.allow(timeout_ms / 1000)
        else:  # the caller gave up before the terms arrived
            why = "its caller stopped waiting"
            self.parts.envelopes.add(peer, [wire.CANCEL, id_, "", self.context.host_id, 0, why])


def renewed(future: asyncio.Future[Any] | None) -> asyncio.Future[Any]:
    """Return a future for the outcome of a call. A cancelled task cancels the one it awaited."""
    if future is None or future.cancelled():
        future = asyncio.get_running_loop().create_future()
    future.add_done_callback(retrieve_error)
    return future


def end_asks(activation: Activation) -> None:
    """Fail this host's asks to a local agent at shutdown, when deadlines no longer fire."""
    what = f"agent {activation.name!r}"
    for turn in (*activation.exclusive_turns(), *activation.shared_turns):
        if turn.message.future is not None:
            turn.message.fail(
                OutcomeUnknown(f"{what}: the host stopped while the call was being handled")
            )
    for message in activation.queue:
        if message.future is not None:
            message.fail(Fenced(f"{what}: its host stopped"))
