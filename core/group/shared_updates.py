"""Lets the `kv.update` calls of one process that wait for the same key share a write.

A caller that finds no other writes by itself. Those that arrive meanwhile wait, and their functions
are then applied in order by a task that belongs to no caller, so cancelling one affects no other.
A call with a request ID is exclusive: it needs its own write, so that it can be repeated alone.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextvars import Context, copy_context
from copy import copy
from functools import partial
from typing import Final

from quorate.core.errors import NotCommitted, OutcomeUnknown, Unavailable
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
"""None tells a caller to write by itself, if it has time left."""


class _Queue:
    """The calls that wait for one key. `advanced_at` is when an exclusive one was last served."""

    def __init__(self) -> None:
        self.shared: list[_Waiter] = []
        self.exclusive: deque[_Waiter] = deque()
        self.advanced_at = float("-inf")


class _Waiter:
    """One call. `is_sent` is whether the write in progress includes it."""

    def __init__(self, group: GroupTransport, modify: Modify, timeout: float | None) -> None:
        self.modify = partial(copy_context().run, modify)
        self.until = group.clock.monotonic() + group.seconds(timeout)
        self.outcome: asyncio.Future[Outcome] = group.own_loop.create_future()
        self.ended = asyncio.Event()
        self.is_sent = False
        self.error: BaseException | None = None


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
    waiter = _Waiter(group, modify, timeout)
    if (queue := group.waiting_updates.get(target)) is None:
        queue = group.waiting_updates[target] = _Queue()
        try:
            return await change(group, target, modify, timeout, request_id, retry)
        finally:
            if queue.shared or queue.exclusive:
                Context().run(group.own_loop.create_task, _serve(group, target), "kv.update")
            else:
                del group.waiting_updates[target]

    def left_s() -> float:
        if timeout is None:  # the default timeout is for a queue that does not advance
            waiter.until = max(waiter.until, queue.advanced_at + group.seconds(None))
        return max(0.0, waiter.until - group.clock.monotonic())

    def check_deadline() -> None:
        nonlocal timer
        if left_s():
            timer = group.scheduler.call_later(left_s() + ANSWER_SLACK_S, check_deadline)
        elif not waiter.outcome.done():
            waiter.outcome.set_result(None)

    (queue.shared if request_id is None and retry is None else queue.exclusive).append(waiter)
    timer = group.scheduler.call_later(left_s() + ANSWER_SLACK_S, check_deadline)
    try:
        if isinstance(outcome := await waiter.outcome, BaseException):
            raise outcome
        if outcome is not None:
            return outcome
        if waiter.is_sent or not left_s():
            kind = OutcomeUnknown if waiter.is_sent else NotCommitted
            raise kind(f"change {target.key!r}: no write was confirmed before the deadline")
        return await change(group, target, modify, timeout and left_s(), request_id, retry)
    except (Unavailable, asyncio.CancelledError) as error:
        waiter.error = error
        raise
    finally:
        timer.cancel()
        waiter.ended.set()


async def _serve(group: GroupTransport, target: UpdateTarget) -> None:
    """Alternate between a shared write and an exclusive one, so that neither kind starves."""
    queue: _Queue = group.waiting_updates[target]
    now, slice_s = group.clock.monotonic, group.seconds(None) / PAUSES_PER_TIMEOUT
    paused_at = now()
    try:
        while (batch := queue.shared[:SHARED_UPDATES_MAX]) or queue.exclusive:
            began = now()
            if batch:
                del queue.shared[:SHARED_UPDATES_MAX]
                await _write(group, target, batch)
            if queue.exclusive and not (waiter := queue.exclusive.popleft()).outcome.done():
                waiter.outcome.set_result(None)
                await waiter.ended.wait()
                if waiter.error is None:
                    queue.advanced_at = now()
            await asyncio.sleep(0)  # callers in a loop join the next write
            if began - paused_at > slice_s and (queue.shared or queue.exclusive):
                await asyncio.sleep(min(slice_s, PAUSE_WRITES * (now() - began)))
                paused_at = now()
    finally:
        del group.waiting_updates[target]


async def _write(group: GroupTransport, target: UpdateTarget, batch: list[_Waiter]) -> None:
    left_s = max(0.0, max(waiter.until for waiter in batch) - group.clock.monotonic())
    try:
        outcome = await change(group, target, partial(_apply, group, batch), left_s)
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


def _apply(group: GroupTransport, batch: list[_Waiter], data: bytes | None) -> bytes:
    """Return the value after all functions. Each attempt of the write starts again."""
    for waiter in batch:
        waiter.is_sent, waiter.error = False, None
        if waiter.outcome.done() or group.clock.monotonic() >= waiter.until:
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
