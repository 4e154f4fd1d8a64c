"""An outgoing message of this host, from its creation to its outcome.

It ends by itself at its deadline. If the caller stops waiting before the turn starts, the message
is withdrawn.
"""

import asyncio
from collections.abc import Callable
from typing import Any, Protocol, cast

from quorate.core.errors import BreakerOpen, OutcomeUnknown, Overloaded
from quorate.core.group.loop_guard import fail_soon
from quorate.core.structures.histogram import Histogram
from quorate.core.values.typed.details import DecodedValue
from quorate.core.values.value_checks import are_simple
from quorate.hosts.agents.activation.failed_turns import was_attempt
from quorate.hosts.agents.messaging.breakers import Breakers
from quorate.hosts.agents.messaging.proxy_types import ProxyTypeInfo, is_stoppable
from quorate.hosts.agents.messaging.send_order import Route
from quorate.hosts.agents.model.classes import Method
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.agents.model.message import PATIENT, Message
from quorate.hosts.agents.model.signatures import read_answer
from quorate.hosts.agents.model.turn import Turn


class Caller(Protocol):
    """The component that sends this host's messages."""

    asks: int
    """The number of asks that are waiting for a reply."""
    latency: Histogram
    """The time from sending an ask to its outcome, excluding streams."""
    breakers: Breakers
    now: Callable[[], float]
    method_of: Callable[[str, str], Method | None]

    def on_late(self, message: OutgoingMessage, /) -> None:
        """Handle a message whose deadline has passed."""
        ...

    def forget(self, message: Message, /) -> None:
        """Stop tracking a message that is no longer in flight."""
        ...

    def put_off(self, message: OutgoingMessage, wait_s: float, /) -> None:
        """Set the message's deadline to `wait_s` from now."""
        ...

    def tell_host_of(self, message: OutgoingMessage, envelope: list[Any], /) -> None:
        """Send an envelope to the host that handles the message."""
        ...

    def stop_turn(self, message: OutgoingMessage, why: str, /) -> asyncio.Future[Any]:
        """Stop and roll back the message's turn. The future resolves when the turn has ended."""
        ...


class OutgoingMessage(Message):
    """A message that this host sent, which ends by itself at its deadline."""

    __slots__ = (
        "asked_at",
        "bucket",
        "caller",
        "held_in",
        "inquire_at",
        "is_queued_tell",
        "kept_body",
        "kept_type_info",
        "known",
        "peer",
        "route",
        "stopping",
        "target",
        "timeout_s",
        "turn",
        "was_held",
        "was_inquired",
    )

    # Only `KeptTells` sets these, so that an ask does not pay for them.
    kept_body: bytes | None
    """The encoded arguments, which outlast the start of the turn. None if `args` has them."""
    kept_type_info: ProxyTypeInfo | None
    """The original `known`, which a returned tell loses but the retry of its dead letter needs."""
    inquire_at: float
    was_inquired: bool

    def __init__(
        self, caller: Caller, target: str, kind: str, method: str, options: dict[str, Any] | None
    ) -> None:
        Message.__init__(self, kind, method, options)
        self.caller = caller
        self.target = target
        self.asked_at: float | None = None
        self.timeout_s = 0.0
        """The longest timeout that the ask was given, by its caller or by its agent's host."""
        self.bucket: dict[Any, None] | None = None
        self.peer = ""
        """The host it was sent to; empty while it is on this one."""
        self.route: Route | None = None
        """The route that it took, until it is known to have arrived."""
        self.turn: Turn | None = None
        """The turn that waits for it."""
        self.held_in: Turn | None = None
        """The turn that sent it, for as long as it waits in that agent's outbox."""
        self.was_held = False
        self.is_queued_tell = False
        """Whether it is an attempt of a guaranteed tell."""
        self.stopping = False
        """Whether the caller has cancelled, and is waiting to learn the outcome."""
        self.known: ProxyTypeInfo | None = None

    @property
    def label(self) -> str:
        """How an error names this call."""
        return f"agent {self.target!r}, {self.method}"

    def take_arguments(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        """Store the arguments so that the turn shares nothing mutable with the caller.

        Raises `UsageError`.
        """
        if kwargs or not are_simple(args):
            self.body = encode_call(args, kwargs, self.method)
        else:
            self.args = args

    def on_deadline(self, now: float) -> None:
        self.bucket = None
        deadline = self.deadline
        grace_s = deadline + self.timeout_s - now
        if self.has_option(PATIENT) and not self.stopping and grace_s > 0:
            # The turn may only just have started, or an extension may be on its way.
            self.caller.put_off(self, grace_s)
            self.deadline = deadline
        else:
            self.caller.on_late(self)

    def allow(self, timeout_s: float) -> None:
        """Set the deadline to `timeout_s` from now, for a slow method or a long wait."""
        self.timeout_s = max(self.timeout_s, timeout_s)
        self.caller.put_off(self, timeout_s)

    @property
    def is_stoppable(self) -> bool:
        """See `AskHandle`. `stops` reflects the method's policy only once the call has arrived."""
        method = self.caller.method_of(self.target, self.method) or self.known
        if method is None or method.on_cancel is None:
            return self.stops
        return is_stoppable(self.options or {}, method)

    async def give_up(self) -> None:
        """Handle the cancellation of the waiting task. If that stops the turn, wait for its end."""
        if self.is_stoppable and not self.ended:
            await asyncio.wait([self.caller.stop_turn(self, "it was cancelled")])
        self.abandon()

    def cancel(self) -> bool:
        """Cancel the call, and return whether it was still pending.

        If this stops the turn, `future` gives the outcome.
        """
        assert self.future is not None
        if self.is_stoppable:
            if waits := not self.ended:
                self.caller.stop_turn(self, "it was cancelled")
            return waits
        self.abandon()
        return self.future.cancel()

    def abandon(self) -> None:
        """Stop waiting for the message. If its turn has not started, it never will."""
        if not self.ended:
            self.caller.forget(self)
            self.on_end = None
            future = self.future
            self.future = None
            self.end(True, None)
            self.future = future

    def _tell_breaker(self, ok: bool, asked_at: float, now: float) -> None:
        breakers = self.caller.breakers
        destination = (self.target, self.method)
        if self.future is None or self.was_held:  # abandoned or delayed: not the agent's fault
            return
        if ok or now < self.deadline:
            breakers.on_answer(destination)
        else:
            breakers.on_timeout(destination, self.deadline - asked_at, now)

    def end(self, ok: bool, value: object) -> None:
        if self.bucket is not None:
            self.bucket.pop(self, None)
            self.bucket = None
        is_refused = False
        if self.kind == "ask" and not self.ended:
            caller = self.caller
            caller.asks -= 1
            if self.asked_at is not None:
                now = caller.now()
                caller.latency.observe(now - self.asked_at)
                is_refused = not ok and isinstance(value, Overloaded | BreakerOpen)
                if not is_refused and (not ok or caller.breakers.failing):
                    self._tell_breaker(ok, self.asked_at, now)
        turn = self.turn
        if turn is not None:
            self.turn = None
            left = turn.waits_for.get(self.target, 0) - 1
            if left > 0:
                turn.waits_for[self.target] = left
            else:
                turn.waits_for.pop(self.target, None)
        if not ok and self.options and isinstance(value, OutcomeUnknown) and not value.request_id:
            # The message's request ID does not protect an update that the method made.
            value.request_id = "" if was_attempt(value) else self.options.get("request_id", "")
        if ok and (self.known is not None or type(value) is DecodedValue):
            value = read_answer(self.known and self.known.signature, value)
        if is_refused and (future := self.future) is not None:
            fail_soon(future, cast(Exception, value))
            self.future = None
            Message.end(self, ok, value)
            self.future = future
        else:
            Message.end(self, ok, value)
