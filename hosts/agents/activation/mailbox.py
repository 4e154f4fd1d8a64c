"""The mailbox of an activation: which messages may wait in it, and which are refused.

The admission rule refuses only asks. Tells, guaranteed messages and the host's own work have no
caller that gives up. A background ask keeps its place instead: its deadline is extended for as long
as the agent makes progress, up to `Message.until`.
"""

import math
from collections import deque
from dataclasses import dataclass
from typing import Any, Final, Protocol

from quorate.core.calls.admission import FULL_RETRY_AFTER_S, Admission, LineStatistics, Ticket
from quorate.core.errors import MailboxFull, Moved, Overloaded, QuorateError, Timeout
from quorate.core.overload_errors import MailboxTimeout
from quorate.hosts.agents.activation.failed_turns import GUARANTEED
from quorate.hosts.agents.activation.priority_mailbox import PriorityMailbox, rank_of
from quorate.hosts.agents.activation.yielding import PROBE_INTERVAL_S, GatedAgent, TurnGate
from quorate.hosts.agents.model.activation_protocol import ActivationProtocol
from quorate.hosts.agents.model.classes import AgentClass
from quorate.hosts.agents.model.context import AgentContext
from quorate.hosts.agents.model.envelope import MAILBOX_IS_FULL
from quorate.hosts.agents.model.generators import STREAM
from quorate.hosts.agents.model.message import (
    BEHIND,
    FOLLOWS,
    HELD,
    PATIENT,
    STRANDED,
    WAIT_S,
    WAITING_BYTES_MAX,
    Message,
)
from quorate.hosts.agents.model.turn import Turn

STANDING_S: Final = 0.05
"""A mailbox has a backlog once a message has waited this long. Until then nothing is recorded."""
RECOUNT_PER_MESSAGE_S: Final = 2e-5
"""The pause between two scans of a full mailbox, for each message in it."""
PATIENCE_RATIO: Final = 0.25
"""A background ask is looked at again after this share of the time that its caller still waits."""
ANY_AGENT: Final = "*"
"""No name of an agent contains this character."""
NO_SENDERS: Final = frozenset[str]()
EMPTY: Final[deque[Message]] = deque(maxlen=0)
"""A shared empty queue for idle agents, because even an empty deque takes 760 bytes."""


def deadline_of(message: Message) -> float:
    """Return by when a message must be handled to be of use, which may be never."""
    is_guaranteed = message.options is not None and GUARANTEED in message.options
    return message.deadline if message.kind == "ask" and not is_guaranteed else math.inf


def ticket_of(message: Message) -> Ticket:
    """Return the ticket of a message. Each method and priority is a source of its own."""
    return Ticket((message.method, rank_of(message)), message.came_at, deadline_of(message))


def _is_follower(message: Message) -> bool:
    return FOLLOWS in (message.options or ())


def with_backlog_last(messages: list[Message]) -> list[Message]:
    """Let other senders pass background asks, and guaranteed tells that were sent ahead.

    The first of them keeps its place, because they would otherwise starve.
    """
    ahead: list[Message] = []
    behind: list[Message] = []
    delayed: set[str] = set()
    is_past_first = False
    for message in messages:
        senders = _senders_of(message)
        can_wait = bool(message.until) or _is_follower(message)
        if (can_wait and is_past_first) or not delayed.isdisjoint(senders):
            delayed.update(senders)
            if message.sender is not None and message.sender.name:
                delayed.add(ANY_AGENT)
            behind.append(message)
        else:
            is_past_first = is_past_first or can_wait
            ahead.append(message)
    return ahead + behind


def _senders_of(message: Message) -> tuple[str, ...]:
    """Return the senders from which a message may have come."""
    sender = message.sender
    if sender is None:  # a stored tell or an `on_down` notice does not name its agent
        return (ANY_AGENT,)
    if sender.name:
        return (sender.name,)
    background = f"*background {sender.host}"
    foreground = f"*foreground {sender.host}"
    if message.until:
        return (background,)
    is_plain_ask = deadline_of(message) < math.inf and not message.has_option(STREAM)
    return (foreground,) if is_plain_ask else (background, foreground)


class MailboxHost(Protocol):
    """The services that a mailbox needs from its host."""

    context: AgentContext
    gate: TurnGate
    mailboxes: LineStatistics

    def now(self) -> float: ...
    def on_asked(self, activation: Any, message: Message, /) -> bool:
        """Apply the options of an ask or of its method. Returns False if that answered the ask."""
        ...

    def take_stored_tell(self, activation: Any, message: Message, /) -> Message | None:
        """Return the turn that must precede a message with the option `BEHIND`, if there is one."""
        ...

    def on_extended(self, activation: Any, message: Message, wait_s: float, /) -> None:
        """Set the deadline of an ask to `wait_s` from now, here and on its caller's host."""
        ...


class MailboxOwner(ActivationProtocol, GatedAgent, Protocol):
    """An agent, as its mailbox sees it. `Activation` describes the attributes."""

    cls: AgentClass
    anonymous: bool
    turn: Turn | None
    last_active: float

    @property
    def host(self) -> MailboxHost: ...
    @property
    def paused(self) -> bool: ...
    @property
    def has_exclusive_turns(self) -> bool: ...
    def nudge(self) -> None: ...


class Mailbox:
    """The messages that wait for one activation."""

    __slots__ = (
        "_followers",
        "_has_newcomers",
        "_overflow_bytes",
        "_owner",
        "_parked_senders",
        "_recount_at",
        "_was_full",
        "backlog",
        "capacity",
        "parked",
        "queue",
    )

    def __init__(self, owner: MailboxOwner) -> None:
        self._owner = owner
        self.queue: deque[Message] = EMPTY
        self.capacity = owner.cls.cls.mailbox_messages_max
        self.parked: dict[Message, QuorateError] = {}
        """The messages that wait for other code, with the error for each if that comes too late.
        They have left `queue`, and are older than their senders' messages in it."""
        self._parked_senders = NO_SENDERS
        self.backlog: Admission | None = None
        self._overflow_bytes = 0
        """The size of the messages beyond `capacity`, including withdrawn ones until a recount."""
        self._followers = 0
        """The guaranteed tells that are here only to stay ahead of a later message. They would
        otherwise wait at their sender, so they take no room in a bounded mailbox."""
        self._has_newcomers = False
        """Whether another message has arrived behind such tells, which it may be able to pass."""
        self._recount_at = 0.0
        self._was_full = False
        """Whether a message has found the mailbox full since it was last empty."""

    def put(self, message: Message) -> bool:
        """Queue a message, or return False if it is an ask that was answered or refused instead.

        Raises:
            MailboxFull: There is no room for the message.
            Moved: There is no room for an ask, which must wait on its sender's host.
        """
        owner = self._owner
        overflow_bytes = 0
        if (self.queue or self.parked) and self._count() >= self.capacity:
            overflow_bytes = self._overflow(message)
        has_terms = message.options or owner.cls.terms
        if has_terms and message.kind == "ask" and not owner.host.on_asked(owner, message):
            return False
        is_busy = (
            self.queue and not message.until and (self.backlog or owner.host.gate.is_saturated)
        )
        if is_busy and (refusal := self.admission().on_arrival(ticket_of(message))):
            message.fail(self._error_for(message, refusal))
            return False
        may_wait = (message.origin or message.until) and (
            self.queue or owner.has_exclusive_turns or owner.host.gate.closed
        )
        if may_wait and deadline_of(message) < math.inf:
            self._plan_notice(message, message.came_at)
        if self.queue is EMPTY:
            self.queue = deque()
        has_priority = message.options is not None and "priority" in message.options
        if has_priority and not isinstance(self.queue, PriorityMailbox):
            self.queue = PriorityMailbox(self.queue)  # until the mailbox is next empty
        self.queue.append(message)
        self._overflow_bytes += overflow_bytes
        if message.options is not None and FOLLOWS in message.options:
            self._followers += 1
        elif self._followers:
            self._has_newcomers = True
        return True

    def pop(self, now: float) -> Message:
        """Remove and return the next message. It has ended if its turn has come too late."""
        if self._has_newcomers and now >= self._recount_at:
            self._reorder(list(self.queue), now)
        message = self.queue.popleft()
        if message.options is not None and BEHIND in message.options and not message.ended:
            earlier = self._owner.host.take_stored_tell(self._owner, message)
            if earlier is not None:
                self.queue.appendleft(message)
                return earlier
        if message.notice or self._overflow_bytes or self._followers:
            self._release(message)
        if message.ended or (now > message.deadline and self.expire(message, now)):
            return message
        if message.until and self._patience_s(message, now):
            if now > message.deadline:
                self._extend(message, now)
            return message
        has_backlog = self.backlog or now - message.came_at > STANDING_S
        if has_backlog and (refusal := self.admission().on_start(ticket_of(message), now)):
            message.fail(self._error_for(message, refusal))
        return message

    def remove(self, message: Message) -> None:
        """Remove a message ahead of its turn."""
        if type(self.queue) is deque and self.queue[-1] is message:  # a search would be slow
            self.queue.pop()
        else:
            self.queue.remove(message)
        self._release(message)

    def take_all(self) -> list[Message]:
        """Empty the mailbox, and return the messages that have not ended, in order."""
        messages = [*self.parked, *self.queue]
        self.parked.clear()
        self.queue = EMPTY
        self._overflow_bytes = 0
        for message in messages:
            self._release(message)
        return [message for message in messages if not message.ended]

    def _release(self, message: Message) -> None:
        """Free the room of a message that has left, and keep it from being refused."""
        if message.notice is not None:
            notice, bucket = message.notice
            message.notice = None
            bucket.pop(notice, None)
        self._followers -= _is_follower(message)
        if self._overflow_bytes:
            self._overflow_bytes = max(0, self._overflow_bytes - message.size_bytes())

    def on_idle(self) -> None:
        """Record that no turn follows for now."""
        if not self.queue:
            self.queue = EMPTY
            self._was_full = False
        if self.backlog is not None:
            self.backlog.on_empty(self._owner.host.now())
            self.backlog = self.backlog if self.backlog.late_flows else None

    # --- waiting for code -------------------------------------------------------------------------

    def park(self, message: Message, error: QuorateError) -> None:
        """Keep a message that `pop` has returned, until `unpark` or `take_all`."""
        if self._count() >= self.capacity:  # it keeps its room
            self._overflow_bytes += message.size_bytes()
        self.parked[message] = error
        if not message.has_option(STRANDED):
            self._parked_senders |= set(_senders_of(message))
        if deadline_of(message) < math.inf:
            self._plan_notice(message, self._owner.host.now())

    def is_behind_parked(self, message: Message) -> bool:
        """Return whether a message must stay behind a parked one."""
        return not self._parked_senders.isdisjoint(_senders_of(message))

    def unpark(self) -> None:
        """Put the parked messages back at the front. Some may be parked again."""
        self.queue = self.queue or deque()
        waiting = [*self.parked, *self.queue]
        self.parked.clear()
        self._reorder(waiting, self._owner.host.now())
        self._parked_senders = NO_SENDERS
        self._owner.nudge()

    # --- deadlines --------------------------------------------------------------------------------

    def admission(self) -> Admission:
        """Return the admission of the line that delays this agent: the host's, or its own."""
        owner = self._owner
        gate = self._owner.host.gate
        # Short turns hardly wait at the gate.
        if gate.is_saturated and not 0 < owner.cpu_s < PROBE_INTERVAL_S:
            return gate.admission
        if self.backlog is None:
            self.backlog = Admission(f"agent {owner.name!r}", owner.host.mailboxes)
        return self.backlog

    def _timeout_s(self, message: Message) -> float:
        """Return the timeout of a background ask. A forwarded ask has only a part of it left."""
        return max(ticket_of(message).timeout_s, self._owner.host.context.settings.timeout_s)

    def _patience_s(self, message: Message, now: float) -> float:
        """Return how much longer the caller waits for an extension, or 0 if none is allowed."""
        if message.until <= max(deadline_of(message), now):
            return 0.0
        return max(0.0, message.deadline + self._timeout_s(message) - now)

    def _extend(self, message: Message, now: float) -> None:
        """Give a background ask its whole timeout again, as if it had just arrived."""
        timeout_s = self._timeout_s(message)
        self._owner.host.on_extended(self._owner, message, min(timeout_s, message.until - now))
        message.came_at = message.deadline - timeout_s

    def _plan_notice(self, message: Message, now: float) -> None:
        """Plan when to look at a waiting ask: to extend its deadline, or else to refuse it."""
        patience_s = self._patience_s(message, now)
        at = now + PATIENCE_RATIO * patience_s if patience_s else ticket_of(message).notice_at
        notice = _Notice(self, message)
        message.notice = notice, self._owner.host.context.group.deadlines.add(at, notice)

    def on_notice(self, message: Message, now: float) -> None:
        """Extend or refuse a waiting ask before its caller would report an unknown outcome."""
        if self._patience_s(message, now):
            if self._owner.paused or message in self.parked or self._is_advancing(message):
                self._extend(message, now)
                self._recount(now)
            self._plan_notice(message, now)
        elif refusal := self.refusal_of(message):
            message.fail(refusal)
            if message in self.parked:  # the messages behind it can start
                self.unpark()

    def _is_advancing(self, message: Message) -> bool:
        """Return whether other turns keep an ask waiting, as opposed to an agent that hangs."""
        owner = self._owner
        # Background work can wait for a long turn, if a time limit will end that turn.
        outlasts_turn = owner.turn and owner.turn.until and message.has_option(PATIENT)
        return bool(owner.at_gate or owner.last_active > message.came_at or outlasts_turn)

    def refusal_of(self, message: Message) -> QuorateError | None:
        """Return the error for an ask that has not started in time, if other turns are the cause.

        If no turn has ended meanwhile, the agent hangs, which the caller's breaker must notice.
        Then only the asks beyond `capacity` are refused.
        """
        if message in self.parked:
            return self.parked[message]
        owner = self._owner
        ticket = ticket_of(message)
        if not message.came_at or ticket.deadline == math.inf or owner.paused or not owner.holds:
            return None
        if self._is_advancing(message):
            refusal = self.admission().on_expired(ticket, owner.host.now())
            return refusal and self._error_for(message, refusal)
        if message.overflows:
            return self.refuse("and the call was not started by its deadline", MailboxTimeout)
        return None

    def _error_for(self, message: Message, refusal: Overloaded) -> QuorateError:
        """Return the error for an ask that admission has refused."""
        if not message.until and message.has_option(WAIT_S):
            # Its caller seemed to have left. If it has not, it must not resend it out of order.
            return Timeout(str(refusal))
        if self._was_full:
            return MailboxTimeout(str(refusal), retry_after=refusal.retry_after)
        return refusal

    def expire(self, message: Message, now: float) -> bool:
        """Fail a remote ask whose deadline has passed, and return whether it had."""
        if message.origin is None or now <= message.deadline or message.kind == "tell":
            return False
        if self._patience_s(message, now):
            return False
        text = f"{message.method}: the call was not started by its deadline"
        message.fail(self.refusal_of(message) or Timeout(f"agent {self._owner.name!r}, {text}"))
        return True

    # --- limits -----------------------------------------------------------------------------------

    def _count(self) -> int:
        return len(self.queue) + len(self.parked)

    def _overflow(self, message: Message) -> int:
        """Return the bytes that a message takes beyond `capacity`, or raise an error of `put`."""
        cls = self._owner.cls
        is_ask = message.kind == "ask"
        is_limited = cls.limits_mailbox and not (is_ask and cls.cls.mailbox_full == "wait")
        if is_limited or self._overflow_bytes >= WAITING_BYTES_MAX:
            self._recount(message.came_at)
        if self._count() < self.capacity:
            return 0
        self._was_full = True
        is_exempt = message.kind == "call" or message.has_option(HELD) or _is_follower(message)
        if is_limited and not is_exempt and self._count() - self._followers >= self.capacity:
            raise self.refuse(f"mailbox_messages_max is {self.capacity}")
        # An ask of this host would take the same memory if it waited anywhere else.
        if self._overflow_bytes >= WAITING_BYTES_MAX and (message.origin or message.kind == "tell"):
            if is_ask and not self._owner.anonymous:
                raise Moved("the mailbox is full", epoch=MAILBOX_IS_FULL)
            raise self.refuse(f"with over {WAITING_BYTES_MAX} bytes")
        message.overflows = True
        return message.size_bytes()

    def _recount(self, now: float) -> None:
        """Drop the asks that were given up, and reorder the rest, unless that was just done."""
        if now < self._recount_at:
            return
        self._reorder([m for m in list(self.queue) if not (m.ended or self.expire(m, now))], now)

    def _reorder(self, waiting: list[Message], now: float) -> None:
        """Make `waiting` the contents of the mailbox, with the backlog last."""
        self._recount_at = now + RECOUNT_PER_MESSAGE_S * len(self.queue)
        waiting = with_backlog_last(waiting)
        self.queue.clear()
        for message in waiting:
            self.queue.append(message)
        self._has_newcomers = False
        self._followers = sum(map(_is_follower, waiting))
        overflow = [*self.parked, *waiting][self.capacity :]
        self._overflow_bytes = sum(message.size_bytes() for message in overflow)

    def refuse(self, limit: str, kind: type[MailboxFull] = MailboxFull) -> MailboxFull:
        """Count a refusal, and return its error."""
        self._owner.host.mailboxes.refused += 1
        return kind(
            f"the mailbox of agent {self._owner.name!r} is full ({self._count()} messages "
            f"waiting, {limit}); retry later",
            retry_after=FULL_RETRY_AFTER_S,
        )


@dataclass(eq=False, slots=True)
class _Notice:
    """Calls `Mailbox.on_notice` for an ask that still waits."""

    mailbox: Mailbox
    message: Message

    def on_deadline(self, now: float) -> None:
        """See `Expirable`."""
        if not self.message.ended:
            self.mailbox.on_notice(self.message, now)
