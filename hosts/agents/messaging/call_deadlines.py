"""The agent's side of call timeouts and cancellation. `cancellation.py` is the caller's side.

A method can declare its timeout and cancellation policy with `quorate.options`. These terms are
sent to the caller when the ask is accepted. A stoppable ask is stopped when its caller cancels, or
when the caller's host disconnects.
"""

from typing import TYPE_CHECKING, Final

from quorate.core.errors import OutcomeUnknown, UsageError
from quorate.hosts.agents.activation.failed_turns import GUARANTEED
from quorate.hosts.agents.messaging.guaranteed_tells import Keepalive
from quorate.hosts.agents.messaging.outgoing_message import OutgoingMessage
from quorate.hosts.agents.messaging.proxy_types import is_stoppable
from quorate.hosts.agents.model import envelope as wire
from quorate.hosts.agents.model.generators import STREAM

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.messaging.forwarding import ForwardingTable
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.messaging.streams import Streams
    from quorate.hosts.agents.model.classes import Method
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.model.message import Message

NEVER_S: Final = 7 * 86_400.0
AS_ASKED: Final = 0
"""A timeout value that keeps the caller's own timeout."""


class CallDeadlines:
    """Applies the terms of one host's asks."""

    def __init__(
        self, context: AgentContext, parts: AgentParts, streams: Streams, forwards: ForwardingTable
    ) -> None:
        self._clock = context.group.clock.monotonic
        self._live = parts.activations.live
        self._streams = streams
        self._envelopes = parts.envelopes
        self._keepalive = Keepalive(context, parts.envelopes)
        self._forwards = forwards
        self._stoppable: dict[tuple[str, int], tuple[Activation, Message]] = {}
        """(the caller's host, the number of its ask) -> stoppable or background remote asks."""
        self.stopped = 0

    def agree(self, activation: Activation, message: Message) -> bool:
        """Apply the method's terms to an incoming ask. Returns False if it must not be queued."""
        method = activation.cls.methods.get(message.method)
        options = message.options or {}
        if GUARANTEED in options:
            self._keepalive.watch(activation, message)
        if method is None:
            return True
        if method.streams and options.get(GUARANTEED, 0) > 1:  # a tell's number, so nobody reads
            return True
        if method.durable is None and (method.streams != (STREAM in options) or "after" in options):
            how = "returns a stream: read it with `async for`"
            how = how if method.streams else "returns a single result: `await` it"
            message.fail(UsageError(f"agent {activation.name!r}: {method.name!r} {how}"))
            return False
        if method.streams:
            return self._agree_stream(activation, message, method)
        timeout_s = None if "timeout" in options or GUARANTEED in options else method.timeout_s
        wanted = message.stops
        if method.on_cancel is not None:
            message.stops = is_stoppable(options, method)
        self.tell_terms(activation, message, timeout_s, changed=message.stops != wanted)
        return True

    def _agree_stream(self, activation: Activation, message: Message, method: Method) -> bool:
        """Open a stream. Its caller waits for each item as long as the turn may take to make
        one.
        """
        limit_s = method.timeout_s or activation.cls.cls.turn_timeout_s or 0.0
        reader = message.origin
        id_ = message.id
        assert reader is not None
        runs = self._streams.open(activation, message, method, limit_s)
        if not message.ended and not message.has_option("timeout"):
            timeout_s = limit_s or NEVER_S
            message.deadline = self._clock() + timeout_s
            self._envelopes.add(reader.host, [wire.TERMS, id_, int(timeout_s * 1000), True])
        return runs

    def tell_terms(
        self,
        activation: Activation,
        message: Message,
        timeout_s: float | None,
        *,
        changed: bool = False,
    ) -> None:
        """Send the caller any terms that differ from its request, and register for cancellation."""
        if isinstance(message, OutgoingMessage):
            if timeout_s is not None:
                message.allow(timeout_s)
            return
        if message.origin is None:
            return
        host = message.origin.host
        if timeout_s is not None or changed:
            timeout_ms = AS_ASKED
            if timeout_s is not None:
                timeout_ms = max(1, int(timeout_s * 1000))
                message.deadline = self._clock() + timeout_s
            self._envelopes.add(host, [wire.TERMS, message.id, timeout_ms, message.stops])
        if message.stops or message.until:
            self._stoppable[host, message.id] = activation, message
            message.on_end = lambda _: self._stoppable.pop((host, message.id), None)

    def on_cancel(self, parts: wire.Envelope) -> None:
        """Handle a caller's cancellation, and forward it if the agent has moved."""
        _, id_, target, origin, hops, why = parts
        if self._streams.leave(origin, id_, why):
            return
        if (origin, id_) in self._stoppable:
            activation, message = self._stoppable[origin, id_]
            if self._live.get(activation.name) is activation:
                self._stop(activation, message, why)
                return
        forward = self._forwards.of_flush(target, 0)
        if forward is not None and hops < wire.HOPS_MAX:
            self._envelopes.add(forward.host, [wire.CANCEL, id_, target, origin, hops + 1, why])

    def on_peer_down(self, peer: str) -> None:
        """Stop the streams and the stoppable asks of a disconnected host."""
        self._streams.on_peer_down(peer)
        why = f"the caller's host {peer!r} cannot be reached"
        for (host, _), (activation, message) in list(self._stoppable.items()):
            if host == peer:
                # The caller has not cancelled, and may get the error through a relay.
                if message.stops:
                    what = f"agent {activation.name!r}, {message.method}"
                    message.fail(OutcomeUnknown(f"{what}: {why}"))
                self._stop(activation, message, why)

    def _stop(self, activation: Activation, message: Message, why: str) -> None:
        message.until = 0.0  # nobody waits for it, so it expires at its deadline
        if message.stops:
            self.stopped += 1
            activation.cancel(message, why)

    def sweep(self) -> None:
        """Forget asks that were forwarded."""
        for key, (activation, _) in list(self._stoppable.items()):
            if self._live.get(activation.name) is not activation:
                del self._stoppable[key]

    def statistics(self) -> dict[str, object]:
        return {"stopped_total": self.stopped}
