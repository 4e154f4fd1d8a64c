"""A member of a consumer group: it holds one message at a time and reports the result."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from quorate.core.calls.acting_instance import acting_instance
from quorate.core.calls.background_calls import begin_background, end_background
from quorate.core.calls.retry import Retry
from quorate.core.errors import Compacted, OutcomeUnknown, QuorateError, Timeout, UsageError
from quorate.core.group.signals import Signal
from quorate.core.system.clock import NO_TIMER
from quorate.core.system.tasks import start_task
from quorate.core.telemetry import tracing
from quorate.hosts.agents.model.retried_attempt import DoubtfulRepeat, RetriedAttempt
from quorate.hosts.topics import rows
from quorate.hosts.topics.attempts import FailedAttempt
from quorate.hosts.topics.consumers import Consumers
from quorate.hosts.topics.rows import Row
from quorate.hosts.workers.doubt_records import DOUBTS

log = logging.getLogger("quorate.topics")

CANCELLING_S = 1.0
"""A task that leaves its loop and runs on for this long was not cancelled."""
LEFT = "its consumer raised an error or left the loop"
ONE_READER = "only one task can read a watch with a group: create a watch for each task"
Handle = Callable[[Row], Awaitable[object]]


async def _call(handle: Handle, row: Row, work: RetriedAttempt) -> BaseException | None:
    """Run a handler. Return an error that is not an `Exception`, such as `GeneratorExit`."""
    acting_instance.set(None)  # a message is fenced by its claim, whoever started the worker
    try:
        with work:
            await handle(row)
            await work.finish()
    except Exception, asyncio.CancelledError, KeyboardInterrupt, SystemExit:
        raise
    except BaseException as error:
        return error
    return None


def _has_succeeded(handler: asyncio.Task[Any]) -> bool:
    has_returned = handler.done() and not handler.cancelled() and handler.exception() is None
    return has_returned and handler.result() is None


class Member:
    """The reader of a watch with a group.

    Args:
        share: This host's or client's part in the group.
        first: Where the group starts if it does not exist yet.
        retry: The policy for messages that this member fails or takes over.
        timeout_s: The time limit of one attempt.
    """

    def __init__(self, share: Consumers, first: int, retry: Retry, timeout_s: float | None) -> None:
        self._share = share
        self._transport = share.process.transport
        self.retry = retry
        self.timeout_s = timeout_s
        self._position = max(0, first)
        self._held: Row | Compacted | None = None
        self._refusal: QuorateError | None = None
        self._is_overdue = False
        """The attempt has been counted as failed, but the consumer may still finish it."""
        self._timer = NO_TIMER
        self._task: asyncio.Task[Any] | None = None
        self._handler: asyncio.Task[Any] | None = None
        self._is_asking = self._is_left = self._is_interrupted = False
        self.notification = Signal(self._transport.own_loop.create_future)
        if share.first is None:
            share.first = first
        share.check_soon()

    @property
    def cursor(self) -> str:
        return str(self._position)

    @property
    def is_busy(self) -> bool:
        return self._held is not None and self._position in self._share.held

    def take(self, position: int, given: Row | Compacted) -> None:
        self._position = position
        self._held = given
        self.notification.notify()

    def refuse(self, error: QuorateError) -> None:
        self._refusal = error
        self.notification.notify()

    async def next(self) -> Row:
        """Mark the last message as done and wait for the next. Raises `Compacted`, `Stopped`."""
        self._check_free()
        return await self._next()

    def _check_free(self) -> None:
        self._share.check()
        if self._is_asking or self in self._share.working:
            raise UsageError(ONE_READER)

    async def _next(self) -> Row:
        share = self._share
        share.check()
        self.finish()
        self._is_asking = True
        share.ask(self)
        try:
            while (given := self._held) is None:
                if self._refusal is not None:
                    raise self._refusal
                await self.notification.wait()
                share.check()
        except asyncio.CancelledError:
            self.release(None)
            share.check_soon()  # it may have to leave the group's line
            raise
        finally:
            self._is_asking = False
            self._refusal = None
            share.asking.pop(self, None)
        if isinstance(given, Compacted):
            self.finish()
            raise given
        self._task = asyncio.current_task()
        if self.timeout_s is not None:
            self._timer = self._transport.scheduler.call_later(self.timeout_s, self._on_overdue)
        return given

    async def work(self, handle: Handle) -> None:
        """Call `handle` for each message. Raises `Stopped`, `UsageError`."""
        self._check_free()
        holder = None if self._is_left else self._task
        if holder and not holder.done() and holder is not asyncio.current_task():
            raise UsageError(ONE_READER)
        self._share.working[self] = None
        try:
            while True:
                try:
                    row = await self._next()
                except Compacted as missed:
                    log.warning("%s", missed)
                else:
                    await self._attempt(handle, row)
        finally:
            del self._share.working[self]

    async def _attempt(self, handle: Handle, row: Row) -> None:
        task = asyncio.current_task()
        limit = asyncio.timeout(self.timeout_s)
        self._is_interrupted = False
        work_id = rows.work_of(self._share.claim_of(self._position), row)
        doubts = row.carried.pop(DOUBTS, b"") if row.carried else b""
        work = RetriedAttempt(work_id, self._transport, doubts)
        work.is_over = not row.group_revision
        work.ticket = self._share.ticket_of(self._position)
        try:
            with tracing.resumed(row.carried, f"topic {row.topic}"):
                async with limit:
                    # In its own task: a failed task group leaves its task marked as cancelling.
                    token = begin_background(self._transport.rng, self.timeout_s)
                    call = _call(handle, row, work)
                    self._handler = start_task(asyncio.get_running_loop(), call)
                    end_background(token)
                    failure = await self._handler
        except (Exception, asyncio.CancelledError) as error:
            if task is not None and task.cancelling():
                if self._handler is not None and _has_succeeded(self._handler):
                    self.finish()  # the cancellation came just after the handler returned
                    self._share.end_early()
                self.release(None)
                raise
            late = limit.expired() and Timeout(f"it took longer than {self.timeout_s:g} s")
            failure = late or error
        finally:
            self._handler = None
            self._share.notification.notify()
        if failure is None:
            return
        try:
            if not self._is_interrupted:
                await work.record_failure(failure)
        except DoubtfulRepeat as stop:
            failure = stop
        finally:
            self.release(None if self._is_interrupted else failure)

    def interrupt(self) -> None:
        """Cancel the running handler, once. Its attempt does not count."""
        if self._handler is not None and not self._is_interrupted:
            self._is_interrupted = self._handler.cancel()

    def _on_overdue(self) -> None:
        self.release(f"it took longer than {self.timeout_s:g} s")
        self._is_overdue = True

    def finish(self) -> None:
        """Mark the message as done, without waiting for the commit."""
        self._on_left(may_wait=False)  # a message whose loop was left is not done
        if self._held is not None or self._is_overdue:
            self._share.on_finished(self._position)
            self.release(None)

    def release(self, cause: BaseException | str | None) -> None:
        """Give the message up, without waiting for the commit.

        Args:
            cause: Why the attempt failed. None hands the message back without counting.
        """
        share = self._share
        held = self._held
        self._held = None
        self._task = None
        self._is_overdue = False
        self._timer.cancel()
        if held is None or share.held.pop(self._position, None) is None:
            return
        if cause is not None and isinstance(held, Row):
            share.failed[self._position] = FailedAttempt(cause, self.retry, held)
            what = f"message {held.id} of topic {held.topic!r}"
            self._transport.failures.attempt_failed(what, cause)
        if cause in (None, LEFT) and self._position not in share.finished:
            share.end_early()  # the member has gone, and its successor must continue in order
        share.on_released(self._position)

    async def done(self) -> None:
        self._share.check()
        self.finish()
        await self._committed()

    async def fail(self, error: BaseException) -> None:
        self._share.check()
        self.release(error)
        await self._committed()

    async def _committed(self) -> None:
        share = self._share
        share.end_early()
        try:
            async with asyncio.timeout(self._transport.seconds(None)):
                while self._position in share.finished or self._position in share.failed:
                    share.check()
                    await share.notification.wait()
        except TimeoutError:
            raise OutcomeUnknown("no majority recorded the message's result in time") from None

    def leave(self) -> None:
        """Release the message of a consumer that has gone. Safe in any thread, at any moment."""
        if self in self._share.working:
            return  # the loop that ends was refused, and the message belongs to `work`
        held = self._held
        self._is_overdue = False
        if held is not None and not self._is_asking and not self._share.is_stopped:
            self._is_left = True
            with suppress(RuntimeError):  # the loop is closed
                loop = self._share.process.loop
                here = self._transport.own_loop.is_free()
                soon = loop.call_soon if here else loop.call_soon_threadsafe
                soon(self._on_left)

    def _on_left(self, *, may_wait: bool = True) -> None:
        # By now `asyncio.timeout` has withdrawn its cancellation, so a hang counts.
        task = self._task
        if self._is_left and may_wait and task and task.cancelling() and not task.done():
            # A swallowed cancellation leaves this mark too. A cancelled task ends.
            ended = partial(self._on_left, may_wait=False)
            self._timer.cancel()
            self._timer = self._transport.scheduler.call_later(CANCELLING_S, ended)
        elif self._is_left:
            self._is_left = False
            self.release(None if task and task.cancelled() else LEFT)
