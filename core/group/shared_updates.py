"""Lets the `kv.update` calls of one process that wait for the same key share a write.

A caller that finds no other writes by itself. Those that arrive meanwhile wait, and their functions
are then applied in order by a task that belongs to no caller, so cancelling one affects no other.
A call with a request ID is exclusive: it needs its own write, so that it can be repeated alone.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from contextvars import Context, copy_context
from copy import copy
from functools import partial
from typing import Any, Final

from quorate.core.errors import OutcomeUnknown, Timeout, Unavailable
from quorate.core.group.large_values import is_large
from quorate.core.group.read_modify_write import Modify, UpdateResult, UpdateTarget, change
from quorate.core.group.transport import GroupTransport
from quorate.core.retry import Retry

SHARED_UPDATES_MAX: Final = 256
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

    async def write(self, callers: list[_Waiter], modify: Modify, *options: Any) -> UpdateResult:
        """Call `change` for `callers`, and record for all waiters whether the group answers."""

        def advance() -> float:
            self.advanced_at, self.refusal = self.group.clock.monotonic(), None
            return max(caller.left_s() for caller in callers)

        try:
            return await change(self.group, self.target, modify, *options, on_progress=advance)
        except Exception as error:
            if not isinstance(error, Unavailable):  # a function's error is an answer too
                advance()
            elif error.outcome == "not_applied":
                self.refusal = error
            raise


class _Waiter:
    """One call. `is_sent` is whether the shared write in progress includes it."""

    def __init__(self, queue: _KeyQueue, modify: Modify, timeout: float | None) -> None:
        self.modify = partial(copy_context().run, modify)
        self._queue, self._timeout, self._began = queue, timeout, queue.group.clock.monotonic()
        self.outcome: asyncio.Future[Outcome] = queue.group.own_loop.create_future()
        self.ended = asyncio.Event()
        self.is_sent = False
        self.error: BaseException | None = None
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
    """Alternate between a shared write and an exclusive one, so that neither kind starves."""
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
                await _write(queue, batch)
                await asyncio.sleep(0)  # callers in a loop join the next write
    finally:
        del queue.group.waiting_updates[queue.target]


async def _write(queue: _KeyQueue, batch: list[_Waiter]) -> None:
    try:
        outcome = await queue.write(batch, partial(_apply, batch), max(map(_Waiter.left_s, batch)))
    except _NothingToWrite:
        outcome = None
    except Exception as error:
        outcome = error
    for waiter in batch:
        if not waiter.outcome.done():
            waiter.outcome.set_result(_outcome_for(waiter, outcome))


def _outcome_for(waiter: _Waiter, shared: Outcome) -> Outcome:
    if isinstance(shared, BaseException):
        # A function's own error may rest on a value that was never stored.
        return None if waiter.error else copy(shared)
    return shared if waiter.is_sent else waiter.error


def _apply(batch: list[_Waiter], data: bytes | None) -> bytes:
    """Return the value after all functions. Each attempt of the write starts again."""
    for waiter in batch:
        waiter.is_sent, waiter.error = False, None
        if not waiter.is_waiting():
            continue
        try:
            modified = waiter.modify(data)
        except BaseException as error:
            waiter.error = error
            continue
        if is_large(modified):  # its upload must not delay or fail the others
            waiter.outcome.set_result(None)
        else:
            data, waiter.is_sent = modified, True
    if data is None or not any(waiter.is_sent for waiter in batch):
        raise _NothingToWrite
    return data
