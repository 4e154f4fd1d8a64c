"""Lets one process's updates that wait for the same key, of `kv` or a store, share a commit.

A caller that finds no other writes by itself. Those that arrive meanwhile wait, and their functions
are then applied in order by a task that belongs to no caller, so cancelling one affects no other.
Each result is a write of its own, with its own revision and event, but all are sent at once.
A call with a request ID is exclusive: it writes by itself, so that it can be repeated alone.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import Context, copy_context
from copy import copy
from functools import partial
from itertools import pairwise
from typing import Any, Final, NamedTuple, Protocol

from quorate.core.calls.retry import Retry
from quorate.core.coordination.read_modify_write import (
    Modify,
    UpdateResult,
    UpdateTarget,
    WriteExtender,
    change,
)
from quorate.core.errors import OutcomeUnknown, Timeout, Unavailable
from quorate.core.group.large_values import is_large
from quorate.core.group.submitter import Applied
from quorate.core.group.transport import GroupTransport
from quorate.core.machine import commands, results
from quorate.core.machine.large_values import hash_reference
from quorate.core.system.fence import current_fence, fenced_by
from quorate.core.system.tasks import resolve

SHARED_UPDATES_MAX: Final = 256
CHAIN_BYTES_MAX: Final = 256 * 1024
"""A chain ends when its values reach this size, because a conflict wastes all of them."""
COMPARED_BYTES_MAX: Final = 1024
"""A link compares a longer value by its hash, so that the value is not sent a second time."""
ANSWER_SLACK_S: Final = 0.05
"""A caller waits this long beyond its deadline for the definite outcome of a write in progress."""
PAUSES_PER_TIMEOUT: Final = 10
PAUSE_WRITES: Final = 4
"""A busy queue pauses for the time of this many writes. Otherwise, the process that is nearest to
the leader would win every compare.
"""


class KeyWriter[R](Protocol):
    """Makes the writes of one call, or of a chain that begins with that call."""

    @property
    def is_exclusive(self) -> bool:
        """Whether the call must write by itself."""
        ...

    async def write(
        self,
        modify: Modify,
        timeout: float | None,
        on_progress: Callable[[], float],
        add_writes: WriteExtender,
    ) -> R:
        """Read, modify and write until the compare holds. See `change`."""
        ...

    def link(
        self, base: int, position: int, before: bytes, value: bytes, left_s: float
    ) -> Awaitable[Applied]:
        """Replace `before` with `value`. `base` is what `write` has passed to `add_writes`."""
        ...

    def result(self, applied: Applied) -> R | None:
        """Return the result of a write or a link, or None if it has lost its compare."""
        ...


class _KvWriter(NamedTuple):
    group: GroupTransport
    target: UpdateTarget
    request_id: str | None
    retry: Retry | int | None

    @property
    def is_exclusive(self) -> bool:
        return self.request_id is not None or self.retry is not None

    async def write(
        self,
        modify: Modify,
        timeout: float | None,
        on_progress: Callable[[], float],
        add_writes: WriteExtender,
    ) -> UpdateResult:
        group, target, request_id, retry = self
        return await change(
            group, target, modify, timeout, request_id, retry, None, on_progress, add_writes
        )

    def link(
        self, base: int, position: int, before: bytes, value: bytes, left_s: float
    ) -> Awaitable[Applied]:
        return self.group.propose(*link_command(self.target, before, value, lease=base), left_s)

    def result(self, applied: Applied) -> UpdateResult | None:
        index, term, answer = applied
        revision, held, _ = results.raise_for(answer, f"change {self.target.key!r}")
        return UpdateResult(term, index, revision, None) if held else None


def link_command(
    target: UpdateTarget, before: bytes, value: bytes, *, lease: int = 0
) -> tuple[commands.Command, int]:
    """Return the transaction that replaces `before` with `value`, and its size in bytes."""
    ns, key, _ = target
    operand = hash_reference(before) if len(before) > COMPARED_BYTES_MAX else before
    compares = [
        commands.compare(key, "value", "=", operand, ns),
        commands.compare(key, "lease", "=", lease, ns),
    ]
    command = commands.txn(compares, [commands.put(key, value, lease, ns)])
    return command, len(operand) + len(value) + 3 * len(key) + 64


class _KeyQueue:
    """The calls that wait for one key. `turn_ended` belongs to the last one that wrote alone."""

    def __init__(self, group: GroupTransport, target: UpdateTarget) -> None:
        self.group, self.target = group, target
        self.shared: list[_Waiter] = []
        self.exclusive: deque[_Waiter] = deque()
        self.turn_ended = asyncio.Event()
        self.task: asyncio.Task[None] | None = None
        self.advanced_at = float("-inf")
        self.refusal: Unavailable | None = None

    async def write(
        self,
        callers: list[_Waiter],
        modify: Modify,
        timeout: float | None,
        add_writes: WriteExtender = lambda write, _: write,
    ) -> Any:
        """Write for `callers`, and record for all waiters whether the group answers."""

        def advance() -> float:
            self.advanced_at, self.refusal = self.group.clock.monotonic(), None
            return max(caller.left_s() for caller in callers)

        try:
            return await callers[0].writer.write(modify, timeout, advance, add_writes)
        except Exception as error:
            if not isinstance(error, Unavailable):  # a function's error is an answer too
                advance()
            elif error.outcome == "not_applied":
                self.refusal = error
            raise


class _Waiter:
    """One call. `is_sent` is whether its write in a chain may still be applied."""

    def __init__(
        self, queue: _KeyQueue, writer: KeyWriter[Any], modify: Modify, timeout: float | None
    ) -> None:
        self.writer = writer
        self.modify = partial(copy_context().run, modify)
        self._queue, self._timeout, self._began = queue, timeout, queue.group.clock.monotonic()
        self.outcome: asyncio.Future[Any] = queue.group.own_loop.create_future()
        """A result or an error. None tells the caller to write by itself."""
        self.ended = asyncio.Event()
        self.is_sent = False
        self.fence = current_fence.get()
        self.timer = queue.group.scheduler.call_later(self.left_s() + ANSWER_SLACK_S, self._check)

    def left_s(self) -> float:
        """Return the time left. The default timeout restarts whenever the queue advances."""
        group, advanced_at = self._queue.group, self._queue.advanced_at
        began = max(self._began, advanced_at) if self._timeout is None else self._began
        return max(0.0, began + group.seconds(self._timeout) - group.clock.monotonic())

    def is_waiting(self) -> bool:
        """Fail the call if its time is up, and return whether it still needs a write."""
        if not self.outcome.done() and not self.left_s():
            text = f"change {self._queue.target.key!r}: no write was confirmed before the deadline"
            refusal = copy(self._queue.refusal) or Timeout(text)
            self.outcome.set_result(OutcomeUnknown(text) if self.is_sent else refusal)
        return not self.outcome.done()

    def _check(self) -> None:
        if self.is_waiting():
            delay_s = self.left_s() + ANSWER_SLACK_S
            self.timer = self._queue.group.scheduler.call_later(delay_s, self._check)


class _NothingToWrite(Exception):
    """No function of a batch has returned a value."""


async def update(
    group: GroupTransport,
    target: UpdateTarget,
    modify: Modify,
    timeout: float | None,
    request_id: str | None,
    retry: Retry | int | None,
) -> UpdateResult:
    """Like `change`, but after this process's earlier calls, which would make its compare fail."""
    writer = _KvWriter(group, target, request_id, retry)
    return await write_in_turn(group, target, writer, modify, timeout)


async def write_in_turn[T](
    group: GroupTransport,
    target: UpdateTarget,
    writer: KeyWriter[T],
    modify: Modify,
    timeout: float | None,
) -> T:
    """Queue an update behind this process's others of the key, and return its result."""
    queue = group.waiting_updates.get(target) or _KeyQueue(group, target)
    waiter = _Waiter(queue, writer, modify, timeout)
    if target in group.waiting_updates:
        (queue.exclusive if writer.is_exclusive else queue.shared).append(waiter)
        if queue.task is None:
            queue.task = Context().run(group.own_loop.create_task, _serve(queue), "kv.update")
    else:
        group.waiting_updates[target], queue.turn_ended = queue, waiter.ended
        waiter.outcome.set_result(None)
    try:
        if isinstance(outcome := await waiter.outcome, BaseException):
            raise outcome
        left_s = timeout and waiter.left_s()
        return outcome or await queue.write([waiter], modify, left_s)
    finally:
        waiter.timer.cancel()
        waiter.ended.set()
        if queue.task is None:
            del group.waiting_updates[target]


async def _serve(queue: _KeyQueue) -> None:
    """Alternate between a chain and an exclusive write, so that neither kind starves."""
    now, interval_s = queue.group.clock.monotonic, queue.group.seconds(None) / PAUSES_PER_TIMEOUT
    paused_at, rounds = now(), 0
    try:
        while queue.shared or queue.exclusive:
            if rounds > 1 and now() - paused_at > interval_s:
                await asyncio.sleep(interval_s * min(1, PAUSE_WRITES / rounds))
                paused_at, rounds = now(), 0
            rounds += 1
            while queue.exclusive and queue.turn_ended.is_set():
                if (waiter := queue.exclusive.popleft()).is_waiting():
                    waiter.outcome.set_result(None)
                    queue.turn_ended = waiter.ended
            with suppress(TimeoutError):  # an upload or a backoff must not block shared writes
                async with asyncio.timeout(interval_s):
                    await queue.turn_ended.wait()
            batch = [waiter for waiter in queue.shared[:SHARED_UPDATES_MAX] if waiter.is_waiting()]
            del queue.shared[:SHARED_UPDATES_MAX]
            if batch:
                await _UpdateChain(queue, batch).write()
                await asyncio.sleep(0)  # callers in a loop join the next chain
    finally:
        del queue.group.waiting_updates[queue.target]


class _ChainedWrite(NamedTuple):
    """One write of a chain."""

    waiter: _Waiter
    value: bytes
    errors: dict[_Waiter, BaseException]
    """The errors of functions that saw the value which this write replaces or stores. They count
    only if it is applied, because that value may otherwise never have been the key's.
    """


class _UpdateChain:
    """The writes of a batch, each of which builds on the value of the one before.

    The first compares the revision that was read. The others cannot know a revision in advance, so
    they compare the value that their function saw, or its hash. Each is therefore correct by
    itself, whichever others are lost, reordered or overtaken by another process.
    """

    def __init__(self, queue: _KeyQueue, batch: list[_Waiter]) -> None:
        self._queue = queue
        self._batch = batch
        self._links: list[_ChainedWrite] = []
        self._errors: dict[_Waiter, BaseException] = {}
        self._first_link_error: BaseException | None = None

    async def write(self) -> None:
        """Repeat the chain while its first link loses its compare, and requeue the calls left."""
        try:
            await self._queue.write(
                self._batch, self._build, self._left_s(), add_writes=self._add_links
            )
        except _NothingToWrite:
            _fail_all(self._errors)
        except Exception as error:
            if error is not self._first_link_error:  # that one says nothing about the other links
                _fail_all({waiter: copy(error) for waiter in self._batch})
        self._queue.shared[:0] = [waiter for waiter in self._batch if waiter.is_waiting()]

    def _left_s(self) -> float:
        return max(map(_Waiter.left_s, self._batch))

    def _build(self, data: bytes | None) -> bytes:
        """Apply the functions in order, and return the first value to write."""
        self._links = []
        self._errors = {}
        size_bytes = 0
        for waiter in self._batch:
            if size_bytes >= CHAIN_BYTES_MAX or not waiter.is_waiting():
                continue
            try:
                value = waiter.modify(data)
            except BaseException as error:
                self._errors[waiter] = error
                continue
            if is_large(value):  # its upload must not delay or fail the others
                waiter.outcome.set_result(None)
                continue
            if self._links:
                self._errors = {}
            self._links.append(_ChainedWrite(waiter, value, self._errors))
            waiter.is_sent = True
            size_bytes += len(value)
            data = value
        if not self._links:
            raise _NothingToWrite
        return self._links[0].value

    async def _add_links(self, first: Awaitable[Applied], base: int) -> Applied:
        """Send all links in one iteration of the event loop, so that they share a commit."""
        writer, left_s = self._batch[0].writer, self._left_s()
        writes = [first]
        for position, (before, link) in enumerate(pairwise(self._links), 1):
            writes.append(writer.link(base, position, before.value, link.value, left_s))
        settling = map(self._settle, self._links, writes, strict=False)
        outcome, *_ = await asyncio.gather(*settling, return_exceptions=True)
        if isinstance(outcome, BaseException):
            self._first_link_error = outcome
            raise outcome
        return outcome

    async def _settle(self, link: _ChainedWrite, write: Awaitable[Applied]) -> Applied:
        """Answer a link's callers, unless it has lost its compare."""
        try:
            with fenced_by(link.waiter.fence):
                applied = await write
            result = self._batch[0].writer.result(applied)
        except Exception as error:
            resolve(link.waiter.outcome, copy(error))
            raise
        link.waiter.is_sent = False
        if result is not None:
            resolve(link.waiter.outcome, result)
            _fail_all(link.errors)
        return applied


def _fail_all(errors: dict[_Waiter, BaseException]) -> None:
    for waiter, error in errors.items():
        resolve(waiter.outcome, error)
