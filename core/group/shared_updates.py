"""Lets the `kv.update` calls of one process that wait for the same key share a commit.

A caller that finds no other writes by itself. Those that arrive meanwhile wait, and their functions
are then applied in order by a task that belongs to no caller, so cancelling one affects no other.
Each result is a write of its own, with its own revision and event, but all are sent at once.
A call with a request ID is exclusive: it writes by itself, so that it can be repeated alone.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable
from contextlib import suppress
from contextvars import Context, copy_context
from copy import copy
from functools import partial
from itertools import pairwise
from typing import Any, Final, NamedTuple

from quorate.core.errors import OutcomeUnknown, Timeout, Unavailable
from quorate.core.group.large_values import is_large
from quorate.core.group.read_modify_write import Modify, UpdateResult, UpdateTarget, change
from quorate.core.group.submitter import Applied
from quorate.core.group.transport import GroupTransport
from quorate.core.machine import commands, results
from quorate.core.machine.large_values import hash_reference
from quorate.core.retry import Retry
from quorate.core.tasks import resolve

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

Outcome = UpdateResult | BaseException | None
"""None tells a caller to write by itself."""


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

    async def write(self, callers: list[_Waiter], *args: Any, **options: Any) -> UpdateResult:
        """Call `change` for `callers`, and record for all waiters whether the group answers."""

        def advance() -> float:
            self.advanced_at, self.refusal = self.group.clock.monotonic(), None
            return max(caller.left_s() for caller in callers)

        try:
            return await change(self.group, self.target, *args, on_progress=advance, **options)
        except Exception as error:
            if not isinstance(error, Unavailable):  # a function's error is an answer too
                advance()
            elif error.outcome == "not_applied":
                self.refusal = error
            raise


class _Waiter:
    """One call. `is_sent` is whether its write in a chain may still be applied."""

    def __init__(self, queue: _KeyQueue, modify: Modify, timeout: float | None) -> None:
        self.modify = partial(copy_context().run, modify)
        self._queue, self._timeout, self._began = queue, timeout, queue.group.clock.monotonic()
        self.outcome: asyncio.Future[Outcome] = queue.group.own_loop.create_future()
        self.ended = asyncio.Event()
        self.is_sent = False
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
    queue = group.waiting_updates.get(target) or _KeyQueue(group, target)
    waiter = _Waiter(queue, modify, timeout)
    if target in group.waiting_updates:
        (queue.shared if request_id is None and retry is None else queue.exclusive).append(waiter)
        if queue.task is None:
            queue.task = Context().run(group.own_loop.create_task, _serve(queue), "kv.update")
    else:
        group.waiting_updates[target], queue.turn_ended = queue, waiter.ended
        waiter.outcome.set_result(None)
    try:
        if isinstance(outcome := await waiter.outcome, BaseException):
            raise outcome
        left_s = timeout and waiter.left_s()
        return outcome or await queue.write([waiter], modify, left_s, request_id, retry)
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

    async def _add_links(self, first: Awaitable[Applied], lease: int) -> Applied:
        """Send all links in one iteration of the event loop, so that they share a commit."""
        ns, key, _ = self._queue.target
        left_s = self._left_s()
        writes = [first]
        for before, link in pairwise(self._links):
            is_long = len(before.value) > COMPARED_BYTES_MAX
            operand = hash_reference(before.value) if is_long else before.value
            compares = [
                commands.compare(key, "value", "=", operand, ns),
                commands.compare(key, "lease", "=", lease, ns),
            ]
            command = commands.txn(compares, [commands.put(key, link.value, lease, ns)])
            size_bytes = len(operand) + len(link.value) + 3 * len(key) + 64
            writes.append(self._queue.group.propose(command, size_bytes, left_s))
        settling = map(self._settle, self._links, writes)
        outcome, *_ = await asyncio.gather(*settling, return_exceptions=True)
        if isinstance(outcome, BaseException):
            self._first_link_error = outcome
            raise outcome
        return outcome

    async def _settle(self, link: _ChainedWrite, write: Awaitable[Applied]) -> Applied:
        """Answer a link's callers, unless it has lost its compare."""
        try:
            index, term, answer = applied = await write
            revision, held, _ = results.raise_for(answer, f"change {self._queue.target.key!r}")
        except Exception as error:
            resolve(link.waiter.outcome, copy(error))
            raise
        link.waiter.is_sent = False
        if held:
            resolve(link.waiter.outcome, UpdateResult(term, index, revision, None))
            _fail_all(link.errors)
        return applied


def _fail_all(errors: dict[_Waiter, BaseException]) -> None:
    for waiter, error in errors.items():
        resolve(waiter.outcome, error)
