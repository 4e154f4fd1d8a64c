"""Keeps the guaranteed tells of a host or a client until they are acknowledged, and resends them.

The tells from one sender to one agent form a queue. Normally only its head is in flight, so that a
failure cannot change their order, and a long queue does not fill the mailbox. When the sender sends
the agent any other message, the rest of the queue is sent ahead of it. Each of those tells names
the one before it, and the agent's host refuses it unless that one has been handled.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from quorate.core.calls.retry import Backoff, Retry, backoff_s
from quorate.core.calls.retry_policy import after_failure
from quorate.core.errors import (
    AgentNotFound,
    OutcomeUnknown,
    QuorateError,
    RunStarted,
    StorageFull,
    UnknownClass,
)
from quorate.core.group.fingerprints import CALLER
from quorate.core.group.transport import GroupTransport
from quorate.core.machine import commands
from quorate.core.system.tasks import retrieve_error
from quorate.core.telemetry import tracing
from quorate.hosts.agents.activation.failed_turns import GUARANTEED, RESENT, was_attempt
from quorate.hosts.agents.activation.priority_mailbox import rank_in
from quorate.hosts.agents.model.durable_message import NOBODY_S
from quorate.hosts.agents.model.message import FOLLOWS, MESSAGE_BYTES

if TYPE_CHECKING:
    from quorate.hosts.agents.messaging.ask_retry import AskHandle

SENT: Final = ("consistency", "priority", "timeout", "min_version", CALLER)
"""The options that are sent with each attempt."""
UNDELIVERED_FIRST_S: Final = 0.05
UNDELIVERED_MAX_S: Final = 5.0
ANSWER_MAX_S: Final = 600.0
"""The limit up to which the timeout of a tell doubles while its attempts time out."""


@dataclass(eq=False, slots=True)
class PendingTell:
    """A guaranteed tell that has not been acknowledged yet."""

    sender: str
    """The agent that sent it, or "" for other code."""
    target: str
    method: str
    body: bytes
    options: dict[str, Any]
    retry: Retry
    carried: tracing.Carried = None
    has_own_id: bool = False
    """Whether the program chose its request ID."""
    number: int = 0
    sent_at: float = 0.0
    """When it was queued, in monotonic seconds."""
    attempt: asyncio.Future[Any] | None = None
    """The outcome of its latest attempt, once it has had one."""

    @property
    def size_bytes(self) -> int:
        return len(self.body) + MESSAGE_BYTES

    @property
    def is_acknowledged(self) -> bool:
        attempt = self.attempt
        if attempt is None or not attempt.done() or attempt.cancelled():
            return False
        return isinstance(attempt.exception(), RunStarted | None)


@dataclass(eq=False, slots=True)
class _Queue:
    """The tells from one sender to one agent: those that were sent come first."""

    sent: deque[PendingTell] = field(default_factory=deque)
    unsent: deque[PendingTell] = field(default_factory=deque)
    last_numbers: dict[int, int] = field(default_factory=dict)
    """The rank of a priority -> the number of the last tell that had to wait with it."""
    is_retrying: bool = False
    """Whether its head has failed. Other messages may then pass the queue."""
    handled_through: int | None = None
    """The number of the last tell that is known to be handled, once `sent` has been examined."""


@dataclass(eq=False, repr=False)
class TellQueues:
    """The unacknowledged tells of one host or client.

    `_send` sends one attempt as an ask with the given options. `_on_ended` gets each tell in the
    end, with the error that makes it a dead letter, if any. `_spawn` starts a task that is
    cancelled when the sender stops. Tells are numbered from `_last_number`, which must differ
    widely between processes.
    """

    _transport: GroupTransport
    _send: Callable[[PendingTell, dict[str, Any]], AskHandle]
    _on_ended: Callable[[PendingTell, QuorateError | None], Awaitable[None]]
    _spawn: Callable[[Coroutine[Any, Any, None]], object]
    _last_number: int
    queues: dict[tuple[str, str], _Queue] = field(default_factory=dict)
    """(sender, target) -> the queue, while it is not empty."""

    def add(self, tell: PendingTell) -> None:
        """Queue a tell, and send it at once if it is the first of its queue."""
        self._last_number += 1
        tell.number = self._last_number
        tell.sent_at = self._transport.clock.monotonic()
        key = tell.sender, tell.target
        if (queue := self.queues.get(key)) is not None:
            queue.unsent.append(tell)
            queue.last_numbers[rank_in(tell.options)] = tell.number
            return
        self.queues[key] = _Queue(sent=deque((tell,)))
        self._attempt(tell, tell.options)
        Context().run(self._spawn, self._serve(key))

    def send_ahead(self, sender: str, target: str, rank: int) -> None:
        """Send the waiting tells that a message with the priority `rank` must not overtake."""
        queue = self.queues.get((sender, target))
        if queue is None or queue.is_retrying:
            return
        while queue.unsent and queue.unsent[0].number <= queue.last_numbers.get(rank, 0):
            self._transport.own_loop.check()
            before = queue.sent[-1]
            tell = queue.unsent.popleft()
            queue.sent.append(tell)
            queue.handled_through = None
            follows = 0 if before.is_acknowledged else before.number
            self._attempt(tell, {**tell.options, FOLLOWS: follows})

    def _attempt(self, tell: PendingTell, options: dict[str, Any]) -> None:
        """Send a tell once, without the turn and the trace of the caller."""
        options = {**options, GUARANTEED: tell.number}
        try:
            attempt = Context().run(self._send, tell, options).future
            assert attempt is not None
        except QuorateError as error:
            attempt = self._transport.own_loop.create_future()
            attempt.set_exception(error)
        attempt.add_done_callback(retrieve_error)
        tell.attempt = attempt

    async def _serve(self, key: tuple[str, str]) -> None:
        """Deliver the tells of one queue in order, until it is empty."""
        queue = self.queues[key]
        was_ahead = False
        while True:
            tell = queue.sent[0]
            error = await self._deliver(queue, tell, was_ahead=was_ahead)
            self._transport.error_log.succeeded(_subject(tell))
            await self._on_ended(tell, error)
            queue.is_retrying = False
            queue.sent.popleft()
            was_ahead = bool(queue.sent)
            if not was_ahead:
                if not queue.unsent:
                    break
                queue.sent.append(queue.unsent.popleft())
                self._attempt(queue.sent[0], queue.sent[0].options)
        del self.queues[key]

    async def _deliver(
        self, queue: _Queue, tell: PendingTell, *, was_ahead: bool
    ) -> QuorateError | None:
        """Repeat the head of a queue until it is handled, or return why it is a dead letter.

        `was_ahead` is whether its first attempt was sent behind an unacknowledged tell.
        """
        transport = self._transport
        now = self._transport.clock.monotonic
        options = tell.options
        failures = undelivered = 0
        while True:
            began = now()
            error = await _error_of(tell)
            if error is None:
                return None
            waited_s = now() - began
            queue.is_retrying = True
            if isinstance(error, OutcomeUnknown) and await _was_handled(queue):
                return None
            is_missing = isinstance(error, AgentNotFound | UnknownClass)
            if was_ahead and _was_not_started(error):
                wait_s = 0.0
            elif was_attempt(error):
                transport.error_log.succeeded(_subject(tell))
                undelivered = 0
                failures, wait_s = after_failure(
                    error, failures, tell.retry, transport.rng.random()
                )
                transport.failures.attempt_failed(f"a tell to agent {tell.target!r}", error)
            elif is_missing and now() - tell.sent_at >= NOBODY_S:
                wait_s = None
            else:
                transport.error_log.ended(_subject(tell), error)
                undelivered += 1
                wait_s = backoff_s(undelivered, UNDELIVERED_FIRST_S, UNDELIVERED_MAX_S)
                if isinstance(error, OutcomeUnknown):
                    options = self._after_unknown_outcome(options, waited_s)
            if wait_s is None:
                return error
            if isinstance(error, StorageFull):
                await self._wait_for_space()
            await asyncio.sleep(wait_s)
            was_ahead = False
            self._attempt(tell, options)

    def _after_unknown_outcome(self, options: dict[str, Any], waited_s: float) -> dict[str, Any]:
        """Return the options for repeating an attempt that may have run, or crashed a host."""
        if RESENT not in options:
            options = {**options, RESENT: self._transport.rng.random().hex()}
        # On a slow link, the deadline can pass before the first keepalive arrives.
        if 0.9 * self._transport.seconds(options.get("timeout")) <= waited_s < ANSWER_MAX_S:
            options = {**options, "timeout": min(ANSWER_MAX_S, 2 * waited_s)}
        return options

    async def _wait_for_space(self) -> None:
        """Wait until a put is accepted. It is in the branch that never runs, so nothing changes."""
        probe = commands.txn([], [], [commands.put("probe", b"")])
        with suppress(QuorateError):
            while True:
                async with Backoff(UNDELIVERED_MAX_S, on=StorageFull):
                    await self._transport.propose(probe, MESSAGE_BYTES, None)
                    return


def _subject(tell: PendingTell) -> str:
    return f"the delivery of messages to agent {tell.target!r}"


async def _error_of(tell: PendingTell) -> QuorateError | None:
    """Wait for the tell's latest attempt, and return its error if it has failed."""
    assert tell.attempt is not None
    try:
        with suppress(RunStarted):  # it has arrived
            await tell.attempt
    except QuorateError as error:
        return error
    return None


async def _was_handled(queue: _Queue) -> bool:
    """Return whether a later tell was handled, which proves that the head was.

    A repeat of the head would then overwrite what that tell has done.
    """
    if queue.handled_through is None:
        queue.handled_through = 0
        for tell in list(queue.sent):
            if await _error_of(tell) is None:
                queue.handled_through = tell.number
    return queue.sent[0].number < queue.handled_through


def _was_not_started(error: QuorateError) -> bool:
    """Return whether a tell that was sent ahead was refused before its method began."""
    return not (was_attempt(error) or error.outcome == "unknown")
