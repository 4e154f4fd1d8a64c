"""The members of one consumer group in one process, which is a host or a client.

Members only record here what they want and how their messages ended. A subclass commits that in
rounds: `GroupConsumer` on a host, and `RemoteGroupConsumer` on a client.

For fast handlers, a round prefetches a *batch* of further messages. No round runs until the batch
ends, so a round knows that every held message has started, and cannot overtake a prefetched one.
"""

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final, Protocol

from quorate.core.calls.retry import Retry
from quorate.core.errors import Compacted, QuorateError
from quorate.core.group.signals import Signal
from quorate.core.group.transport import GroupTransport
from quorate.core.system.clock import Timer
from quorate.hosts.topics import rows
from quorate.hosts.topics.attempts import FailedAttempt
from quorate.hosts.topics.rows import Row
from quorate.hosts.workers.crash_gate import CrashGate, GateTicket
from quorate.hosts.workers.departure import CLEAN_UP_S

ALONE_S: Final = 5.0
"""The longest time for which one message keeps its group in this process from running others."""
SUSPECT_S: Final = 60.0
"""The longest time for which a suspect keeps other suspects from running in this process."""
_KIND: Final = "group"
HAND_BACK_S: Final = 2.0
BATCH_S: Final = 0.05
"""After this time, a batch's results are committed, and its other messages are handed back."""
BATCH_MESSAGES_MAX: Final = 50
Taken = tuple[int, Row | None]
"""(position, the message or None if it was dropped)"""


def missed(topic: str, group: str) -> Compacted:
    return Compacted(
        f"topic {topic!r} has dropped messages that group {group!r} had not processed; the group "
        "continues with the oldest retained message"
    )


class GroupMember(Protocol):
    """A member of the group."""

    retry: Retry
    notification: Signal

    @property
    def is_busy(self) -> bool: ...
    def take(self, position: int, given: Row | Compacted) -> None: ...
    def refuse(self, error: QuorateError) -> None: ...
    def interrupt(self) -> None: ...


class Process:
    """What the consumer groups of one host or client have in common.

    Args:
        transport: The host's Raft group, or the client's connection.
        loop: Its event loop.
        gate: Shared with the jobs and agents of the process.
    """

    def __init__(
        self, transport: GroupTransport, loop: asyncio.AbstractEventLoop, gate: CrashGate
    ) -> None:
        self.transport = transport
        self.loop = loop
        self.gate = gate
        self.suspects: dict[str, tuple[int, float, GateTicket]] = {}
        """Group -> the position of the suspect that it runs here, its start, and its ticket."""

    def suspect_wait_s(self) -> float:
        """Return for how long the gate keeps a suspect message waiting."""
        return max(self.gate.closed_s(_KIND), self.gate.other_kinds_s(_KIND))

    def start_suspect(self, group: str, position: int, attempts: int, age_s: float = 0.0) -> None:
        """Record that a suspect runs. Check `suspect_wait_s` first."""
        self.end_suspect(group)
        ticket = self.gate.enter(GateTicket(self.gate, _KIND, attempts or 1), is_isolated=True)
        self.gate.try_keep_apart(ticket)
        self.gate.start(ticket, SUSPECT_S - age_s)
        self.suspects[group] = position, self.transport.clock.monotonic() - age_s, ticket

    def end_suspect(self, group: str) -> None:
        if suspect := self.suspects.pop(group, None):
            suspect[2].leave()


class Consumers(ABC):
    """One process's part in one consumer group."""

    def __init__(self, process: Process, topic: str, name: str, pattern: str) -> None:
        self.process = process
        self._topic = topic
        self._name = name
        self._now = process.transport.clock.monotonic
        self._id = rows.key_of(topic, rows.id_of(name, pattern))
        self._lease = 0
        self.first: int | None = None
        """Where the group starts if it does not exist yet."""
        self.asking: dict[GroupMember, None] = {}
        self.working: dict[GroupMember, None] = {}
        """The members that are in `work()`."""
        self.held: dict[int, float] = {}
        """Position -> when a member got the message."""
        self.failed: dict[int, FailedAttempt] = {}
        self.finished: dict[int, None] = {}
        """Like `failed`, these are not committed yet."""
        self._prefetched: deque[Taken] = deque()
        self._batch_timer: Timer | None = None
        self._batch_until = 0.0
        self.prefetch_count = 0
        """How many messages to prefetch, judging by the time that the last one took."""
        self._is_settled = True
        self.notification = Signal(process.transport.own_loop.create_future)

    @property
    @abstractmethod
    def is_stopped(self) -> bool: ...

    @property
    @abstractmethod
    def is_leaving(self) -> bool:
        """Whether this process takes no more messages."""

    @abstractmethod
    def check(self) -> None:
        """Raise an error if this process cannot serve callers."""

    @abstractmethod
    def check_soon(self) -> None:
        """Start a round, because a member has asked for a message or has reported on one."""

    def claim_of(self, position: int) -> str:
        """Return the key of a message's claim and of its dead letter, without their kind."""
        return rows.key_of(self._id, f"{position:016x}")

    def on_released(self, position: int) -> None:
        """Start a round, because a member no longer holds this message."""
        self.check_soon()

    def _give(self, taken: Sequence[Taken]) -> None:
        """Give messages to the members that wait. If none does, the next round hands them back."""
        if self.is_leaving or not self.asking:
            return
        self._prefetched.extend(taken)
        while self.asking and self._prefetched:
            self._give_next(next(iter(self.asking)))
        if self._prefetched:
            self._begin_batch()

    def _give_next(self, member: GroupMember) -> None:
        position, row = self._prefetched.popleft()
        del self.asking[member]
        self.held[position] = self._now()
        self.failed.pop(position, None)
        member.take(position, row or missed(self._topic, self._name))

    def ask(self, member: GroupMember) -> None:
        """Give a member the next prefetched message, or start a round for it."""
        self.asking[member] = None
        # Handlers that never yield to the event loop keep the timer from firing.
        if self._prefetched and not self.is_leaving and self._now() < self._batch_until:
            self._give_next(member)
        else:
            self.end_batch()

    def refuse(self, error: QuorateError) -> None:
        """Pass a permanent error to the members that wait."""
        while self.asking:
            self.asking.popitem()[0].refuse(error)

    def on_finished(self, position: int) -> None:
        """Record that a message is done, and size the next batch to take half of `BATCH_S`."""
        self.finished[position] = None
        took_s = self._now() - self.held[position] if position in self.held else BATCH_S
        self.prefetch_count = int(BATCH_S / 2 / took_s) if took_s else BATCH_MESSAGES_MAX
        self.check_soon()

    def _begin_batch(self) -> None:
        self._batch_until = self._now() + BATCH_S
        self._batch_timer = self.process.transport.scheduler.call_later(BATCH_S, self.end_early)

    def end_batch(self) -> None:
        """Start a round, which hands back the prefetched messages that have not started."""
        if self._batch_timer is not None:
            self._batch_timer.cancel()
            self._batch_timer = None
        while self._prefetched:
            self.on_released(self._prefetched.pop()[0])
        self.check_soon()

    def end_early(self) -> None:
        """End the batch, if any, and prefetch nothing until another message is done."""
        self.prefetch_count = 0
        if self._batch_timer is not None:
            self.end_batch()

    def ticket_of(self, position: int) -> GateTicket | None:
        """Return the ticket of a message at the gate, if it is a suspect."""
        suspect = self.process.suspects.get(self._id)
        return suspect[2] if suspect and suspect[0] == position else None

    def _forget_ended_suspect(self) -> None:
        suspect = self.process.suspects.get(self._id)
        if suspect is not None and suspect[0] not in self.held:
            self.process.end_suspect(self._id)

    # --- shutdown ---------------------------------------------------------------------------------

    async def drain(self, grace_s: float) -> None:
        """Give the handlers of `work()` their grace period, and then cancel them."""
        await self._wait_idle(grace_s)
        self.interrupt()
        await self._wait_idle(CLEAN_UP_S)

    async def _wait_idle(self, timeout_s: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while any(one.is_busy for one in self.working) and not self.is_stopped:
                    await self.notification.wait()

    def interrupt(self) -> None:
        for member in self.working:
            member.interrupt()

    async def hand_back(self) -> None:
        """Commit what the members have reported, and hand back the rest without counting it."""
        self.end_early()
        if self.held or not self._is_settled:
            while self.held:
                self.on_released(self.held.popitem()[0])
            self.check_soon()
            while self._lease and not self._is_settled and not self.is_stopped:
                await self.notification.wait()

    def stop(self) -> None:
        self.interrupt()
        self.notification.stop()
        for member in self.asking:
            member.notification.stop()


async def hand_back_all(groups: Collection[Consumers], grace_s: float) -> None:
    """Let the handlers of a process that is leaving finish, and hand back its other messages."""
    await asyncio.gather(*(group.drain(grace_s) for group in groups if group.working))
    with suppress(TimeoutError):  # the rest is taken over when the session lease ends
        async with asyncio.timeout(HAND_BACK_S):
            await asyncio.gather(*(group.hand_back() for group in groups))
