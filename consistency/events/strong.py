"""The strong strand of a log, stored in the Raft group with consecutive versions.

An append is a transaction that compares the log's head record, and is retried if the head has
changed. Waiting appends of one host are batched. Event IDs are stored permanently, so appends with
an ID are idempotent without a time limit.
"""

import asyncio
from collections import deque
from dataclasses import dataclass, field
from typing import NamedTuple

from quorate.consistency.events.event import (
    STRONG,
    Event,
    Keys,
    VersionConflict,
    decoded,
    encode_row,
    from_row,
    to_row,
)
from quorate.consistency.events.log_storage import LogStorage
from quorate.consistency.guarantees.levels import add_advice
from quorate.core.errors import LimitExceeded, QuorateError, Stopped, Timeout
from quorate.core.group.subscriptions import Subscription
from quorate.core.machine import commands, limits, results
from quorate.core.system.fence import Fence, batch_key, current_fence, fenced_by
from quorate.core.system.tasks import cancel_and_wait, resolve, settle
from quorate.core.values import codec

BATCH_EVENTS_MAX = 60
"""An event takes up to two of a transaction's operations."""
BATCH_BYTES_MAX = 512 * 1024
CLOSE_TO_DEADLINE_S = 0.005


class NewEvent(NamedTuple):
    """A strong event and its position in the Raft log."""

    event: Event
    term: int
    index: int  # type: ignore[assignment]  # pyright: ignore[reportIncompatibleMethodOverride]
    repeated: bool
    """Whether the strand already had an event with this ID."""


@dataclass(slots=True, eq=False)
class _PendingAppend:
    event: Event
    """Without its number and stamp."""
    expected: int | None
    until: float
    size_bytes: int
    done: asyncio.Future[NewEvent] = field(repr=False)
    fence: Fence | None = field(default_factory=current_fence.get)

    @property
    def alone(self) -> bool:
        """Whether the append has its own condition and so cannot be batched."""
        return self.expected is not None


class _Head(NamedTuple):
    number: int
    stamp: int
    revision: int


class StrongStrand:
    """The strong strand of one log, as one host appends to it and reads it."""

    def __init__(self, storage: LogStorage, keys: Keys) -> None:
        self._storage = storage
        self._group = storage.group
        self._keys = keys
        self._ns = f"e:{storage.store}"
        self._queue: deque[_PendingAppend] = deque()
        self._runner: asyncio.Task[None] | None = None
        self.batches = 0

    # --- reading ---------------------------------------------------------------------------------

    def length(self) -> int:
        """The last version, as this host has it."""
        return self._head().number

    def changes(self) -> Subscription:
        """Subscribe to the next append that this host applies."""
        return self._group.subscriptions.under("kv", self._keys.head, self._ns)

    def get(self, number: int) -> Event | None:
        """An event, as this host has it."""
        row = self._group.machine.kv_get(self._keys.event(STRONG, number), self._ns)
        return None if row is None else from_row(self._keys.log, STRONG, number, decoded(row.value))

    def find(self, event_id: str) -> Event | None:
        """Return the strong event with this ID, if this host has it."""
        row = self._group.machine.kv_get(self._keys.event_id(event_id), self._ns)
        return None if row is None else self.get(codec.decode_value(row.value))

    def _head(self) -> _Head:
        if (row := self._group.machine.kv_get(self._keys.head, self._ns)) is None:
            return _Head(0, 0, 0)
        number, stamp = codec.decode_value(row.value)
        return _Head(number, stamp, row.mod_revision)

    # --- appending -------------------------------------------------------------------------------

    async def append(self, event: Event, expected: int | None, timeout: float | None) -> NewEvent:
        """Assign the event its number and stamp, and commit it.

        Raises `VersionConflict`, `Timeout` (nothing was appended) or `OutcomeUnknown`.
        """
        group = self._group
        if group.broken is not None:
            raise group.broken
        size_bytes = len(codec.encode_value(to_row(event))) + 256
        if size_bytes > limits.VALUE_BYTES_MAX:
            raise LimitExceeded(f"the event has over {limits.VALUE_BYTES_MAX} bytes")
        until = group.clock.monotonic() + group.seconds(timeout)
        loop = group.own_loop
        waiting = _PendingAppend(event, expected, until, size_bytes, loop.create_future())
        self._queue.append(waiting)
        if self._runner is None or self._runner.done():
            self._runner = loop.create_task(self._run(), f"append {self._keys.log}")
        return await waiting.done

    async def _run(self) -> None:
        while self._queue:
            batch = self._take()
            if not batch:
                continue
            try:
                with fenced_by(batch[0].fence):
                    await self._append(batch)
            except QuorateError as error:
                add_advice(error)
                _end(batch, error)
            except asyncio.CancelledError:
                _end([*batch, *self._queue], Stopped("the host is stopping"))
                raise

    def _take(self) -> list[_PendingAppend]:
        """Take the next batch from the queue, dropping cancelled and expired appends."""
        now = self._group.clock.monotonic()
        batch: list[_PendingAppend] = []
        size_bytes = 0
        while self._queue and len(batch) < BATCH_EVENTS_MAX:
            one = self._queue[0]
            if one.done.done() or one.until - now < CLOSE_TO_DEADLINE_S:
                _end([self._queue.popleft()], Timeout("the event was not appended in time"))
                continue
            is_copy = one.event.event_id is not None and any(
                other.event.event_id == one.event.event_id for other in batch
            )
            if batch and (
                one.alone
                or is_copy
                or size_bytes + one.size_bytes > BATCH_BYTES_MAX
                or batch_key(one.fence) != batch_key(batch[0].fence)
            ):
                break
            batch.append(self._queue.popleft())
            size_bytes += one.size_bytes
            if one.alone:
                break
        return batch

    async def _append(self, batch: list[_PendingAppend]) -> None:
        """Commit a batch, retrying until its earliest deadline."""
        group = self._group
        until = min(one.until for one in batch)
        fresh = False
        # A caller that was cancelled may have released its lock, which would then fence nothing.
        while batch := [one for one in batch if not one.done.done()]:
            left = until - group.clock.monotonic()
            if left <= 0:
                raise Timeout(
                    "other writers won every attempt before the deadline; nothing was appended"
                )
            head = self._head()
            # checked first, since the original append changed the version
            if not (batch := [one for one in batch if not self._is_repeated(one)]):
                return
            first = batch[0]
            if first.expected is not None and head.number != first.expected:
                if not fresh:
                    await group.read_point("linearizable", left)
                    fresh = True
                    continue
                text = f"log {self._keys.log!r} is at version {head.number}, not {first.expected}"
                raise VersionConflict(text, head.number)
            if await self._try(batch, head, left):
                return
            fresh = False

    def _is_repeated(self, one: _PendingAppend) -> bool:
        if one.event.event_id is None or (found := self.find(one.event.event_id)) is None:
            return False
        resolve(one.done, NewEvent(found, 0, 0, True))
        return True

    async def _try(self, batch: list[_PendingAppend], head: _Head, left: float) -> bool:
        """Propose one transaction against `head`, and return whether the head still matched."""
        stamp = head.stamp
        number = head.number
        events: list[Event] = []
        then: list[commands.Command] = []
        compares = [commands.compare(self._keys.head, "mod", "=", head.revision, self._ns)]
        for one in batch:
            stamp = self._storage.stamp(max(stamp, one.event.stamp))
            number += 1
            event = one.event._replace(strand=STRONG, stamp=stamp, number=number)
            events.append(event)
            then.append(self._put(self._keys.event(STRONG, number), to_row(event)))
            if event.event_id is not None:
                id_key = self._keys.event_id(event.event_id)
                compares.append(commands.compare(id_key, "exists", "=", False, self._ns))
                then.append(self._put(id_key, number))
        then.append(self._put(self._keys.head, [number, stamp]))
        size_bytes = sum(one.size_bytes for one in batch) + 256
        command = commands.txn(compares, then)
        index, term, answer = applied = await self._group.propose(command, size_bytes, left)
        await self._storage.check_write(applied)
        results.raise_for(answer, f"append to {self._keys.log!r}")
        if not answer[1]:
            return False
        self.batches += 1
        for one, event in zip(batch, events, strict=True):
            resolve(one.done, NewEvent(event, term, index, False))
        return True

    def _put(self, key: str, value: object) -> commands.Command:
        return commands.put(key, encode_row(value), 0, self._ns)

    async def close(self) -> None:
        if self._runner is not None:
            await cancel_and_wait([self._runner])


def _end(batch: list[_PendingAppend], error: QuorateError) -> None:
    for one in batch:
        settle(one.done, error)
