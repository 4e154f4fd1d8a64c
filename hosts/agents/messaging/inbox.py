"""Receives agent envelopes from other hosts.

Invariants: a message is accepted only if this host certainly runs its agent, and its sender's
activation is not known to have ended. Otherwise it is returned unchanged, or forwarded to where the
agent moved. A malformed envelope closes its connection.

An activation knows only the order of its own messages. A message that has missed a whole activation
is therefore returned, because only its sender knows whether later ones have overtaken it.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from quorate.core.errors import (
    AgentNotFound,
    Fenced,
    LimitExceeded,
    Moved,
    NotCommitted,
    QuorateError,
)
from quorate.core.structures.dicts import drop_oldest, totals
from quorate.core.values.codec import Malformed
from quorate.core.wire.frames import ProtocolError
from quorate.hosts.agents.activation.failed_turns import was_attempt
from quorate.hosts.agents.activation.mailbox import deadline_of
from quorate.hosts.agents.messaging.acknowledgements import TellAcknowledger
from quorate.hosts.agents.messaging.calls import Calls
from quorate.hosts.agents.messaging.envelope_batcher import unpacked
from quorate.hosts.agents.messaging.forwarding import ForwardingEntry, ForwardingTable
from quorate.hosts.agents.messaging.orphaned_tells import OrphanedTells
from quorate.hosts.agents.model import envelope as wire
from quorate.hosts.agents.model.envelope import MessageEnvelope, unpack_message
from quorate.hosts.agents.model.message import Message, Sender
from quorate.hosts.agents.model.names import home_of

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.model.context import AgentContext

GIVEN_BACK_MAX_PAIRS: Final = 65_536
FORWARD_S: Final = 60.0
"""How long after a move this host keeps forwarding the agent's messages."""
BINDING_WAIT_S: Final = 5.0
BINDING_POLL_S: Final = 0.005


class Peer:
    """A remote host to which replies are sent."""

    __slots__ = ("_inbox", "host", "program", "tells")

    def __init__(self, inbox: Inbox, host: str, tells: TellAcknowledger) -> None:
        self._inbox = inbox
        self.host = host
        self.program = Sender(host)
        self.tells = tells

    def answer(self, id_: int, ok: bool, value: object, flags: int) -> None:
        """See `message.Origin`."""
        self._inbox.answer(self.host, id_, ok, value, flags)


class Inbox:
    """Dispatches the envelopes that one host receives."""

    def __init__(
        self,
        context: AgentContext,
        parts: AgentParts,
        calls: Calls,
        *,
        is_moving: Callable[[str], bool],
        on_cancel: Callable[[wire.Envelope], None],
        on_read: Callable[[str, int, int], None],
    ) -> None:
        """Create the inbox with callbacks into the other components.

        `is_moving(name)` tells whether an agent is paused for a move. `on_cancel` handles a
        caller's cancellation. `on_read(peer, id, number)` reports how many stream items were read.
        """
        self.on_cancel = on_cancel
        self.on_read = on_read
        self._context = context
        self._parts = parts
        self._host_id = context.host_id
        self._group = context.group
        self._call_soon = context.loop.call_soon
        self._directory = parts.directory
        self._live = parts.activations.live
        self._activation_for = parts.activations.activation_for
        self._handled_tells = parts.activations.handled_tells
        self._stand_in = parts.activations.stand_in
        self._envelopes = parts.envelopes
        parts.envelopes.to_self = lambda envelope: self._on_envelope(context.host_id, envelope)
        self._calls = calls
        self._on_dead = parts.dead_letters.add
        self._is_moving = is_moving
        self._clock = context.group.clock.monotonic
        self._peers: dict[str, Peer] = {}
        self.orphans = OrphanedTells(context, self._acknowledger_of)
        self.forwards = ForwardingTable()
        self._flushes: dict[str, list[wire.Envelope]] = {}
        """Flushes that wait until a moving agent has left or its move is abandoned."""
        self._early: dict[tuple[str, str], list[tuple[MessageEnvelope, int]]] = {}
        """(host, agent) -> the forwarded tells, with their hops, that have arrived before the
        agent's binding, and cannot be returned because that host is gone."""
        self._given_back: dict[tuple[str, str], int] = {}
        """(host, agent) -> the number of the last message that was returned to that host.

        To preserve order, later messages are returned too, until the sender confirms that it has
        them all. An older confirmation may arrive late by a longer route.
        """
        self._counts = dict.fromkeys(("taken", "returned", "forwarded", "fenced"), 0)
        parts.lease.when_changed(self._on_lease)

    # --- one batch --------------------------------------------------------------------------------

    def on_message(self, peer: str, message: dict[str, Any]) -> None:
        """Handle a batch of envelopes. Raises `ProtocolError` if it is malformed."""
        self._envelopes.expect_link(peer)
        batch = message.get("b")
        compressed = message.get("z")
        try:
            if type(compressed) is bytes:
                batch = unpacked(compressed)
            if type(batch) is not list:
                raise ValueError("a malformed batch for agents")
            for envelope in cast("list[Any]", batch):
                self._on_envelope(peer, wire.check(envelope))
        except ValueError as error:
            if isinstance(error, QuorateError) and not isinstance(error, Malformed):
                raise
            raise ProtocolError(f"host {peer!r}: {error}") from error

    def _on_envelope(self, peer: str, envelope: wire.Envelope) -> None:
        """Pass an envelope's fields to the handler of its kind, whose parameters name them."""
        calls = self._calls
        kind, *fields = envelope
        if kind <= wire.TELL:  # an ask or a tell
            self._take(peer, unpack_message(envelope), 0)
        elif kind == wire.REPLY:
            calls.on_reply(*fields)
        elif kind == wire.ENDED:
            calls.kept.on_acknowledged(*fields)
        elif kind == wire.ERROR:
            calls.on_error(*fields)
        elif kind == wire.MOVED:
            calls.on_moved(peer, *fields)
        elif kind == wire.RETURNED:
            host, epoch, enclosed = fields
            calls.on_returned(peer, host, epoch, unpack_message(wire.check(enclosed)))
        elif kind == wire.FLUSH:
            self._on_flush(envelope)
        elif kind == wire.FLUSHED:
            calls.router.on_flushed(*fields)
        elif kind == wire.OPEN:
            self._on_open(*fields)
        elif kind == wire.FORWARD:
            self._on_forward(*fields)
        elif kind == wire.AT:
            calls.on_at(peer, *fields)
        elif kind == wire.PIECE:
            calls.on_piece(peer, *fields)
        elif kind == wire.READ:
            self.on_read(peer, *fields)
        elif kind == wire.TERMS:
            calls.canceller.on_terms(peer, *fields)
        elif kind == wire.INQUIRY:
            self._peer(peer).tells.on_inquiry(*fields)
        elif kind == wire.MISSING:
            calls.kept.on_missing(peer, *fields)
        elif kind == wire.UNHANDLED:
            calls.on_unhandled(*fields)
        else:
            self.on_cancel(envelope)

    def _on_forward(self, origin: str, hops: int, enclosed: wire.Envelope) -> None:
        envelope = unpack_message(wire.check(enclosed))
        if envelope.kind > wire.TELL:
            raise ValueError("a forwarded envelope is not an ask or a tell")
        self._envelopes.expect_link(origin)  # a host that has just started may lack that link
        name = envelope.target
        is_orphan = envelope.kind != wire.ASK and not self._context.reaches(origin)
        if (early := self._early.get((origin, name))) is not None:
            early.append((envelope, hops))
        elif is_orphan and self._group.machine.revision < envelope.epoch:
            self._early[origin, name] = [(envelope, hops)]
            self._take_early(origin, name, self._clock() + BINDING_WAIT_S)
        else:
            self._take(origin, envelope, hops)

    def _take_early(self, origin: str, name: str, until: float) -> None:
        """Take the messages of `_early` once this host knows of the move, or at `until`."""
        first, _ = self._early[origin, name][0]
        if self._group.machine.revision < first.epoch and self._clock() < until:
            again = partial(self._take_early, origin, name, until)
            self._group.scheduler.call_later(BINDING_POLL_S, again)
            return
        for envelope, hops in self._early.pop((origin, name)):
            self._take(origin, envelope, hops)

    # --- accepting messages -----------------------------------------------------------------------

    def _take(self, origin: str, envelope: MessageEnvelope, hops: int) -> None:
        """Accept, forward or return a message from `origin` that was forwarded `hops` times."""
        if self._given_back and (origin, envelope.target) in self._given_back:
            error = Moved("an earlier message from this sender was returned")
            self._give_back(origin, envelope, error)
        elif self.forwards and not hops and (forward := self._forward_for(envelope)):
            forward.origins[origin] = envelope.id
            options = self._handled_tells.settled(envelope.options)
            envelope = envelope._replace(epoch=forward.epoch, options=options)
            self._forward(origin, envelope, hops, forward.host)
        elif (
            envelope.sender_name
            and self._is_over(envelope.sender_name, envelope.sender_epoch)
            and not self._is_in_minority(envelope.target)
        ):
            self._refuse_sender(origin, envelope)
        else:
            try:
                self._accept(self._receiver_of(envelope), origin, envelope, hops)
            except QuorateError as error:
                self._give_back(origin, envelope, error)

    def _forward_for(self, envelope: MessageEnvelope) -> ForwardingEntry | None:
        """Return where a message must go if its agent has recently moved away from this host."""
        if envelope.target in self._live:
            return None
        record = self._directory.lookup(envelope.target)
        present_epoch = 0 if record is None else record.epoch
        return self.forwards.of_message(envelope.target, envelope.epoch, present_epoch)

    def _receiver_of(self, envelope: MessageEnvelope) -> Activation:
        """Return the activation for which a message is meant, and create it if necessary.

        Raises `Fenced`, `Moved`, or another error of `Activations.activation_for`.
        """
        target = envelope.target
        activation = self._live.get(target)
        if activation is None:
            activation = self._activation_for(target, envelope.epoch)
        elif not activation.holds and not activation.collects:
            raise Fenced(f"host {self._host_id!r} cannot be sure that it runs {target!r}")
        elif envelope.epoch > activation.epoch and not activation.degraded:
            raise Moved(f"agent {target!r} is now bound to another host")
        if 0 < envelope.epoch < activation.epoch and not activation.degraded:
            raise Moved(f"agent {target!r} was placed again after the message was sent")
        return activation

    def _accept(
        self, activation: Activation, origin: str, envelope: MessageEnvelope, hops: int
    ) -> None:
        """Put a message into the mailbox, unless it is out of order or its reply would be late."""
        # The message has not missed an activation. Its sender may have named no epoch.
        assert envelope.epoch == activation.epoch or envelope.epoch <= 0 or activation.degraded
        if self.forwards:
            self._check_none_in_flight(origin, envelope.target)
        # It does not overtake a message that was returned.
        assert not self._given_back or (origin, envelope.target) not in self._given_back
        # Numbers increase only within one process of the sender, so each is tracked apart.
        process = (origin, envelope.id >> wire.RUN_SHIFT)
        if envelope.id <= activation.heard.get(process, 0):
            raise NotCommitted(
                f"agent {envelope.target!r} has already received later messages from host "
                f"{origin!r}"
            )
        activation.heard[process] = envelope.id
        message = self._message(origin, envelope, hops)
        congested = self._envelopes.congested
        if congested and (link := congested.get(origin)):
            refusal = link.admit(message.method, 0, deadline_of(message), self._clock())
            if refusal:
                self._envelopes.fail_urgently(origin, message.id, refusal)
                return
        activation.accept(message)
        if message.keeper is not None:
            self._peers[origin].tells.unfinished.add(message.id)
        self._counts["taken"] += 1

    def _check_none_in_flight(self, origin: str, target: str) -> None:
        """Raise `Moved` if the agent is back, and messages from `origin` were forwarded meanwhile.

        Those would arrive after a message that is accepted now. The same holds for other senders.
        """
        for sending_host, last_id in self.forwards.come_home(target).items():
            self._note_given_back(sending_host, target, last_id)
        if (origin, target) in self._given_back:
            raise Moved("an earlier message from this sender is still in flight")

    def _is_over(self, name: str, epoch: int) -> bool:
        """Return whether the sender's activation with this epoch is known to have ended."""
        record = self._directory.peek(name)
        return record is not None and record.epoch > epoch

    def _is_in_minority(self, name: str) -> bool:
        """Return whether the agent answers without a majority, as its callers on this side do."""
        record = self._directory.lookup(name)
        return record is not None and self._stand_in(record) is not None

    def _peer(self, host: str) -> Peer:
        if host not in self._peers:
            self._peers[host] = Peer(self, host, TellAcknowledger(self._context, self._parts, host))
        return self._peers[host]

    def _acknowledger_of(self, host: str) -> TellAcknowledger | None:
        return self._peers[host].tells if host in self._peers else None

    def _message(self, origin: str, envelope: MessageEnvelope, hops: int) -> Message:
        """Build the message of an envelope. Its deadline counts from now."""
        peer = self._peers.get(origin) or self._peer(origin)
        sender = peer.program
        if envelope.sender_name:
            sender = Sender(origin, envelope.sender_name, envelope.sender_epoch)
        kind = "ask" if envelope.kind == wire.ASK else "tell"
        message = Message(kind, envelope.method, envelope.options, sender)
        message.chain = tuple(envelope.chain)
        message.set_deadline(self._clock(), envelope.left_ms / 1000)
        message.id = envelope.id
        message.body = envelope.body
        message.hops = hops
        message.origin = peer
        if envelope.kind == wire.KEPT_TELL:
            message.keeper = peer.tells
        return message

    # --- returning messages -----------------------------------------------------------------------

    def _refuse_sender(self, origin: str, envelope: MessageEnvelope) -> None:
        """Reject a message from an activation that has ended.

        It is returned, because its host knows whether the sender merely moved.
        """
        self._counts["fenced"] += 1
        self._return(origin, "", wire.SENDER_IS_OVER, envelope)

    def _give_back(self, origin: str, envelope: MessageEnvelope, error: QuorateError) -> None:
        """Return an unhandled message for rerouting if the agent may be elsewhere, or fail it.

        A message to a dead agent is returned too, because its proxy may start a new one.
        """
        self._counts["returned"] += 1
        can_move = home_of(envelope.target) is None
        if not (can_move and isinstance(error, Moved | Fenced | AgentNotFound)):
            if envelope.kind != wire.ASK:
                self._on_dead(envelope.target, self._message(origin, envelope, 0), str(error))
            else:
                self._envelopes.add(origin, [wire.ERROR, envelope.id, wire.error_parts(error)])
            return
        record = self._directory.lookup(envelope.target)
        host, epoch = ("", 0) if record is None else (record.host, record.epoch)
        if isinstance(error, Moved) and error.epoch == wire.MAILBOX_IS_FULL:
            epoch = error.epoch
        self._return(origin, host, epoch, envelope)

    def _note_given_back(self, origin: str, target: str, id_: int) -> None:
        """Return the later messages of this sender too: see `_given_back`."""
        last = self._given_back.get((origin, target), 0)
        same_process = last >> wire.RUN_SHIFT == id_ >> wire.RUN_SHIFT
        self._given_back[origin, target] = max(last, id_) if same_process else id_

    def _return(self, origin: str, host: str, epoch: int, envelope: MessageEnvelope) -> None:
        """Return a message to its host. A tell becomes a dead letter if that is unreachable."""
        self._note_given_back(origin, envelope.target, envelope.id)
        if envelope.kind == wire.ASK:  # its host still has it
            self._envelopes.add(origin, [wire.MOVED, envelope.id, host, epoch])
            return
        why = (
            f"the message was not accepted here, and its sender, host {origin!r}, cannot be reached"
        )
        self._envelopes.add(
            origin,
            [wire.RETURNED, host, epoch, list(envelope)],
            lambda: self._on_dead(envelope.target, self._message(origin, envelope, 0), why),
        )

    def send_back(self, name: str, message: Message) -> None:
        """Reroute a message that did not start here, or return it to its sending host."""
        origin = message.origin
        if message.ended:
            return
        self._restore_time(message)
        if origin is not None:
            left = Moved(f"agent {name!r} left host {self._host_id!r}")
            self._give_back(origin.host, self._envelope(name, 0, message), left)
        else:
            self._calls.router.came_back(name, message)

    def _restore_time(self, message: Message) -> None:
        """Give a tell back the time that it spent in a mailbox, to find its agent again."""
        if message.kind == "tell":
            message.deadline += self._clock() - message.came_at

    def _envelope(self, name: str, epoch: int, message: Message) -> MessageEnvelope:
        """Rebuild the envelope of a message that came from another host, and is leaving again."""
        assert message.sender is not None and message.origin is not None
        self._peer(message.origin.host).tells.on_left(message)
        assert not message.ended  # only an unhandled message is returned or forwarded
        return unpack_message(wire.of_message(message, message.sender, name, epoch, self._clock()))

    # --- replies ----------------------------------------------------------------------------------

    def answer(self, host: str, id_: int, ok: bool, value: object, flags: int) -> None:
        """Send the outcome of an ask to the host that asked."""
        if ok:
            try:
                body = wire.encode_within(value, "the method: the result")
                self._envelopes.add(host, [wire.REPLY, id_, body, flags])
                return
            except QuorateError as error:
                # A turn with writes has checked the encoding, but not the caller's size limit.
                if isinstance(error, LimitExceeded):
                    error.outcome = "applied"
                value = error
        assert isinstance(value, BaseException)
        # MOVED makes the caller send again, which is safe only if the method never started.
        if isinstance(value, Moved) and not was_attempt(value):
            self._envelopes.add(host, [wire.MOVED, id_, value.host, value.epoch])
        else:
            self._envelopes.add(host, [wire.ERROR, id_, wire.error_parts(value)])

    # --- forwarding -------------------------------------------------------------------------------

    def hand_on(self, former: AgentRecord, record: AgentRecord, messages: list[Message]) -> None:
        """Forward these messages, and any later ones, in order to the agent's new host."""
        until = self._clock() + FORWARD_S
        self.forwards[record.name] = ForwardingEntry(record.host, record.epoch, former.epoch, until)
        for message in messages:
            self._hand_on(record.name, record.host, record.epoch, message)
        self.answer_flushes(record.name)

    def _hand_on(self, name: str, host: str, epoch: int, message: Message) -> None:
        """Forward a message that the moved agent had not started."""
        origin = message.origin
        if message.ended:
            return
        self._restore_time(message)
        if message.kind == "call":
            message.fail(Fenced(f"agent {name!r} moved"))
        elif origin is not None:
            forward = self.forwards.of_flush(name, 0)
            if forward is not None:
                forward.origins[origin.host] = message.id
            self._forward(origin.host, self._envelope(name, epoch, message), message.hops, host)
        else:
            self._calls.router.send_to(name, host, epoch, message)

    def _forward(self, origin: str, envelope: MessageEnvelope, hops: int, host: str) -> None:
        """Send a message on to the agent's new host, or return it if that is not possible."""
        if hops >= wire.HOPS_MAX:
            self._give_back(origin, envelope, Moved(f"agent {envelope.target!r} moved too often"))
            return
        self._counts["forwarded"] += 1
        sent = [wire.FORWARD, origin, hops + 1, list(envelope)]
        self._envelopes.add(
            host,
            sent,
            lambda: self._give_back(origin, envelope, Moved(f"host {host!r} is unreachable")),
        )
        if envelope.kind != wire.TELL:  # its sender waits for it
            self._envelopes.add(origin, [wire.AT, envelope.id, host])

    # --- flushes ----------------------------------------------------------------------------------

    def answer_flushes(self, name: str) -> None:
        """Answer the flushes that waited for an agent's move to end."""
        for flush in self._flushes.pop(name, ()):
            self._on_flush(flush)

    def _on_lease(self, state: str) -> None:
        """Retry waiting flushes once the lease is held or lost, after the agents were notified."""
        if self._flushes and state != "doubtful":
            self._call_soon(self._check_flushes)

    def _check_flushes(self) -> None:
        for name in list(self._flushes):
            self.answer_flushes(name)

    def _on_flush(self, flush: wire.Envelope) -> None:
        """Answer a flush, once all earlier messages were accepted, returned or forwarded."""
        _, token, target, origin, hops, epoch = flush
        local = self._live.get(target)
        if local is not None and local.alive and (not local.holds or self._is_moving(target)):
            self._flushes.setdefault(target, []).append(flush)  # its mailbox may still be returned
            return
        forward = self.forwards.of_flush(target, epoch)
        if forward is None or hops >= wire.HOPS_MAX:
            self._flushed(origin, token, hops, is_last=True)
            return
        onward = [wire.FLUSH, token, target, origin, hops + 1, forward.epoch]
        self._envelopes.add(
            forward.host, onward, lambda: self._flushed(origin, token, hops + 1, is_last=True)
        )
        self._flushed(origin, token, hops, is_last=False)

    def _flushed(self, origin: str, token: int, hops: int, *, is_last: bool) -> None:
        """Answer a flush. `is_last` tells its sender that no further host will answer."""
        self._envelopes.add(origin, [wire.FLUSHED, token, hops, is_last])

    def _on_open(self, target: str, origin: str, hops: int, epoch: int, upto: int) -> None:
        """Accept a sender's messages again, once it has received all the returned ones."""
        last = self._given_back.get((origin, target), 0)
        if last <= upto or last >> wire.RUN_SHIFT != upto >> wire.RUN_SHIFT:
            self._given_back.pop((origin, target), None)
        forward = self.forwards.of_flush(target, epoch)
        if forward is not None and hops < wire.HOPS_MAX:
            self._envelopes.add(
                forward.host, [wire.OPEN, target, origin, hops + 1, forward.epoch, upto]
            )

    # --- maintenance ------------------------------------------------------------------------------

    def has_tell_senders(self) -> bool:
        """Return whether other hosts have recently sent tells here that they keep."""
        return any(peer.tells.is_in_use for peer in self._peers.values())

    def sweep(self) -> None:
        """Discard old forwarding information and acknowledgements."""
        for peer in self._peers.values():
            peer.tells.sweep(self._clock())
        self.forwards.sweep(self._clock())
        drop_oldest(self._given_back, GIVEN_BACK_MAX_PAIRS)

    def statistics(self) -> dict[str, object]:
        return {
            "forwards": len(self.forwards),
            **totals(self._counts),
        }
