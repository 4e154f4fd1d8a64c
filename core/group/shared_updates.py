"""Lets the `kv.update` calls of one process that wait for the same key share a write.

A caller that finds no other writes by itself. Those that arrive meanwhile wait, and their functions
are then applied in order by a task that belongs to no caller, so cancelling one affects no other.
Calls with a request ID need a write of their own, so they take turns instead.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextvars import Context, copy_context
from copy import copy
from functools import partial
from typing import Final
from weakref import WeakValueDictionary

from quorate.core.errors import NotCommitted, OutcomeUnknown
from quorate.core.group.large_values import is_large
from quorate.core.group.read_modify_write import Modify, UpdateResult, UpdateTarget, change
from quorate.core.group.transport import GroupTransport

SHARED_UPDATES_MAX: Final = 256
ANSWER_SLACK_S: Final = 0.05
"""A caller waits this long beyond its deadline for the definite outcome of a write in progress."""

Outcome = UpdateResult | BaseException | None
"""None tells a caller to write by itself."""
Write = Callable[[float | None], Awaitable[UpdateResult]]
_locks: Final = WeakValueDictionary[tuple[int, UpdateTarget], asyncio.Lock]()


class _Waiter:
    """One call. `is_sent` is whether the write in progress includes it."""

    def __init__(self, group: GroupTransport, modify: Modify, timeout: float | None) -> None:
        self.modify = partial(copy_context().run, modify)
        self.until = group.clock.monotonic() + group.seconds(timeout)
        self.outcome: asyncio.Future[Outcome] = group.own_loop.create_future()
        self.is_sent = False
        self.error: BaseException | None = None


class _NothingToWrite(Exception):
    """No function of a batch has returned a value."""


async def update(
    group: GroupTransport, target: UpdateTarget, modify: Modify, timeout: float | None
) -> UpdateResult:
    """Like `change` without a request ID, but share the write with other waiting calls."""
    waiter = _Waiter(group, modify, timeout)
    if (waiters := group.waiting_updates.get(target)) is None:
        waiters = group.waiting_updates[target] = []
        try:
            return await change(group, target, modify, timeout)
        finally:
            if waiters:
                Context().run(group.own_loop.create_task, _serve(group, target), "kv.update")
            else:
                del group.waiting_updates[target]
    waiters.append(waiter)
    try:
        async with asyncio.timeout(group.seconds(timeout) + ANSWER_SLACK_S):
            outcome = await waiter.outcome
    except TimeoutError:
        kind = OutcomeUnknown if waiter.is_sent else NotCommitted
        raise kind(f"change {target.key!r}: no write was confirmed before the deadline") from None
    if isinstance(outcome, BaseException):
        raise outcome
    left_s = timeout and max(0.0, waiter.until - group.clock.monotonic())
    return outcome or await change(group, target, modify, left_s)


async def update_in_turn(
    group: GroupTransport, target: UpdateTarget, write: Write, timeout: float | None
) -> UpdateResult:
    """Call `write(timeout)` after earlier such calls, which would make its compare fail."""
    lock = _locks.setdefault((id(group), target), asyncio.Lock())
    until = group.clock.monotonic() + group.seconds(timeout)
    try:
        async with asyncio.timeout(group.seconds(timeout)):
            await lock.acquire()
    except TimeoutError:
        raise NotCommitted(f"change {target.key!r}: earlier updates used up the timeout") from None
    try:
        return await write(timeout and max(0.0, until - group.clock.monotonic()))
    finally:
        lock.release()


async def _serve(group: GroupTransport, target: UpdateTarget) -> None:
    waiters: list[_Waiter] = group.waiting_updates[target]
    try:
        while batch := waiters[:SHARED_UPDATES_MAX]:
            del waiters[:SHARED_UPDATES_MAX]
            await _write(group, target, batch)
            await asyncio.sleep(0)  # callers in a loop join the next write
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
        if waiter.outcome.done():
            continue
        if group.clock.monotonic() >= waiter.until:
            waiter.outcome.set_exception(TimeoutError())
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
