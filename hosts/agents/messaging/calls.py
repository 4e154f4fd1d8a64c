"""Sends the messages of this host's programs and agents, and receives their replies.

Invariants: every message ends exactly once, by its deadline, and its outcome tells whether it may
have been handled. A message that certainly did not arrive is resent automatically (see
`routing.py`). A message that may have arrived is never resent.
"""

import math
from collections.abc import Callable
from copy import copy
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.errors import (
    BreakerOpen,
    CircularAsk,
    Fenced,
    MailboxFull,
    OutcomeUnknown,
    Overloaded,
    QuorateError,
    Stopped,
)
from quorate.core.structures.dicts import drop_oldest, totals
from quorate.core.structures.histogram import Histogram
from quorate.core.system.fence import current_fence
from quorate.core.system.tasks import retrieve_error
from quorate.core.telemetry.tracing import along, in_use
from quorate.hosts.agents.activation.activation import Activation, activation_of
from quorate.hosts.agents.activation.mailbox import deadline_of
from quorate.hosts.agents.activation.outbox import FENCED
from quorate.hosts.agents.messaging.ask_retry import (
    HOST_LOST,
    AskHandle,
    AskRetries,
    is_repeated,
)
from quorate.hosts.agents.messaging.breakers import Breakers
from quorate.hosts.agents.messaging.cancellation import CallCanceller, end_asks
from quorate.hosts.agents.messaging.deferred_tells import check_no_deferred_tell
from quorate.hosts.agents.messaging.fenced_asks import begin_ask, follow_ask
from quorate.hosts.agents.messaging.guaranteed_tells import GuaranteedSender
from quorate.hosts.agents.messaging.kept_tells import KeptTells, UnhandledTell
from quorate.hosts.agents.messaging.local_methods import LocalMethods
from quorate.hosts.agents.messaging.outgoing_message import OutgoingMessage
from quorate.hosts.agents.messaging.proxy_types import KNOWN, split_type_info
from quorate.hosts.agents.messaging.routing import MessageRouter
from quorate.hosts.agents.messaging.streams import StreamAsk
from quorate.hosts.agents.model import envelope as wire
from quorate.hosts.agents.model.lifecycle import BINDING
from quorate.hosts.agents.model.message import FENCE, HELD, PATIENT, TELL_KEPT_S, Message, Sender
from quorate.hosts.agents.model.turn import Turn, current_turn
from quorate.hosts.agents.state.deduplication import ReleaseAt, on_release, release_name

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.messaging.run_protocols import StartedRuns
    from quorate.hosts.agents.model.context import AgentContext

SENDER_HAS_MOVED: Final = "sender_has_moved"
"""The option of a message that stays valid, because its sender left in good order."""
MOVED_SENDERS_MAX: Final = 4096


def replaced_error(name: str, epoch: int) -> Fenced:
    """Return the error for a message from an instance that has a successor."""
    return Fenced(f"the call came from a replaced activation of agent {name!r} (epoch {epoch})")


class Calls:
    """The outgoing messages of one host."""

    def __init__(
        self,
        context: AgentContext,
        parts: AgentParts,
        *,
        stand_in: Callable[[AgentRecord], str | None],
    ) -> None:
        """`stand_in(record)` returns the host that answers for an agent without a majority."""
        group = self._group = self.cluster = context.group
        self.now: Callable[[], float] = group.clock.monotonic
        self._loop = context.loop
        self.own_loop = group.own_loop
        self._deadlines = group.deadlines
        self._host_id = context.host_id
        self._program = Sender(context.host_id)
        self._timeout_s = context.settings.timeout_s
        self._live = parts.activations.live
        self._handled_tells = parts.activations.handled_tells
        self._classes = parts.classes
        self._directory = parts.directory
        self._dead_letters = parts.dead_letters
        self._on_dead = parts.dead_letters.add

        self.asks = 0
        """The number of asks that wait for a reply."""
        self.asks_max = context.settings.calls_pending_max
        self.latency = Histogram()
        self._next_epochs: dict[tuple[str, int], int] = {}
        """(agent, epoch) that moved away from this host -> the epoch of its next placement."""
        self._notices: dict[tuple[int, str], str] = {}
        """(ask, host) -> where that host forwarded it, until the notices of earlier hops arrive."""
        self._promised_tells: dict[str, int] = {}
        """Local agent -> the tells that were held for it in this iteration of the event loop."""
        self._stopped: QuorateError | None = None
        self._counts = dict.fromkeys(("at_once", "moved", "late"), 0)

        self.breakers = Breakers()
        self.kept = KeptTells(context, parts, self.tell_again)
        self.router = MessageRouter(context, parts, stand_in=stand_in, kept=self.kept)
        self._pending = self.router.pending
        self.canceller = CallCanceller(context, parts, self._pending)
        self.guaranteed = GuaranteedSender(context, parts, self.ask, self.router)
        self.runs: StartedRuns
        self._methods = LocalMethods(parts)
        self.release = group.once.tracker.release
        self._retries = AskRetries(context.loop, group.rng, self._timeout_s, self.ask, self.release)

        # Proxies and outgoing messages reach these components through this object.
        self.method_of = self._methods.find
        self.common_name = self._methods.common_name
        self.named = self._retries.named
        self.store_tell = self.guaranteed.store
        self.forget = self.router.forget
        self.put_off = self.canceller.put_off
        self.stop_turn = self.canceller.stop_turn
        self.tell_host_of = self.canceller.tell_host_of

    # --- sending ----------------------------------------------------------------------------------

    def ask(
        self,
        target: str,
        method: str,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        options: dict[str, Any] | None,
        sender: Sender | None = None,
    ) -> AskHandle:
        """Send an ask, with retries if the options request them. Its `future` gets the reply.

        `sender` is given only for the attempts of a guaranteed tell. Raises `UsageError`,
        `Overloaded`, `Stopped`.
        """
        if method in self._classes.checked:
            method = self._methods.check(target, method, args, kwargs, options)
        if options is not None and is_repeated(options):
            return self._retries.ask(target, method, args, kwargs, options)
        future = self.own_loop.create_future()
        if self.asks >= self.asks_max:
            raise self._too_many(target, method)
        if fence := current_fence.get() and begin_ask(self._group, options):
            options = {**(options or {}), FENCE: fence.claims}
        message = self._make("ask", target, method, args, kwargs, options)
        if sender is not None:
            message.sender = sender
            message.is_queued_tell = True
        self.asks += 1
        message.future = future
        if fence:
            follow_ask(fence, message)
        timeout_s = self._timeout_s
        if options or self._classes.slow:
            explicit_s = options.get("timeout") if options else None
            timeout_s = (
                explicit_s or self._methods.timeout_s(target, method, message.known) or timeout_s
            )
        message.asked_at = self.now()
        message.timeout_s = timeout_s
        message.set_deadline(message.asked_at, timeout_s)
        if self.breakers.failing and (refusal := self._check_breaker(message, timeout_s)):
            message.fail(refusal)
            return message
        message.bucket = self._deadlines.add(message.deadline, message)
        self._send(message)
        return message

    def _check_breaker(self, message: OutgoingMessage, timeout_s: float) -> BreakerOpen | None:
        """Return the error for an ask whose method has stopped answering, if it must get one."""
        destination = message.target, message.method
        if destination not in self.breakers.failing or deadline_of(message) == math.inf:
            return None
        if message.has_option(PATIENT):  # a refusal would fail a run for others' timeouts
            return None
        method = self.method_of(*destination)
        if method is not None and method.shared:  # its calls do not queue, and may be long polls
            return None
        return self.breakers.check(destination, timeout_s, self.now())

    def _too_many(self, target: str, method: str) -> Overloaded:
        return Overloaded(
            f"agent {target!r}, {method}: this host already has {self.asks} unanswered calls "
            "(calls_pending_max); the call was not sent",
            retry_after=FULL_RETRY_AFTER_S,
        )

    def ask_pieces(
        self,
        target: str,
        method: str,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        options: dict[str, Any],
    ) -> StreamAsk:
        """Like `ask`, for a streamed reply. Local and remote streams use the same code path."""
        if self.asks >= self.asks_max:
            raise self._too_many(target, method)
        method = self._methods.check(target, method, args, kwargs, options)
        if fence := begin_ask(self._group, options):  # a stream never counts as finished
            options = {**options, FENCE: fence.claims}
        message = self._make("ask", target, method, args, kwargs, options, StreamAsk)
        if message.known is not None:
            message.signature = message.known.signature
            message.known = message.known._replace(signature=None)
        self.asks += 1
        message.future = self.own_loop.create_future()
        message.future.add_done_callback(retrieve_error)
        explicit_s = options.get("timeout") or self._methods.timeout_s(
            target, method, message.known
        )
        message.wait_s = explicit_s or self._timeout_s
        self.put_off(message, message.wait_s)
        self._send(message)
        return message

    def tell(
        self,
        target: str,
        method: str,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        options: dict[str, Any] | None,
        *,
        is_relayed: bool = False,
    ) -> OutgoingMessage | None:
        """Send a one-way message, and return it if this host keeps it as a plain tell.

        Raises `UsageError`, `Stopped`, or `Overloaded` if that is known immediately. A later
        failure produces a dead letter. So does `MailboxFull` if the tell `is_relayed` for a client,
        whose own call has already returned.
        """
        if method in self._classes.checked:
            method = self._methods.check(target, method, args, kwargs, options)
        delivery = options.get("delivery") if options else None
        letters = self._dead_letters
        if (letters.full_here or letters.full_in_group) and delivery != "at_most_once":
            kind = options[KNOWN].kind if options and KNOWN in options else ""
            # A client would only add the refused tell to the group's dead letters.
            letters.check_room(target, kind, in_group=not is_relayed)
        if delivery != "at_most_once" and (delivery or self.guaranteed.joins_commit(target)):
            self.own_loop.call(
                partial(self.guaranteed.tell, target, method, args, kwargs, options or {})
            )
            return None
        message = self._make("tell", target, method, args, kwargs, options)
        message.deadline = self.now() + TELL_KEPT_S
        if delivery is None:
            self.kept.adopt(message)
        if self.own_loop.is_free():
            try:
                self._send(message)
            except MailboxFull as error:
                if is_relayed:
                    self._on_dead(target, message, str(error))
                raise
        else:  # called from another thread, which cannot tell whether the outbox is still open
            message.held_in = current_turn.get()
            self.own_loop.call_soon(partial(self._send_deferred, message))
        return message if message.keeper else None

    def tell_again(self, tell: UnhandledTell) -> None:
        """Send the tell of a dead letter. Raises `Overloaded`, `Stopped`."""
        if self._stopped is not None:
            raise self._stopped
        message = OutgoingMessage(self, tell.target, "tell", tell.method, tell.options or None)
        message.body = tell.body
        message.known = tell.known
        message.sender = self.guaranteed.sender_of(tell.sender)
        message.deadline = self.now() + TELL_KEPT_S
        self.kept.adopt(message)
        self._send(message)

    def _make[S: OutgoingMessage](
        self,
        kind: str,
        target: str,
        method: str,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        options: dict[str, Any] | None,
        make: type[S] = OutgoingMessage,
    ) -> S:
        """Create a message from the running code. Raises `Fenced`, `UsageError`, `Stopped`."""
        if self._stopped is not None:
            raise self._stopped
        known = None
        if options is not None and KNOWN in options:
            options, known = split_type_info(options, args, kwargs)
        options = (along(options) if in_use() else options) or None
        message = make(self, target, kind, method, options)
        message.take_arguments(args, kwargs)
        message.known = known
        turn = current_turn.get()
        if turn is None:
            message.sender = self._program
            return message
        activation = activation_of(turn)
        message.sender = Sender(self._host_id, activation.name, activation.epoch)
        activation.has_sent = True
        if turn.recipients and kind == "ask":
            check_no_deferred_tell(turn, target, f"the ask {method!r}")
        if not activation.outbox.is_open(turn, target):
            activation.outbox.check_lease()
            message.held_in = turn
        if kind == "ask" and not turn.closed:
            self._nest(message, turn)
        return message

    def _nest(self, ask: OutgoingMessage, turn: Turn) -> None:
        """Record that a turn waits for an ask, to detect deadlocks and to pass on cancellations."""
        ask.chain = (*turn.message.chain, turn.activation.name)
        if len(ask.chain) >= wire.CHAIN_NAMES_MAX:
            raise CircularAsk(
                f"the chain of nested calls is too long: {len(ask.chain)} agents are waiting for "
                "each other"
            )
        ask.turn = turn
        turn.waits_for[ask.target] = turn.waits_for.get(ask.target, 0) + 1
        if turn.message.stops and not ask.has_option("on_cancel"):
            ask.set_option("on_cancel", "stop")
            ask.stops = True
        if ask.stops:
            turn.on_closed.append(lambda: self.canceller.end_with(turn, ask))

    def _send(self, message: OutgoingMessage) -> None:
        """Send a message, or queue it in its sender's outbox. A tell may raise `MailboxFull`."""
        turn = message.held_in
        if turn is not None and self._hold(message, turn):
            return
        target = message.target
        if self.guaranteed.queues or self.guaranteed.stored:
            self.guaranteed.keep_behind(message)
        activation = self._live.get(target)
        # A local agent gets it at once, unless earlier messages are still on their way to it.
        if (
            activation is not None
            and type(message) is not StreamAsk
            and target not in self.router.holds
            and target not in self.router.routes
            and not (message.known and self._directory.class_error(target, message.known.kind))
        ):
            try:
                activation.accept(message)
                activation.heard[self.router.process] = self.router.last_id
                self._counts["at_once"] += 1
                return
            except Fenced:
                pass  # the agent is leaving, so route the message
            except (MailboxFull, CircularAsk) as error:
                if message.kind == "tell":
                    message.ended = True
                    raise
                message.fail(error)
                return
        self.router.dispatch(target, message)

    def _send_deferred(self, message: OutgoingMessage) -> None:
        """Like `_send`, when the sender is no longer there to get an error."""
        try:
            self._send(message)
        except QuorateError as error:
            self._on_dead(message.target, message, str(error))

    # --- the sender's outbox ----------------------------------------------------------------------

    def _hold(self, message: OutgoingMessage, turn: Turn) -> bool:
        """Queue a message in the outbox of its sender, or return False if it can leave now."""
        sender = activation_of(turn)
        if not sender.outbox.must_wait(turn, message.target, self._loop):
            message.held_in = None
            return False
        if message.future is not None:
            sender.sharing.hurry()
            message.future.add_done_callback(retrieve_error)  # a lost turn does not await it
        else:
            receiver_class = self._methods.class_of(message.target)
            if receiver_class is None or receiver_class.limits_mailbox:
                if receiver_class is not None and turn.commit_ahead is not None:
                    sender.sharing.is_off = True  # only a tell that leaves at once sees the limit
                sender.sharing.hurry()
                self._promise_room(message)
        message.was_held = True
        sender.outbox.put(turn, partial(self._release, message), message.target)
        return True

    def _promise_room(self, message: OutgoingMessage) -> None:
        """Let a held tell exceed the mailbox. Raises `MailboxFull` if an empty one had no room."""
        target = message.target
        if (receiver := self._live.get(target)) is not None:
            self._promised_tells[target] = self._promised_tells.get(target, 0) + 1
            self._loop.call_soon(self._promised_tells.clear)
            if self._promised_tells[target] > (capacity := receiver.mailbox.capacity):
                raise receiver.mailbox.refuse(f"{capacity} more about to arrive")
        message.set_option(HELD, True)

    def _release(self, message: OutgoingMessage, error: QuorateError | None) -> None:
        """Send a message that leaves the outbox, or fail it."""
        if self._stopped is not None:
            error = copy(self._stopped)
        if error is not None:
            if message.kind == "tell":
                message.keeper = None  # its turn was rolled back, so it must not be retried
                self._on_dead(message.target, message, str(error))
            message.fail(error)
        elif not message.ended:
            message.held_in = None
            self._send_deferred(message)

    # --- replies ----------------------------------------------------------------------------------

    def on_reply(self, id_: int, body: bytes, flags: int) -> None:
        """Handle the reply to an ask."""
        message = self._pending.get(id_)
        if message is None:
            return
        self.forget(message)
        message.flags = flags
        if message.options:
            self._handled_tells.on_ended(message, True, None)
        if message.options and (request_id := message.options.get("request_id")):
            forward = ReleaseAt(self._group, message.peer)
            on_release(self._group, message, forward, release_name(request_id))
        try:
            value = wire.codec.decode_with_bytes(body)
        except QuorateError as error:
            error.outcome = "applied"  # the turn has committed; only the result is missing
            message.fail(error)
            return
        message.end(True, value)

    def on_piece(self, peer: str, id_: int, number: int, body: bytes) -> None:
        """Handle one item of a stream."""
        message = self._pending.get(id_)
        if isinstance(message, StreamAsk):
            message.peer = peer  # items can overtake the notice that the ask was forwarded
            message.take(number, body)

    def on_error(self, id_: int, parts: list[Any]) -> None:
        if (message := self._pending.get(id_)) is not None:
            self.forget(message)
            error = wire.error_of(parts)
            self._handled_tells.on_ended(message, False, error)
            message.fail(error)

    def on_moved(self, peer: str, id_: int, host: str, epoch: int) -> None:
        """Reroute an ask that reached a host where the agent no longer is."""
        if (message := self._pending.get(id_)) is not None:
            self._counts["moved"] += 1
            self.forget(message)
            self._handled_tells.settle(message)
            self._reroute(peer, message, host, epoch)

    def on_returned(self, peer: str, host: str, epoch: int, tell: wire.MessageEnvelope) -> None:
        """Reroute a tell that a host returned unhandled."""
        self._counts["moved"] += 1
        if tell.kind == wire.TELL or not self.router.has_sent(tell.id):
            message = OutgoingMessage(self, tell.target, "tell", tell.method, None)
            message.id = tell.id
            message.body = tell.body
        elif (message := self.kept.take(tell.id)) is None:
            return  # it is a dead letter already
        message.options = tell.options
        message.known = None  # it must not start an agent whose stop has overtaken it
        message.sender = Sender(self._host_id, tell.sender_name, tell.sender_epoch)
        message.deadline = self.now() + tell.left_ms / 1000
        self._reroute(peer, message, host, epoch)

    def on_unhandled(self, id_: int, target: str, method: str, why: str) -> None:
        """Make a dead letter of a kept tell that its agent's host could not finish."""
        if self.router.has_sent(id_):
            self.kept.give_up(id_, why)
        else:  # an earlier process of this host kept its arguments
            self._on_dead(target, Message("tell", method, None, self._program), why)

    def _reroute(self, peer: str, message: OutgoingMessage, host: str, epoch: int) -> None:
        """Send a returned message again, unless its sender was replaced other than by a move."""
        if epoch == wire.SENDER_IS_OVER:
            assert message.sender is not None
            _, name, sent_epoch = message.sender
            next_epoch = self._next_epochs.get((name, sent_epoch), 0)
            sender = self._live.get(name)
            if next_epoch or message.has_option(SENDER_HAS_MOVED):
                record = self._directory.peek(name)  # it may have moved again
                epoch = max(next_epoch, record.epoch if record else 0)
                message.sender = Sender(self._host_id, name, epoch)
                message.set_option(SENDER_HAS_MOVED, True)
            # The peer may know of a move before this host does.
            elif sender is None or (sender.epoch, sender.move) != (sent_epoch, BINDING):
                self.router.end_badly(message.target, message, replaced_error(name, sent_epoch))
                return
            host = ""
            epoch = 0
        self.router.came_back(message.target, message, peer, (host, epoch))

    async def before_move(self, name: str, activation: Activation | None) -> None:
        """Wait until an agent's messages have arrived, so that its next instance's follow them."""
        targets = {target: None for sender, target in self.guaranteed.queues if sender == name}
        if activation is not None and activation.has_sent:
            targets |= dict.fromkeys(self.router.unconfirmed_targets())
        targets.pop(name, None)  # its own mailbox moves with it
        await self.guaranteed.wait_for_arrival(name, targets)

    def on_left(self, name: str, epoch: int, next_epoch: int) -> None:
        """Record that an agent moved away, so that the messages it sent earlier stay valid."""
        self._next_epochs[name, epoch] = next_epoch

    def on_at(self, peer: str, id_: int, host: str) -> None:
        """Record that an ask or a kept tell was forwarded to `host`. Hosts report in any order."""
        self._notices[id_, peer] = host
        if (message := self._awaited(id_)) is not None and message.peer == peer:
            while (id_, message.peer) in self._notices:
                message.peer = self._notices.pop((id_, message.peer))
            if message.keeper is not None:
                self.kept.on_forwarded(message)

    def _awaited(self, id_: int) -> OutgoingMessage | None:
        return self._pending.get(id_) or self.kept.sent.get(id_)

    def on_peer_down(self, peer: str) -> None:
        """Fail the asks that were sent to a disconnected host, because their outcome is unknown."""
        for message in [m for m in self._pending.values() if m.peer == peer]:
            why = f"the connection to host {peer!r} broke before it answered"
            self._fail_unanswered(message, why, is_host_lost=True)
        self.router.on_peer_down(peer)

    def _fail_unanswered(self, message: OutgoingMessage, why: str, *, is_host_lost: bool) -> None:
        self.forget(message)
        error = OutcomeUnknown(f"{message.label}: {why}")
        if is_host_lost:
            vars(error)[HOST_LOST] = True
        message.fail(error)

    def on_late(self, message: OutgoingMessage) -> None:
        """Fail a message whose deadline has passed, or stop its turn first."""
        if message.ended or self.router.keep_waiting(message):
            return
        if message.held_in is not None and not message.held_in.activation.holds:
            message.fail(Fenced(FENCED))
            return
        if message.stops and not message.stopping:
            self.stop_turn(message, "its deadline passed")
            return
        self._counts["late"] += 1
        if message.id in self._pending:
            why = f"host {message.peer!r} did not answer by the deadline"
            record = self._directory.peek(message.target)
            is_host_lost = record is not None and record.host != message.peer
            self._fail_unanswered(message, why, is_host_lost=is_host_lost)
            return
        refusal = self.router.full_link_error(message.target, message)
        message.fail(refusal or self.canceller.late_error(message, message.label))

    def sweep(self) -> None:
        """Discard old routing information."""
        self.router.sweep()
        self.guaranteed.sweep()
        self.breakers.sweep(self.now())
        self._notices = {hop: to for hop, to in self._notices.items() if self._awaited(hop[0])}
        drop_oldest(self._next_epochs, MOVED_SENDERS_MAX)

    # --- shutdown ---------------------------------------------------------------------------------

    def stop(self, error: QuorateError | None = None) -> None:
        """End every pending call. Safe to call twice."""
        if self._stopped is not None:
            return
        self._stopped = error or Stopped("the host is stopped or stopping")
        self._retries.stop()
        self.guaranteed.stop()
        self.kept.stop()
        self._dead_letters.writer.stop()
        for message in list(self._pending.values()):
            message.fail(
                OutcomeUnknown(f"{message.label}: the host stopped before it was answered")
            )
        self._pending.clear()
        for activation in self._live.values():
            end_asks(activation)
        self.router.stop()

    async def wait_stopped(self) -> None:
        await self.router.wait_stopped()
        await self._retries.wait_stopped()
        await self.guaranteed.wait_stopped()
        await self._dead_letters.writer.wait_stopped()

    def statistics(self) -> dict[str, object]:
        counts = totals(self._counts)
        return {**self.router.statistics(), **self.guaranteed.statistics(), **counts}
