"""Delivers the messages that the Raft group keeps until their agent has handled them.

Invariants: the turn that handles a message also commits its completion, so it takes effect once,
even across moves. Each sender's queue (a *line*) is handled oldest first. Several of its messages
can be in the mailbox and share a commit, but none starts unless the one before it was handled.
A message whose method fails too often, or whose agent does not exist, is marked as a dead letter in
place. Every message is therefore handled or dead-lettered, and a dead letter can be retried.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.retry import Retry
from quorate.core.errors import (
    AgentNotFound,
    NotCommitted,
    QuorateError,
    Unavailable,
    UsageError,
)
from quorate.core.machine import commands
from quorate.core.machine.write_batch import AGENT_MESSAGES, STOPPED_AGENTS
from quorate.core.system.tasks import shield
from quorate.core.telemetry.tracing import CARRIED
from quorate.hosts.agents.activation.activation import COMMIT_TIMEOUT_S, activation_of
from quorate.hosts.agents.activation.turn_runner import call_method, check_request
from quorate.hosts.agents.model.durable import fitting_id
from quorate.hosts.agents.model.durable_message import (
    DEAD,
    NOBODY_S,
    WHY_CHARS_MAX,
    DurableMessage,
    dead_key,
    hook_of,
    key_of,
    line_of,
    precedes_stop,
    read_message,
    target_of,
    waits,
)
from quorate.hosts.agents.model.envelope import decode_call
from quorate.hosts.agents.model.log_context import working
from quorate.hosts.agents.model.message import BEHIND, MIN_VERSION, NO_CODE, Message, Sender, Work
from quorate.hosts.agents.model.transactions import same_version
from quorate.hosts.agents.model.turn import COMMITTED, HELD, RUNNING, Turn, current_turn
from quorate.hosts.agents.reminders.delivery import Deliveries
from quorate.hosts.agents.reminders.due_queue import Delivery, Key
from quorate.hosts.agents.reminders.host_interface import DeliveryHost
from quorate.hosts.agents.reminders.reminders import Fired, fire
from quorate.hosts.agents.reminders.retries import stored_retry
from quorate.hosts.agents.reminders.stored_dead_letters import (
    CALL_S,
    CLEANUP,
    DEAD_ROWS,
    PAGE_ROWS,
    StoredDeadLetters,
    delete_rows,
)
from quorate.hosts.user_code.value_validation import loaded

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.directory.directory import Change, Directory
    from quorate.hosts.agents.model.classes import Method
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.agents.model.hooks import AgentHooks

AT_ONCE_MS: Final = 0
TIDY_ROWS: Final = 256
TIDY_PAUSE_S: Final = 0.025
"""The cleanup pauses after that many rows, because a missing agent can have many dead letters."""
LINES_KNOWN_MAX: Final = 10_000
WINDOW_TELLS_MAX: Final = 256
"""How many tells of a line are scheduled, and of all lines are in a mailbox, at once."""
SLOW_S: Final = 0.01
"""A slower tell gains little from sharing a commit, and its line would keep other callers out."""
HANDLED_ROWS: Final = 64
"""The number of handled messages whose rows are deleted together."""
AWAITED_MS: Final = 1000
"""How long a tell waits for the ask that has released it, in case that ask never arrives."""
STOPPED: Final = "the agent was stopped before it handled the message"
NEXT_AGENT: Final = "+"
"""Sorts directly after the `*` that ends an agent's name in a key."""
LAST_IN_LINE: Final = "~"
"""Sorts after the number of every message in a line."""


@dataclass(eq=False, slots=True)
class _Line:
    """The scheduled messages of one line."""

    sender: str = ""
    queued: deque[Delivery] = field(default_factory=deque)
    window: int = WINDOW_TELLS_MAX
    """How many may be scheduled. It falls to 1 after a failure, and grows with each success."""
    over: str = ""
    """The key up to which the messages are handled or dead letters, so their rows are skipped."""
    has_more: bool = True
    """Whether the group may have pending messages that are not in `queued`."""
    has_gap: bool = False
    """Whether one of those precedes the last of `queued`, which must then run empty."""


class DurableMessages(Deliveries):
    """Delivers the stored messages for one host's agents.

    `start(name, DurableMessage.start)` starts an agent that does not exist.
    """

    what = "message"
    has_sender = True

    def __init__(
        self,
        context: AgentContext,
        this_host: DeliveryHost,
        directory: Directory,
        start: Callable[[str, bytes], Awaitable[object]],
        dead_letters: StoredDeadLetters,
    ) -> None:
        super().__init__(context, this_host)
        self._directory = directory
        self._start = start
        self._lines: dict[str, _Line] = {}
        self._handling: dict[str, Turn] = {}
        """The key of a message whose method has returned -> its turn, until the commit ends."""
        self._tidying = False
        self._tidied_rows = 0
        self.dead_letters = dead_letters

    def _binding(self, name: str) -> AgentRecord | None:
        return self._directory.lookup(name)

    # --- events -----------------------------------------------------------------------------------

    def on_applied(self, changes: Iterable[Change], message_keys: Sequence[str], /) -> None:
        """Handle the binding changes and the stored messages of an applied log entry."""
        placed_here = self._this_host.placed_here
        if changes:
            for name, record, _ in changes:
                if record is None and name in self.schedule:
                    self._spawn(self._tidy_messages(f"{name}*"), "give up the messages of an agent")
            self._follow_bindings(changes, AGENT_MESSAGES)
        for prefix, keys in groupby(message_keys, line_of):
            record = self._binding(name := target_of(prefix))
            if record is None or not placed_here(record):
                self._lines.pop(prefix, None)
                continue
            line = self._line(prefix)
            arrived = sorted(keys)
            # A dead letter was retried, or a later tell was released early.
            if arrived[0] <= line.over:
                line.over = ""
            if line.queued and arrived[0] <= str(line.queued[-1].key):
                line.has_gap = line.has_more = True
            if line.has_more or len(line.queued) + len(arrived) > line.window:
                line.has_more = True
                self._fill(name, prefix)
            else:
                for key in arrived:
                    self._append(name, line, key)
            self._check_soon()

    def on_snapshot_installed(self) -> None:
        self.schedule.clear()
        self._lines.clear()
        if self._group.machine.kv_range(ns=AGENT_MESSAGES, limit=1):
            self._scan("")

    # --- lines ------------------------------------------------------------------------------------

    def _line(self, prefix: str) -> _Line:
        """Return a line, which starts afresh if its messages were dropped from the schedule."""
        line = self._lines.get(prefix)
        if line is None or (line.queued and not self.schedule.has(line.queued[-1])):
            line = self._lines[prefix] = _Line()
        return line

    def _pending(self, prefix: str, after: str, step: int) -> Iterator[str]:
        """Yield the keys of a line's pending messages that follow a key."""
        line = self._lines.get(prefix)
        start = after and f"{after}\0"
        for row in self._group.machine.kv_rows(prefix, AGENT_MESSAGES, start=start, step=step):
            if waits(row.value):
                yield row.key
            elif line is not None and not line.queued:
                line.over = row.key

    def _append(self, name: str, line: _Line, key: str) -> None:
        if (message := self._read_message(key)) is None:
            return
        self.schedule.add(name, key, AT_ONCE_MS)
        delivery = self.schedule.get(name, key)
        if message.is_awaited and not delivery.running:
            self.schedule.again(delivery, self.now_ms() + AWAITED_MS)
        delivery.follows = str(line.queued[-1].key) if line.queued else ""
        delivery.options = message.options or {}
        if message.sender or message.is_default:
            delivery.method = message.method
        else:  # the handlers of topics get one message at a time
            line.window = 1
        line.queued.append(delivery)
        line.sender = message.sender

    def _fill(self, name: str, prefix: str) -> Sequence[Delivery]:
        """Schedule a line's next messages, and return all that are scheduled, in order."""
        line = self._line(prefix)
        queued = line.queued
        line.has_gap &= bool(queued)
        if line.has_more and not line.has_gap and 2 * len(queued) <= line.window:
            after = str(queued[-1].key) if queued else line.over
            for key in self._pending(prefix, after, min(line.window + 1, PAGE_ROWS)):
                if len(queued) >= line.window:
                    break
                self._append(name, line, key)
            else:
                line.has_more = False
        return queued

    def _cut(self, key: str) -> None:
        """Withdraw the messages behind this one. Their turns then do nothing."""
        if (line := self._lines.get(line_of(key))) is not None:
            line.window = 1
            line.has_more = True
            while line.queued and str(line.queued[-1].key) > key:
                follower = line.queued.pop()
                self.schedule.remove(follower.name, follower.key)

    def _load(self, name: str) -> None:
        # After a takeover, all that may have shared a commit on the last host become suspects.
        super()._load(name)
        for key in list(self.schedule.keys(name)):
            self._lines.pop(line_of(str(key)), None)
            self._fill(name, line_of(str(key)))

    def _standing(self, record: AgentRecord) -> Mapping[Key, int]:
        lines = self._stored_lines(f"{record.name}*")
        heads = (next(self._pending(line, "", PAGE_ROWS), None) for line in lines)
        return dict.fromkeys(filter(None, heads), AT_ONCE_MS)

    def _stored_lines(self, prefix: str) -> Iterator[str]:
        """Yield each line that has rows under the prefix, with one read for each."""
        start = ""
        while page := self._group.machine.kv_range(
            prefix=prefix, start=start, ns=AGENT_MESSAGES, limit=1
        ):
            line = line_of(page[0].key)
            yield line
            start = line[:-1] + NEXT_AGENT

    def _read_message(self, key: Key) -> DurableMessage | None:
        """Return the stored message, or None if it is not pending."""
        record = self._group.machine.kv_get(str(key), AGENT_MESSAGES)
        message = None if record is None else read_message(record.value)
        return None if message is None or message.why else message

    def _due(self, name: str, key: Key) -> int | None:
        return None if self._read_message(key) is None else AT_ONCE_MS

    def _is_held(self, key: Key) -> bool:
        """Return whether the pending commit removes a message."""
        turn = self._handling.get(str(key))
        return (
            turn is not None and turn.phase is HELD and bool(turn.buffer and turn.buffer.has_writes)
        )

    # --- order with other messages ----------------------------------------------------------------

    def take_earlier(self, activation: Activation, message: Message) -> Message | None:
        """Return the turn that must precede a message with the option `BEHIND`, if there is one.

        That is the next stored tell of its sender, unless that tell is being retried.
        """
        assert message.options is not None
        name = activation.name
        behind = message.options[BEHIND]
        last_key, index = (self._last_key_of(name, behind), 0) if type(behind) is str else behind
        message.set_option(BEHIND, [last_key, 0])
        if self._group.applied_index < index:
            return _waiting_turn(self._catch_up)
        queued = self._fill(name, line_of(last_key)) if last_key else ()
        self._check_soon()
        delivery = next((one for one in queued if not self._is_held(one.key)), None)
        if delivery is None:  # more of the line is scheduled when the pending commit has ended
            is_cut_short = activation.sharing.pending and queued and str(queued[-1].key) < last_key
            return _waiting_turn(lambda _: asyncio.sleep(0)) if is_cut_short else None
        key = str(delivery.key)
        if key > last_key:
            return None
        if older := self._take_older(activation, key, message):
            return older
        if delivery.failures or delivery.undelivered or delivery.guard or delivery.suspect:
            return None
        if delivery.message is not None and activation.turn_of(delivery.message):
            return _waiting_turn(lambda _: asyncio.sleep(0))  # it has failed behind a commit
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
            prefix = line_of(key)
            line = self._lines.get(prefix)
            is_normal = "." not in key.split("*")[1]
            if line and line.sender == dead_sender and is_normal and prefix != successors_line:
                return f"{prefix}{LAST_IN_LINE}"
        return ""

    # --- handling ---------------------------------------------------------------------------------

    def _enqueue(self, delivery: Delivery, activation: Activation, message: Message) -> int:
        options = delivery.options
        method = activation.cls.methods.get(delivery.method)
        if "priority" in options:
            message.options = {"priority": options["priority"]}
        is_plain = method and not (method.durable or method.shared or "request_id" in options)
        message.is_stored = bool(is_plain and not (delivery.guard or delivery.why_dead))
        limit = super()._enqueue(delivery, activation, message)
        is_bounded = activation.cls.limits_mailbox or not delivery.method
        return limit if is_bounded else WINDOW_TELLS_MAX

    def _may_start(self, delivery: Delivery) -> bool:
        if not self.schedule.has(delivery):
            return False
        if (
            delivery.follows
            and not self._is_held(delivery.follows)
            and self._read_message(delivery.follows)
        ):
            self._cut(delivery.follows)
            return False
        delivery.follows = ""
        return not self._is_held(delivery.key)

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
        if message.is_default and precedes_stop(self._group.machine, key, activation.record.life):
            self.give_up(delivery, AgentNotFound(STOPPED))
        if delivery.why_dead:
            buffer.add_row(DEAD, dead_key(message, key), activation.record.kind.encode())
            buffer.add_row(AGENT_MESSAGES, key, message._replace(why=delivery.why_dead).encode())
            return
        if (body := loaded(self._group.machine, message.body)) is not message.body:
            message = message._replace(body=body)
        may_get_method = not message.is_default and message.method not in activation.cls.methods
        if hook := hook_of(key, message):
            await _call_hook(turn, agent, hook, message, delivery.failures)
        elif _must_wait(activation, delivery, message):
            raise NotCommitted(f"{message.method} waits for a host with suitable code")
        elif may_get_method and self._is_recent(message):
            raise NotCommitted(
                f"the agent has no method {message.method!r}; waiting for a deployment that adds it"
            )
        else:
            await _run_tell(turn, key, message)
        buffer.add_row(AGENT_MESSAGES, key, None)
        self._handling[key] = turn
        if activation.host.now() - turn.started_at > SLOW_S:
            self._cut(key)
        elif (line := self._lines.get(line_of(key))) and (line.sender or message.is_default):
            line.window = min(line.window + 1, WINDOW_TELLS_MAX)

    def _is_recent(self, message: DurableMessage) -> bool:
        return self.now_ms() - message.at_ms < NOBODY_S * 1000

    def _refresh(self, delivery: Delivery) -> None:
        key = str(delivery.key)
        self._handling.pop(key, None)
        had = self.schedule.has(delivery)
        super()._refresh(delivery)
        if self.schedule.has(delivery):
            self._cut(key)
        elif had:
            if (line := self._lines.get(line_of(key))) and delivery in line.queued:
                line.queued.remove(delivery)
            self._fill(delivery.name, line_of(key))

    def _retry_of(self, delivery: Delivery, error: BaseException) -> Retry | None:
        message = self._read_message(delivery.key)
        if message is None:
            return None
        return stored_retry(
            message.tries, message.delay_ms, message.delay_max_ms, message.on, error
        )

    # --- cleanup ----------------------------------------------------------------------------------

    def on_beat(self) -> None:
        """Forget idle lines, and start the cleanup."""
        if len(self._lines) > 2 * len(self.schedule) + LINES_KNOWN_MAX:
            lines = self._lines.items()
            has = self.schedule.has
            self._lines = {prefix: line for prefix, line in lines if any(map(has, line.queued))}
        if not self._tidying and (self._group.leads or self.dead_letters.needs_measuring):
            self._tidying = True
            self._spawn(self._tidy(), "clean up messages")

    async def _tidy(self) -> None:
        """Measure the dead letters. On the leader, also clean up each line."""
        try:
            if self._group.leads:
                for line in self._stored_lines(""):
                    await self._tidy_messages(line)
                    await asyncio.sleep(0)
                await self._tidy_stops()
            await self.dead_letters.measure()
        finally:
            self._tidying = False

    async def _tidy_messages(self, prefix: str) -> None:
        """Start or give up a missing agent. Delete the handled rows of command version 11."""
        machine = self._group.machine
        name = target_of(prefix)
        over: list[str] = []
        failure = ""
        for row in machine.kv_rows(prefix, AGENT_MESSAGES, step=PAGE_ROWS):
            self._tidied_rows += 1
            if not self._tidied_rows % TIDY_ROWS:
                await asyncio.sleep(TIDY_PAUSE_S)
            message = read_message(row.value)
            is_pending = message is not None and not message.why
            is_late = is_pending and precedes_stop(machine, row.key)
            may_start = is_pending and not (is_late or failure or machine.agent(name))
            if message and message.start and may_start:
                try:
                    await self._start(name, message.start)
                except QuorateError as error:
                    failure = f", and cannot be started: {error}"[:WHY_CHARS_MAX]
            if message is None:
                over.append(row.key)
            elif is_late and message.is_default:
                await self.dead_letters.add(row, message, STOPPED)
            elif machine.agent(name) is not None:
                break
            elif is_pending and not self._is_recent(message):
                await self.dead_letters.add(row, message, f"agent {name!r} does not exist{failure}")
            if len(over) == HANDLED_ROWS:
                await delete_rows(self._context, over, AGENT_MESSAGES)
                over.clear()
        await delete_rows(self._context, over, AGENT_MESSAGES)

    async def _tidy_stops(self) -> None:
        """Forget each stop that no pending message precedes."""
        machine = self._group.machine
        for stop in machine.kv_range(ns=STOPPED_AGENTS, limit=DEAD_ROWS):
            rows = machine.kv_rows(f"{stop.key}*", AGENT_MESSAGES, step=PAGE_ROWS)
            if not any(row.mod_revision < stop.mod_revision and waits(row.value) for row in rows):
                command = commands.txn(
                    [same_version(stop, STOPPED_AGENTS)],
                    [commands.delete(stop.key, STOPPED_AGENTS)],
                )
                with self._context.error_log.attempt(CLEANUP):
                    await self._group.propose(command, 2 * len(stop.key), CALL_S)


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
    args, kwargs = decode_call(stored.body)
    method = activation.cls.methods.get(stored.method)
    is_usual = method and len(args) in method.taken_counts
    if is_usual and not (kwargs or stored.min_version or activation.mailbox.parked):
        return False
    sender = Sender(stored.host, stored.sender, stored.epoch)
    stand_in = Message("call", stored.method, {MIN_VERSION: stored.min_version}, sender)
    stand_in.args = args
    stand_in.kwargs = kwargs

    async def resume(_: AgentHooks) -> None:
        assert stand_in.options is not None
        if NO_CODE in stand_in.options:
            delivery.has_no_code = True
        else:  # the next message must not pass it as one that is being retried
            delivery.undelivered = 0

    stand_in.work = resume
    is_parked = any(other.work and other.sender == sender for other in activation.mailbox.parked)
    return is_parked or activation.host.parks(activation, stand_in)


async def _run_tell(turn: Turn, key: str, stored: DurableMessage) -> None:
    activation = activation_of(turn)
    message = turn.message
    method = activation.cls.method(stored.method)
    options: dict[str, Any] = {**(stored.options or {}), MIN_VERSION: stored.min_version}
    sender = Sender(stored.host, stored.sender, stored.epoch)
    if method.shared and stored.is_default:
        tell = Message("tell", stored.method, {**options, CARRIED: stored.carried}, sender)
        tell.body = stored.body
        tell.came_at = turn.started_at
        turn.on_closed.append(partial(_start_shared, turn, tell, method))
        return
    message.sender = sender
    message.level = stored.level
    message.options = options
    message.body = stored.body
    request_id = options.get("request_id")
    fingerprint = b""
    if request_id:
        message.method = stored.method
        until = activation.host.now() + COMMIT_TIMEOUT_S
        first = await activation.state.once().find(request_id, message, method.names, until)
        if not method.durable:
            fingerprint = check_request(activation, message, method, first)
        if first is not None:
            return
    if method.durable is None and method.timeout_s is not None:
        turn.until = turn.started_at + method.timeout_s
    with working(activation, method.name, stored.carried, request_id or fitting_id(key)):
        answer = call_method(activation, turn, method)
        if method.waits:
            answer = await answer
    if request_id:
        await activation.state.once().keep(request_id, answer, turn, fingerprint)


def _start_shared(turn: Turn, tell: Message, method: Method) -> None:
    """Start a `@shared` method once its tell is removed. It has no commit, and may run for long."""
    activation = activation_of(turn)
    if turn.closed_in is COMMITTED:
        activation.host.start_shared(activation, tell, method)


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
