"""Tells with at-least-once or exactly-once delivery.

A tell from a strong turn, and an `exactly_once` tell from any turn that may write, is a row in that
turn's commit. The Raft group keeps it until the receiving turn commits (see
`reminders/durable_messages.py`). All other guaranteed tells wait in this host's memory, and are
resent until the agent acknowledges them (see `tell_queues.py`). They are lost if this host dies.
"""

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress
from contextvars import Context
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.acting_instance import refuse_if_replaced
from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.calls.background_calls import until_answered
from quorate.core.calls.caller import current_caller
from quorate.core.calls.retry import Retry
from quorate.core.errors import (
    Fenced,
    NoQuorum,
    Overloaded,
    QuorateError,
    Stopped,
)
from quorate.core.group.fingerprints import CALLER
from quorate.core.group.namespaces import RECEIPTS
from quorate.core.machine import commands
from quorate.core.machine.large_values import references_in, size_of
from quorate.core.machine.write_batch import AGENT_MESSAGES
from quorate.core.structures.dicts import drop_oldest
from quorate.core.telemetry import tracing
from quorate.core.values import codec
from quorate.hosts.agents.activation.activation import activation_of, strong_turn
from quorate.hosts.agents.activation.outbox import FENCED
from quorate.hosts.agents.activation.priority_mailbox import NORMAL, rank_in, rank_of
from quorate.hosts.agents.messaging.dead_letters import DeadLetter, letter_id
from quorate.hosts.agents.messaging.outgoing_message import OutgoingMessage
from quorate.hosts.agents.messaging.proxy_types import (
    KNOWN,
    NO_TYPE_INFO,
    Args,
    Named,
    ProxyTypeInfo,
    Starts,
    split_type_info,
)
from quorate.hosts.agents.messaging.run_protocols import RecordingCaller
from quorate.hosts.agents.messaging.stored_tells import STORED_OPTIONS, stored_form
from quorate.hosts.agents.messaging.tell_queues import SENT, PendingTell, TellQueues
from quorate.hosts.agents.model import envelope as wire
from quorate.hosts.agents.model.durable_message import (
    CLIENT,
    RETRY,
    DurableMessage,
    key_of,
    line_of,
    list_as_dead,
    precedes_stop,
    waits,
)
from quorate.hosts.agents.model.message import (
    BEHIND,
    MESSAGE_BYTES,
    OWNER,
    RECEIPT,
    WAITING_BYTES_MAX,
    Sender,
)
from quorate.hosts.agents.model.names import home_of
from quorate.hosts.agents.model.transactions import propose_or_raise, still_absent, transact
from quorate.hosts.agents.model.turn import Turn, current_turn
from quorate.hosts.agents.state.buffer import OutboxEntry, TurnBuffer
from quorate.hosts.workers.task_owner import TaskOwner

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.messaging.ask_retry import Ask, AskHandle
    from quorate.hosts.agents.messaging.envelope_batcher import EnvelopeBatcher
    from quorate.hosts.agents.messaging.parts import AgentParts
    from quorate.hosts.agents.messaging.routing import MessageRouter
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.model.message import Message


# --------------------------------------------------------------------------------------------------
# Extends the deadline of a guaranteed tell while its agent's host still has the message.
#
# The sender's deadline then passes only when the message or its acknowledgement was lost. A long
# wait in the mailbox or a slow method causes no second delivery.

FIRST_S: Final = 0.5
"""A message that is handled sooner costs no traffic."""
EVERY_S: Final = 10.0
EXTENSION_S: Final = 30.0


class Keepalive:
    """Extends deadlines for the guaranteed tells that one host receives."""

    def __init__(self, context: AgentContext, envelopes: EnvelopeBatcher) -> None:
        self._now = context.group.clock.monotonic
        self._scheduler = context.group.scheduler
        self._envelopes = envelopes

    def watch(self, activation: Activation, message: Message) -> None:
        """Keep the sender of a message waiting until it ends or leaves this activation."""
        if isinstance(message, OutgoingMessage) or message.deadline - self._now() < 4 * FIRST_S:
            self._extend(message)
        self._scheduler.call_later(FIRST_S, partial(self._check, activation, message))

    def _check(self, activation: Activation, message: Message) -> None:
        if activation.alive and not message.ended:
            self._extend(message)
            self._scheduler.call_later(EVERY_S, partial(self._check, activation, message))

    def _extend(self, message: Message) -> None:
        wait_s = max(EXTENSION_S, message.deadline - self._now())
        if isinstance(message, OutgoingMessage):
            message.allow(wait_s)
        elif message.origin is not None:
            message.deadline = self._now() + wait_s
            terms = [wire.TERMS, message.id, int(wait_s * 1000), message.stops]
            self._envelopes.add(message.origin.host, terms)


# --------------------------------------------------------------------------------------------------
# Tells with at-least-once or exactly-once delivery.

LINE_BYTES_MAX: Final = WAITING_BYTES_MAX
"""The approximate limit on the stored messages from one agent to another."""
INLINE_BYTES_MAX: Final = 128 << 10
"""Larger arguments of a stored tell are a large value, which its row refers to."""
STORED_BYTES_MAX: Final = 512 << 10
"""The largest arguments of a client's dead letter that is stored before the client's call ends."""
UNCHECKED_BYTES: Final = 64 << 10
"""How much a host adds to a stored queue before it first measures that queue."""
RECOUNT_PER_ROW_S: Final = 2e-5
"""The pause between two scans of a stored queue, for each row in it."""
LINES_KNOWN_MAX: Final = 10_000
PAGE_ROWS: Final = 16
NAMES_SHOWN_MAX: Final = 3


async def start_recipient(context: AgentContext, starts: Starts) -> None:
    """Start the agent of a stored message. If that fails, the message waits for another starter."""
    now = context.group.clock.monotonic
    timeout_s = context.settings.timeout_s
    with suppress(QuorateError):
        await until_answered(lambda: starts(now() + timeout_s))


class GuaranteedSender(TaskOwner):
    """The guaranteed tells that one host sends."""

    def __init__(
        self, context: AgentContext, parts: AgentParts, ask: Ask, router: MessageRouter
    ) -> None:
        super().__init__(context.group, "guaranteed delivery")
        self._context = context
        self._directory = parts.directory
        self._classes = parts.classes
        self._ask = ask
        self._router = router
        self._dead_letters = parts.dead_letters
        self._number = 0
        self._process = router.last_id
        """Stands for the sender in the keys of tells that no agent sends."""
        self._room: dict[str, tuple[int, float]] = {}
        """Stored queue -> (the bytes that it can still take, the earliest time of its next scan)"""
        self._queues = TellQueues(
            self._group, self._attempt, self._on_ended, self._tasks.spawn, router.last_id
        )
        self.queues = self._queues.queues
        self.stored: dict[tuple[str, str, int], tuple[str, int]] = {}
        """(sender, target, rank of a priority) -> the `BEHIND` of such messages, while a stored
        tell may be pending."""
        self._starting: dict[str, asyncio.Task[None]] = {}
        self._waiting = self._waiting_bytes = 0

    def tell(
        self,
        target: str,
        method: str,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        options: dict[str, Any],
    ) -> None:
        """Send a guaranteed tell. Raises `UsageError`, `Overloaded`, `NotCommitted`, `Stopped`."""
        if self._stopped:
            raise Stopped("the host is stopped or stopping")
        refuse_if_replaced()
        turn = current_turn.get()
        known = NO_TYPE_INFO
        if KNOWN in options:
            options, known = split_type_info(options, args, kwargs)
        body = wire.encode_call(args, kwargs, method)
        is_once = options.get("delivery") != "at_least_once"
        if is_once and _commits(turn) and home_of(target) is None:
            assert turn is not None
            self._with_commit(turn, target, method, body, options, known)
            return
        retry: Retry = options.get("retry") or RETRY
        sent = tracing.along({name: options[name] for name in SENT if name in options}) or {}
        if known.starts is not None:
            sent[KNOWN] = ProxyTypeInfo(
                None, known.starts, kind=known.kind, stored_start=known.stored_start
            )
        if is_once:
            made = f"{self._group.rng.getrandbits(120):030x}"
            sent["request_id"] = options.get("request_id", made)
        sender = "" if turn is None else turn.activation.name
        tell = PendingTell(sender, target, method, body, sent, retry)
        if turn is None or not _must_wait(turn, target, self._context.loop):
            self._put(tell)
            return
        activation = activation_of(turn)
        activation.sharing.hurry()  # the turn must not join a commit that could drop this message
        self._count_in(tell)
        activation.outbox.put(turn, partial(self._release, tell), target)

    # --- with the turn's commit -------------------------------------------------------------------

    def joins_commit(self, target: str) -> bool:
        """Return whether a tell that names no `delivery` is part of the running turn's commit."""
        turn = strong_turn()
        is_own = turn is not None and activation_of(turn).host.context is self._context
        return is_own and home_of(target) is None

    def _with_commit(
        self,
        turn: Turn,
        target: str,
        method: str,
        body: bytes,
        options: Named,
        known: ProxyTypeInfo,
    ) -> None:
        holder = activation_of(turn)
        if error := self._directory.class_error(target, known.kind):
            raise error
        if holder.degraded:
            raise NoQuorum(
                f"agent {holder.name!r}: an exactly-once message cannot be sent without a majority"
            )
        key = self._next_key(target, holder.life, holder.epoch, body, options)
        sender = Sender(self._context.host_id, holder.name, holder.epoch)
        message = stored_form(self._group, sender, method, body, options, known)
        line = holder.name, target, rank_in(options)
        on_stored = partial(self._on_stored, line, key, known.starts)
        self._add(holder.state.begin(turn), key, message, on_stored)
        turn.recipients = turn.recipients or {}
        is_needed = message.is_default and target != holder.name
        turn.recipients[target] = method if is_needed else turn.recipients.get(target, "")

    def _add(
        self, buffer: TurnBuffer, key: str, message: DurableMessage, on_stored: Callable[[], None]
    ) -> None:
        tell = OutboxEntry(key, on_stored)
        size_bytes = len(message.body)
        if size_bytes > INLINE_BYTES_MAX or buffer.must_upload(size_bytes):
            tell.prepare = partial(self._upload, key, message)
            buffer.commits_alone = True
        else:
            buffer.tell(key, message.encode())
        buffer.outgoing.append(tell)

    def _next_key(self, target: str, life: int, epoch: int, body: bytes, options: Named) -> str:
        """Return the key of a tell that is about to be stored. Raises `Overloaded`."""
        self._number += 1
        key = key_of(target, life, epoch, self._number, options.get("priority", "normal"))
        if not self._reserve(line_of(key), len(body) + MESSAGE_BYTES):
            raise Overloaded(
                f"agent {target!r} already has {LINE_BYTES_MAX} bytes of pending messages from "
                "this sender; the message was not sent",
                retry_after=FULL_RETRY_AFTER_S,
            )
        return key

    async def store(
        self, target: str, method: str, args: Args, kwargs: Named, options: Named
    ) -> bool:
        """Store the tell of a handler or a run with its receipt. Return False if that exists.

        Like the stored result of an ask, a receipt does not count for a later incarnation of the
        agent, whose state lacks the effect. A tell that names `delivery` can outlast a stop.
        """
        options, known = split_type_info(options, args, kwargs)
        if error := self._directory.class_error(target, known.kind):
            raise error
        body = wire.encode_call(args, kwargs, method)
        receipt = options[RECEIPT]
        if not isinstance(current_caller.get(), RecordingCaller):  # a body would miss the error
            self._dead_letters.check_room(target, known.kind)
        key = self._next_key(target, self._process, 0, body, options)
        (stored,), _ = await self._group.large.store(line_of(key), [""], [body], INLINE_BYTES_MAX)
        sender = Sender(self._context.host_id)
        data = stored_form(self._group, sender, method, stored, options, known).encode()
        life = self._life_of(target)
        earlier = self._group.machine.kv_get(receipt, RECEIPTS)
        is_new = still_absent(receipt, RECEIPTS)
        if earlier and "delivery" not in options and 0 < _recipient_life(earlier.value) < life:
            is_new = commands.compare(receipt, "mod", "=", earlier.mod_revision, RECEIPTS)
        put = commands.put(key, codec.dumps([0, data]), ns=AGENT_MESSAGES)
        command = commands.txn([is_new], [put, _put_receipt(options, life)])
        if stored is not body:
            command = commands.with_uploads([stored], command)
        size_bytes = len(data) + MESSAGE_BYTES
        what = f"a tell to agent {target!r}"
        if not await transact(self._group, command, size_bytes, None, what):
            return False
        self._on_stored(("", target, rank_in(options)), key, known.starts)
        has_changed = target in self._starting or self._life_of(target) != life
        if has_changed and not (self._stopped or precedes_stop(self._group.machine, key)):
            Context().run(self._tasks.spawn, self._update_receipt(target, options))
        return True

    def _life_of(self, target: str) -> int:
        """Return an agent's incarnation, or 0 if it has none or its state may outlast a stop."""
        record = self._directory.peek(target)
        known = record and self._classes.get(record.kind)
        return record.life if record and known and not known.cls.keep_state else 0

    async def _update_receipt(self, target: str, options: Named) -> None:
        """Name the incarnation that was started for a tell, or while it was being stored."""
        if starting := self._starting.get(target):
            await asyncio.wait([starting])
        with suppress(QuorateError):
            command = _put_receipt(options, self._life_of(target))
            await self._group.propose(command, MESSAGE_BYTES, None)

    async def _upload(self, key: str, message: DurableMessage, buffer: TurnBuffer) -> None:
        reference = await self._group.large.upload(message.body)
        buffer.uploads += (reference,)
        buffer.add_row(AGENT_MESSAGES, key, message._replace(body=reference).encode())

    def _on_stored(self, line: tuple[str, str, int], key: str, starts: Starts | None) -> None:
        """Keep later messages behind a committed tell, and start its agent if necessary."""
        self.stored[line] = key, self._group.applied_index
        _, target, _ = line
        may_start = starts and not self._stopped and target not in self._starting
        is_missing = may_start and self._directory.lookup(target) is None
        if starts and is_missing and not precedes_stop(self._group.machine, key):
            task = Context().run(self._tasks.spawn, start_recipient(self._context, starts))
            self._starting[target] = task
            task.add_done_callback(lambda _: self._starting.pop(target))

    def _reserve(self, line: str, size_bytes: int) -> bool:
        """Take room in a stored queue, or return False. It is scanned only when it may be full."""
        room_bytes, recount_at = self._room.pop(line, (UNCHECKED_BYTES, 0.0))
        drop_oldest(self._room, LINES_KNOWN_MAX - 1)
        if room_bytes <= 0 and (now := self._now()) >= recount_at:
            room_bytes = LINE_BYTES_MAX
            recount_at = now
            for row in self._group.machine.kv_rows(line, AGENT_MESSAGES, step=PAGE_ROWS):
                room_bytes -= len(row.value) + MESSAGE_BYTES
                room_bytes -= sum(map(size_of, references_in(row.value)))
                recount_at += RECOUNT_PER_ROW_S
        self._room[line] = room_bytes - size_bytes, recount_at
        return room_bytes > 0

    # --- order with other messages ----------------------------------------------------------------

    def keep_behind(self, message: OutgoingMessage) -> None:
        """Keep a message that is about to leave from overtaking its sender's guaranteed tells."""
        assert message.sender is not None
        line = message.sender.name, message.target, rank_of(message)
        if not message.is_queued_tell:
            self._queues.send_ahead(*line)
        if (stored := self.stored.get(line)) is not None:
            if self._is_pending(stored[0]):
                message.set_option(BEHIND, list(stored))
            else:
                del self.stored[line]

    def _is_pending(self, key: str) -> bool:
        row = self._group.machine.kv_get(key, AGENT_MESSAGES)
        return row is not None and waits(row.value)

    async def wait_for_arrival(self, sender: str, targets: Collection[str]) -> None:
        """Wait until an agent's earlier messages to these agents are in their mailboxes."""
        for target in targets:
            self._queues.send_ahead(sender, target, NORMAL)
        router = self._router
        if unconfirmed := [
            name for name in targets if name in router.routes or name in router.holds
        ]:
            await asyncio.gather(*map(router.confirm_arrival, unconfirmed))

    def sweep(self) -> None:
        """Forget the stored tells that have been handled."""
        for line, (key, _) in list(self.stored.items()):
            if not self._is_pending(key):
                del self.stored[line]

    # --- until it is acknowledged -----------------------------------------------------------------

    def _put(self, tell: PendingTell) -> None:
        self._count_in(tell)
        self._release(tell, None)

    def _count_in(self, tell: PendingTell) -> None:
        """Charge a tell to this host's memory. Raises `Overloaded`, `Stopped`."""
        if self._stopped:
            raise Stopped("the host is stopped or stopping")
        if self._waiting_bytes >= WAITING_BYTES_MAX:
            raise Overloaded(
                f"agent {tell.target!r}, {tell.method}: this host already has "
                f"{self._waiting_bytes} bytes of unacknowledged messages; the message was not sent",
                retry_after=FULL_RETRY_AFTER_S,
            )
        self._waiting += 1
        self._waiting_bytes += tell.size_bytes

    def _count_out(self, tell: PendingTell, error: QuorateError | None) -> None:
        """Forget a tell, or keep it as a dead letter if it has an error."""
        self._waiting -= 1
        self._waiting_bytes -= tell.size_bytes
        if error is not None:
            options = {**tell.options, "delivery": "at_least_once", "retry": tell.retry}
            known = tell.options.get(KNOWN, NO_TYPE_INFO)
            stored = stored_form(
                self._group, self.sender_of(tell.sender), tell.method, tell.body, options, known
            )
            stored = stored._replace(why=str(error), carried=tell.options.get(tracing.CARRIED))
            id_ = self._keep_dead(tell, tell.sender or f"host {self._context.host_id}", stored)
            text = f"tell {tell.method} to agent {tell.target!r} was dead-lettered as {id_}"
            self._group.failures.failed("messages", text, error)

    async def _on_ended(self, tell: PendingTell, error: QuorateError | None) -> None:
        self._count_out(tell, error)

    def _release(self, tell: PendingTell, error: QuorateError | None) -> None:
        """Queue a tell that leaves its sender's outbox, or give it up."""
        if self._stopped:
            return
        if error is None:
            self._queues.add(tell)
        else:
            self._count_out(tell, error)

    def _attempt(self, tell: PendingTell, options: dict[str, Any]) -> AskHandle:
        args, kwargs = wire.decode_call(tell.body)
        return self._ask(
            tell.target, tell.method, args, kwargs, options, self.sender_of(tell.sender)
        )

    def sender_of(self, name: str) -> Sender:
        """Return the sender with its current epoch, because it may have moved."""
        record = self._directory.peek(name) if name else None
        return Sender(self._context.host_id, name, 0 if record is None else record.epoch)

    def _keep_dead(self, tell: PendingTell, who: str, stored: DurableMessage) -> str:
        dead = DeadLetter(
            self._group.clock.wall(), tell.target, tell.method, "tell", who, stored.why
        )
        return self._dead_letters.keep(dead, stored, partial(self._put, tell))

    async def keep_for_client(
        self, target: str, durable: DurableMessage, id_: str, options: Named
    ) -> None:
        """Store a client's tell that ran out of attempts as a dead letter.

        One that is large or has the program's request ID is stored in the background.

        Args:
            target: The name of the agent.
            durable: The message, with the reason.
            id_: Makes a retry of this call harmless. Its last digits sort a client's letters.
            options: The options of the tell. A request ID is one that the program gave.

        Raises:
            Unavailable: The group cannot be reached.
            Overloaded: This host has no room for it, so the client keeps it.
        """
        self._group.failures.totals["messages"] += 1  # the client has logged it
        durable = durable._replace(sender="", origin=CLIENT)
        if "request_id" in options or len(durable.body) + len(durable.start) > STORED_BYTES_MAX:
            self._dead_letters.check_room(target, in_group=False)
            options = {name: value for name, value in options.items() if name != CALLER}
            retry = Retry(
                durable.tries, delay=durable.delay_ms / 1000, delay_max=durable.delay_max_ms / 1000
            )
            tell = PendingTell("", target, durable.method, durable.body, options, retry)
            stored = {name: options[name] for name in STORED_OPTIONS if name in options}
            self._keep_dead(tell, CLIENT, durable._replace(options=stored or None))
            return
        priority = options.get("priority", "normal")  # each has its own line, as in `key_of`
        line = CLIENT if priority == "normal" else f"{CLIENT}.{priority}"
        key = f"{target}*{line}*{id_[-8:].encode().hex()}{letter_id(id_)}"
        record = self._directory.peek(target)
        command = commands.txn(
            [still_absent(key, AGENT_MESSAGES)],
            [
                list_as_dead(durable, key, record.kind if record else ""),
                commands.put(key, codec.dumps([0, durable.encode()]), ns=AGENT_MESSAGES),
            ],
        )
        size_bytes = len(durable.body) + len(durable.start) + len(durable.why)
        what = f"keep a dead letter for agent {target!r}"
        await propose_or_raise(self._group, command, size_bytes, None, what)

    # --- shutdown ---------------------------------------------------------------------------------

    def has_unacknowledged(self) -> bool:
        return self._waiting > 0

    def stop(self) -> None:
        """Stop delivering. Unacknowledged messages are lost. Safe to call twice."""
        if self._waiting and not self._stopped:
            targets = ", ".join(repr(target) for _, target in islice(self.queues, NAMES_SHOWN_MAX))
            self._context.on_problem(
                f"the host stopped with {self._waiting} unacknowledged tells, which may be lost "
                f"(to agents such as {targets}); only a strong turn's tells outlive a host"
            )
        if not self._stopped and (count := self._dead_letters.unstored_count):
            self._context.on_problem(
                f"the host stopped with {count} dead letters that were not stored, and are lost"
            )
        super().stop()

    def statistics(self) -> dict[str, object]:
        return {"unacknowledged": self._waiting}


def _put_receipt(options: Named, life: int) -> commands.Command:
    return commands.put(options[RECEIPT], codec.encode_value([options[OWNER], life]), ns=RECEIPTS)


def _recipient_life(receipt: bytes) -> int:
    match codec.decode_value(receipt):
        case [_, int(life)]:
            return life
        case _:
            return 0


def _must_wait(turn: Turn, target: str, loop: asyncio.AbstractEventLoop) -> bool:
    """Return whether a tell of a turn's code must be queued in the outbox. Raises `Fenced`."""
    activation = activation_of(turn)
    if activation.collects:
        raise Fenced(f"agent {activation.name!r}, epoch {activation.epoch}: {FENCED}")
    # An agent that has merely stopped has no successor whose messages it could overwrite.
    return not activation.is_fenced and activation.outbox.must_wait(turn, target, loop)


def _commits(turn: Turn | None) -> bool:
    """Whether something can be added to the turn's commit."""
    return turn is not None and turn.can_write and not activation_of(turn).anonymous
