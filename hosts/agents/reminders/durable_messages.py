"""Delivers the messages that the Raft group keeps until their agent has handled them.

Invariants: the turn that handles a message also commits its completion, so it takes effect once,
even across moves. Each sender's queue (a *line*) is delivered one message at a time, oldest first.
A message whose method fails too often, or whose agent does not exist, is marked as a dead letter in
place. Every message is therefore handled or dead-lettered, and a dead letter can be retried.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from quorate.core import codec
from quorate.core.errors import NotCommitted, Refused, Unavailable, UsageError
from quorate.core.machine import commands, results
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.machine.write_batch import AGENT_MESSAGES
from quorate.core.retry import Retry
from quorate.core.tasks import shield
from quorate.hosts.agents.activation.activation import activation_of
from quorate.hosts.agents.messaging.dead_letters import (
    DeadLetter,
    RetryableLetter,
    letter_id,
    owner_of,
)
from quorate.hosts.agents.reminders.delivery import Deliveries
from quorate.hosts.agents.reminders.due_queue import Delivery, Key
from quorate.hosts.agents.reminders.host_interface import DeliveryHost
from quorate.hosts.agents.reminders.reminders import Fired, fire
from quorate.hosts.agents.reminders.retries import stored_retry
from quorate.hosts.model import durable_message
from quorate.hosts.model.durable import fitting_id
from quorate.hosts.model.durable_message import (
    DEAD,
    NOBODY_S,
    DurableMessage,
    dead_key,
    hook_of,
    key_of,
    line_of,
    list_as_dead,
    read_message,
    target_of,
    waits,
)
from quorate.hosts.model.envelope import decode_call
from quorate.hosts.model.log_context import working
from quorate.hosts.model.message import BEHIND, MIN_VERSION, NO_CODE, Message, Sender, Work
from quorate.hosts.model.turn import RUNNING, Turn, current_turn

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord, KvRecord
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.model.context import AgentContext
    from quorate.hosts.model.hooks import AgentHooks

AT_ONCE_MS: Final = 0
PAGE_ROWS: Final = 16
LINES_KNOWN_MAX: Final = 10_000
HANDLED_ROWS: Final = 64
"""The number of handled messages whose rows are deleted together."""
DEAD_ROWS: Final = 1000
"""How many dead letters a cleanup reads on average."""
CALL_S: Final = 5.0
CLEANUP: Final = "the cleanup of stored messages"
NEXT_AGENT: Final = "+"
"""Sorts directly after the `*` that ends an agent's name in a key."""
LAST_IN_LINE: Final = "~"
"""Sorts after the number of every message in a line."""


class DurableMessages(Deliveries):
    """Delivers the stored messages for one host's agents."""

    what = "message"
    has_sender = True

    def __init__(self, context: AgentContext, this_host: DeliveryHost) -> None:
        super().__init__(context, this_host)
        self._handled: list[str] = []
        """Rows to be deleted."""
        self._over: dict[str, str] = {}
        """Line -> the key up to which it is handled or dead-lettered, so those rows are skipped."""
        self._heads: dict[str, str] = {}
        """Line -> the key of its message that was scheduled last."""
        self._senders: dict[str, str] = {}
        """Line -> the name of its sender, for the lines in `_heads`."""
        self._tidying = False
        self._listed: dict[str, str] = {}
        """The ID of each dead letter that was last listed -> the key of its row in `DEAD`."""
        self._dead_credit_rows = 0
        """While it is negative, the cleanups pay for the last count of the dead letters."""

    # --- events -----------------------------------------------------------------------------------

    def on_applied(self, changes: Iterable[Change], message_keys: Sequence[str], /) -> None:
        """Handle the binding changes and the stored messages of an applied log entry."""
        placed_here = self._this_host.placed_here
        if changes:
            self._follow_bindings(changes, AGENT_MESSAGES)
        for key in message_keys:
            name, line = target_of(key), line_of(key)
            if key <= self._over.get(line, ""):
                del self._over[line]  # a dead letter was retried
            if self._heads.get(line) in self.schedule.keys(name):
                continue  # it waits for the scheduled message
            record = self._group.machine.agent(name)
            if record is not None and placed_here(record):
                self._add_next(name, line)
                self._check_soon()

    def on_snapshot_installed(self) -> None:
        self.schedule.clear()
        self._over.clear()
        if self._group.machine.kv_range(ns=AGENT_MESSAGES, limit=1):
            self._scan("")

    # --- lines ------------------------------------------------------------------------------------

    def _next(self, line: str) -> str | None:
        """Return the key of the first pending message in a line."""
        over = self._over.pop(line, "")
        found: str | None = None
        start = over + "\0" if over else ""
        for row in self._group.machine.kv_rows(line, AGENT_MESSAGES, start=start, step=2):
            if waits(row.value):
                found = row.key
                break
            over = row.key
        if over:
            self._over[line] = over
            if len(self._over) > LINES_KNOWN_MAX:
                del self._over[next(iter(self._over))]
        return found

    def _add_next(self, name: str, line: str) -> None:
        key = self._next(line)
        if key is not None:
            self._set_head(line, key)
            self.schedule.add(name, key, AT_ONCE_MS)

    def _set_head(self, line: str, key: str) -> None:
        self._heads[line] = key
        if line not in self._senders and (message := self._read_message(key)):
            self._senders[line] = message.sender

    def _standing(self, record: AgentRecord) -> Mapping[Key, int]:
        found: dict[Key, int] = {}
        mine, start = f"{record.name}*", ""
        while page := self._group.machine.kv_range(
            prefix=mine, start=start, ns=AGENT_MESSAGES, limit=1
        ):
            line = line_of(page[0].key)
            key = self._next(line)
            if key is not None:
                self._set_head(line, key)
                found[key] = AT_ONCE_MS
            start = line[:-1] + NEXT_AGENT
        return found

    def _read_message(self, key: Key) -> DurableMessage | None:
        """Return the stored message, or None if it is not pending."""
        record = self._group.machine.kv_get(str(key), AGENT_MESSAGES)
        message = None if record is None else read_message(record.value)
        return None if message is None or message.why else message

    def _due(self, name: str, key: Key) -> int | None:
        return None if self._read_message(key) is None else AT_ONCE_MS

    # --- order with other messages ----------------------------------------------------------------

    def take_earlier(self, activation: Activation, message: Message) -> Message | None:
        """Return the turn that must precede a message with the option `BEHIND`, if there is one.

        That is the next stored tell of its sender, unless that tell is being retried.
        """
        assert message.options is not None
        name, behind = activation.name, message.options[BEHIND]
        last_key, index = (self._last_key_of(name, behind), 0) if type(behind) is str else behind
        message.options = {**message.options, BEHIND: [last_key, 0]}
        if self._group.applied_index < index:
            return _waiting_turn(self._catch_up)
        key = last_key and self._next(line_of(last_key))
        if not key or key > last_key:
            return None
        if older := self._take_older(activation, key, message):
            return older
        self._add_next(name, line_of(key))
        delivery = self.schedule.get(name, key)
        if delivery.failures or delivery.undelivered or delivery.guard or delivery.suspect:
            return None
        if delivery.message is None:
            delivery.running = True
            self._begin(delivery, is_next=True)
        if delivery.message is not None:
            activation.mailbox.remove(delivery.message)
        return delivery.message

    def _take_older(self, activation: Activation, key: str, puller: Message) -> Message | None:
        """Return what must precede a stored tell that an earlier instance of its sender has sent.

        That instance's messages came from another host, so they may be behind `puller`.
        """
        stored = self._read_message(key)
        if stored is None or puller.sender is None or puller.sender.host == stored.host:
            return None
        if late_messages := self._this_host.late_messages(activation):
            return _waiting_turn(lambda _: shield(late_messages))
        for waiting in activation.queue:
            sender = waiting.sender
            if sender is not None and (sender.host, sender.name) == (stored.host, stored.sender):
                follows_key, _ = (waiting.options or {}).get(BEHIND, ("", 0))
                if follows_key >= key:
                    return None
                activation.mailbox.remove(waiting)
                return waiting
        return None

    async def _catch_up(self, _: AgentHooks) -> None:
        with suppress(Unavailable):  # the tell then counts as one that cannot be routed
            await self._group.read_point("linearizable", CALL_S)

    def _last_key_of(self, name: str, dead_sender: str) -> str:
        """Return a key that follows all tells from a dead agent, or "" if none is pending."""
        successor = self._group.machine.agent(dead_sender)
        successors_line = successor and line_of(key_of(name, successor.life, 0, 0))
        for key in map(str, self.schedule.keys(name)):
            line = line_of(key)
            if self._senders.get(line) == dead_sender and line != successors_line:
                return f"{line}{LAST_IN_LINE}"
        return ""

    # --- handling ---------------------------------------------------------------------------------

    async def _run(self, delivery: Delivery, agent: AgentHooks) -> None:
        turn = current_turn.get()
        if turn is None:
            raise UsageError("a stored message must be handled in a turn")
        activation = activation_of(turn)
        await activation.state.settled()
        key = str(delivery.key)
        message = self._read_message(key)
        if message is None:
            return  # handled by an earlier turn whose outcome was unknown
        buffer = activation.state.begin(turn)
        if delivery.why_dead:
            buffer.add_row(DEAD, dead_key(message, key), activation.record.kind.encode())
            buffer.add_row(AGENT_MESSAGES, key, message._replace(why=delivery.why_dead).encode())
            return
        if hook := hook_of(key, message):
            await _call_hook(turn, agent, hook, message, delivery.failures)
        elif _must_wait(activation, delivery, message):
            raise NotCommitted(f"{message.method} waits for a host with suitable code")
        elif message.method not in activation.cls.methods and self._is_recent(message):
            raise NotCommitted(
                f"the agent has no method {message.method!r}; waiting for a deployment that adds it"
            )
        else:
            await _call_method(turn, agent, key, message)
        buffer.add_row(AGENT_MESSAGES, key, None)

    def _is_recent(self, message: DurableMessage) -> bool:
        return self.now_ms() - message.at_ms < NOBODY_S * 1000

    def _refresh(self, delivery: Delivery) -> None:
        had = self.schedule.has(delivery)
        super()._refresh(delivery)
        if had and not self.schedule.has(delivery):
            key = str(delivery.key)
            self._handled.append(key)
            self._heads.pop(line_of(key), None)
            if len(self._handled) >= HANDLED_ROWS:
                self._forget_handled()
            self._add_next(delivery.name, line_of(key))
            if line_of(key) not in self._heads:
                self._senders.pop(line_of(key), None)

    def _retry_of(self, delivery: Delivery, error: BaseException) -> Retry | None:
        message = self._read_message(delivery.key)
        if message is None:
            return None
        return stored_retry(
            message.tries, message.delay_ms, message.delay_max_ms, message.on, error
        )

    # --- cleanup ----------------------------------------------------------------------------------

    def on_beat(self) -> None:
        """Delete handled messages periodically, and start the leader's cleanup."""
        if self._handled:
            self._forget_handled()
        if len(self._heads) > 2 * len(self.schedule):  # some agents have left this host
            heads, keys = self._heads.items(), self.schedule.keys
            self._heads = {line: key for line, key in heads if key in keys(target_of(key))}
            self._senders = {line: self._senders.get(line, "") for line in self._heads}
        if self._group.leads and not self._tidying:
            self._tidying = True
            self._spawn(self._tidy(), "clean up messages")

    def _forget_handled(self) -> None:
        keys, self._handled = self._handled, []
        self._spawn(self._delete(keys), "delete handled messages")

    async def _delete(self, keys: Sequence[str], dead: Sequence[str] = ()) -> None:
        """Delete the rows of handled messages and of listed dead letters. The leader retries
        failures.
        """
        machine = self._group.machine
        rows = [(key, machine.kv_get(key, AGENT_MESSAGES)) for key in keys]
        deletes = [
            commands.delete(key, AGENT_MESSAGES)
            for key, row in rows
            if row is not None and read_message(row.value) is None
        ]
        deletes += [commands.delete(key, DEAD) for key in dead]
        if deletes:
            with self._context.error_log.attempt(CLEANUP):
                size_bytes = 64 * len(deletes) + sum(map(len, (*keys, *dead)))
                await self._group.propose(commands.txn([], deletes), size_bytes, CALL_S)

    async def _tidy(self) -> None:
        """On the leader, delete leftover rows and dead-letter the messages for missing agents."""
        try:
            start = ""
            while page := self._group.machine.kv_range(start=start, ns=AGENT_MESSAGES, limit=1):
                name = target_of(page[0].key)
                await self._tidy_messages(name, self._group.machine.agent(name) is not None)
                start = f"{name}{NEXT_AGENT}"
                await asyncio.sleep(0)
            await self._tidy_dead()
        finally:
            self._tidying = False

    async def _tidy_messages(self, name: str, lives: bool) -> None:
        over: list[str] = []
        for row in self._group.machine.kv_rows(f"{name}*", AGENT_MESSAGES, step=PAGE_ROWS):
            message = read_message(row.value)
            if message is None:
                over.append(row.key)
            elif lives:
                break
            elif not message.why and not self._is_recent(message):
                await self._dead_letter(row, message, f"agent {name!r} does not exist")
            if len(over) == HANDLED_ROWS:
                break
        await self._delete(over)

    async def _dead_letter(self, row: KvRecord, message: DurableMessage, why: str) -> None:
        """Make a message a dead letter, unless it was handled meanwhile."""
        written = _rewritten(row, message, why)
        command = commands.txn(
            [commands.compare(row.key, "version", "=", row.version, ns=AGENT_MESSAGES)],
            [
                commands.put(row.key, written, ns=AGENT_MESSAGES),
                list_as_dead(message, row.key, ""),
            ],
        )
        with self._context.error_log.attempt(CLEANUP):
            size_bytes = len(written) + 2 * len(row.key)
            _, _, answer = await self._group.propose(command, size_bytes, CALL_S)
            if results.raise_for(answer, CLEANUP)[1]:
                text = f"{self.what} {row.key!r} was dead-lettered"
                self._group.failures.failed("messages", text, why)

    async def _tidy_dead(self) -> None:
        """Trim the dead letters of each class to their limit, oldest first."""
        self._dead_credit_rows = min(0, self._dead_credit_rows + DEAD_ROWS)
        if self._dead_credit_rows:
            return
        group, sizes = self._group, Counter[str]()
        for row in group.machine.kv_rows_reverse("", DEAD):
            self._dead_credit_rows -= 1
            if not self._dead_credit_rows % PAGE_ROWS:
                await asyncio.sleep(0)
            if not (dead := self._read_dead(row.key)):
                await self._delete((), (row.key,))
                continue
            record, _ = dead
            key = record.key
            owner = owner_of(group, target_of(key), read_stamped(row.value)[1])
            sizes[owner] += durable_message.DEAD_OVERHEAD_BYTES + len(record.value)
            if sizes[owner] <= durable_message.DEAD_BYTES_MAX:
                continue
            command = commands.txn(
                [commands.compare(key, "version", "=", record.version, ns=AGENT_MESSAGES)],
                [commands.delete(key, AGENT_MESSAGES), commands.delete(row.key, DEAD)],
            )
            with self._context.error_log.attempt(CLEANUP):
                await group.propose(command, 2 * len(row.key), CALL_S)
                group.failures.dead_letters_deleted(owner, group.clock.monotonic())

    # --- dead letters -----------------------------------------------------------------------------

    def dead_letters(self, name: str | None) -> Iterator[DeadLetter | None]:
        """Read the dead letters that the Raft group stores for an agent or all, oldest first.

        A row that is skipped yields None, so that the reader can pause after any row.
        """
        if name is None:
            self._listed.clear()
        for row in self._group.machine.kv_rows("", DEAD):
            is_wanted = name in (None, target_of(row.key.partition("*")[2]))
            if letter := self._letter(row.key) if is_wanted else None:
                self._listed[letter.id] = row.key
            yield letter

    def with_id(self, id_: str) -> list[DeadLetter]:
        """Return the dead letter with this ID, if it was listed here."""
        letter = self._letter(self._listed.pop(id_, ""))
        return [letter] if letter else []

    def _read_dead(self, listed: str) -> tuple[KvRecord, DurableMessage] | None:
        """Return the row and the message that a key of `DEAD` lists, unless it was retried."""
        record = self._group.machine.kv_get(listed.partition("*")[2], AGENT_MESSAGES)
        message = record and read_message(record.value)
        return (record, message) if record and message and message.why else None

    def _letter(self, listed: str) -> DeadLetter | None:
        if not (dead := self._read_dead(listed)):
            return None
        record, message = dead
        key = record.key
        kind = hook_of(key, message) or "tell"
        sender = "client" if line_of(key).endswith("*client*") else message.sender
        at = self._group.time.to_wall_ms(message.at_ms) / 1000
        letter = DeadLetter(at, target_of(key), message.method, kind, sender, message.why)
        # A periodic reminder rewrites its letter. Others get a new ID each time they fail.
        id_ = letter_id(key if kind == "reminder" else f"{key} {record.version}")
        return RetryableLetter.of(letter, id_, message.body, partial(self._again, listed))

    async def _again(self, listed: str) -> None:
        key = listed.partition("*")[2]
        if not (dead := self._read_dead(listed)):
            raise Refused(f"the message to agent {target_of(key)!r} is no longer a dead letter")
        record, message = dead
        data = _rewritten(record, message, "")
        command = commands.txn(
            [commands.compare(key, "version", "=", record.version, ns=AGENT_MESSAGES)],
            [commands.put(key, data, ns=AGENT_MESSAGES), commands.delete(listed, DEAD)],
        )
        _, _, answer = await self._group.propose(command, 2 * len(listed) + len(data), None)
        if not results.raise_for(answer, f"send a message to agent {target_of(key)!r} again")[1]:
            raise Refused(f"the dead letter of agent {target_of(key)!r} has changed meanwhile")


def _rewritten(row: KvRecord, message: DurableMessage, why: str) -> bytes:
    """Return the next value of a message's row: a dead letter, or pending if `why` is empty."""
    return codec.dumps([read_stamped(row.value)[0] + 1, message._replace(why=why).encode()])


def _waiting_turn(wait: Work) -> Message:
    """Return a turn that only waits, which keeps later messages from starting."""
    message = Message("call", "wait for earlier messages")
    message.work = wait
    return message


def _must_wait(activation: Activation, delivery: Delivery, stored: DurableMessage) -> bool:
    """Return whether a stored tell waits for other code, or behind a message that does.

    A stand-in is parked for it, which keeps its sender's later messages behind it.
    """
    if delivery.has_no_code:
        delivery.has_no_code = False
        return False
    sender = Sender(stored.host, stored.sender, stored.epoch)
    stand_in = Message("call", stored.method, {MIN_VERSION: stored.min_version}, sender)
    stand_in.args, stand_in.kwargs = decode_call(stored.body)

    async def resume(_: AgentHooks) -> None:
        assert stand_in.options is not None
        if NO_CODE in stand_in.options:
            delivery.has_no_code = True
        else:  # the next message must not pass it as one that is being retried
            delivery.undelivered = 0

    stand_in.work = resume
    is_parked = any(other.work and other.sender == sender for other in activation.mailbox.parked)
    return is_parked or activation.host.parks(activation, stand_in)


async def _call_method(turn: Turn, agent: AgentHooks, key: str, message: DurableMessage) -> None:
    activation = activation_of(turn)
    turn.message.sender = Sender(message.host, message.sender, message.epoch)
    turn.message.level = message.level
    method = activation.cls.method(message.method)
    turn.message.options = {MIN_VERSION: message.min_version}  # for the run that it may start
    args, kwargs = decode_call(message.body)
    if method.signature is not None:
        args, kwargs = method.signature.read(args, kwargs)
    if method.durable is None:
        turn.message.timing = method.timing
        turn.advance(RUNNING)
        if method.timeout_s is not None:
            turn.until = turn.started_at + method.timeout_s
    with working(activation, method.name, message.carried, fitting_id(key)):
        answer = method.function(agent, *args, **kwargs)
        if method.waits:
            await answer


async def _call_hook(
    turn: Turn, agent: AgentHooks, hook: str, message: DurableMessage, failures: int
) -> None:
    """Run the hook of a dead letter that was retried; see `dead_letters.py`."""
    args, more = decode_call(message.body)
    if hook == "reminder":
        fired = Fired(args[0], more["due_ms"] / 1000, more["missed"], failures)
        await fire(turn, agent, fired, args[1], message.carried)
    else:
        turn.advance(RUNNING)
        await agent.on_down(*args)
