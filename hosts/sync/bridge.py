"""Runs an event loop in a background thread, and lets other threads wait for calls on it.

Invariants:
- No caller waits for a loop that has ended.
- Calls that arrive before the loop has woken share that wake-up.
- A call begins after whatever its thread has scheduled before it.
- A caller that stops waiting, for example at Ctrl-C, cancels its call.
- Each `with` block has a task on the loop. If the block's lock is lost, that task and the calls
  made in the block are cancelled, as in `async with`.
"""

import asyncio
import threading
from asyncio.events import _get_running_loop
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from contextvars import Context, ContextVar, copy_context
from copy import copy
from dataclasses import dataclass
from typing import Any, Final

from quorate.core.calls.background_calls import (
    call_context,
    forget_earlier_turns,
    wait_for_earlier_turns,
)
from quorate.core.calls.caller import note_error_handling
from quorate.core.errors import OutcomeUnknown, QuorateError, Stopped, UsageError
from quorate.core.system.fence import (
    Grant,
    add_grant,
    adopt_holds,
    current_fence,
    drop_given_up,
    remove_grant,
)
from quorate.core.system.tasks import shield, start_task
from quorate.hosts.sync.threads import start_loop

LAST_TASKS_S: Final = 2.0
_blocks: ContextVar[tuple[Block, ...]] = ContextVar("quorate_blocks", default=())


@dataclass(eq=False)
class _Call:
    """One call from another thread."""

    blocks: list[Block]
    begin: Callable[[], Awaitable[Any]]
    context: Context
    may_wait: bool
    task: asyncio.Task[Any] | None = None
    outcome: tuple[Any, BaseException | None] | None = None
    """(result, error), or None if the call was cancelled or has not ended."""

    def cancel(self) -> None:
        if self.task:
            self.task.cancel()


class Bridge:
    """An event loop in its own thread, which runs from construction until `close`."""

    def __init__(self) -> None:
        self.closed = self.forked = False
        self._waiting: dict[_Call, Callable[[], object]] = {}
        """The function that wakes the caller of each unfinished call."""
        self._new: deque[_Call] = deque()
        self._woken_by: int | None = None
        """The thread that is waking the loop for the calls in `_new`."""
        self._thread = start_loop(self._serve)
        self._loop = self._thread.loop

    def _serve(self, loop: asyncio.AbstractEventLoop) -> None:
        try:
            loop.run_forever()
            if tasks := asyncio.all_tasks(loop):
                for task in tasks:
                    task.cancel()
                loop.run_until_complete(asyncio.wait(tasks, timeout=LAST_TASKS_S))
        finally:
            self.closed = True
            for call in self._waiting.copy():
                self._finish(call)
            loop.close()

    def check_thread(self) -> None:
        """Raise `UsageError` in the loop's thread, where a blocking call would deadlock."""
        if self._thread.is_current():
            raise UsageError(
                "this function runs on quorate's own loop (as a listener, an agent or the "
                "function of update), where quorate.sync cannot block: move the call to another "
                "thread"
            )

    def read_on_loop[T](self, act: Callable[[], T]) -> T:
        """Call the non-blocking function `act` on the loop, so that it sees a consistent state."""

        async def acting() -> T:
            return act()

        here = self.closed or self._thread.is_current()
        return act() if here else self.run(acting, in_blocks=False)

    def run[T](self, begin: Callable[[], Awaitable[T]], *, in_blocks: bool = True) -> T:
        """Return the result of `begin()`, run on the loop with the caller's context variables."""
        self.check_thread()
        note_error_handling()
        blocks = [one for one in _blocks.get() if in_blocks and one.bridge is self and one.open]
        drop_given_up()
        fence = current_fence.get()
        # A caller that blocks its own loop would keep the commit of earlier turns from ending.
        call = _Call(blocks, begin, copy_context(), may_wait=_get_running_loop() is None)
        self._waiting[call], wait = self._thread.waiter()
        try:
            if self.closed:  # checked after registering, so that `_serve` cannot miss the call
                raise Stopped("the client or host is closed")
            self._new.append(call)
            # A signal handler may have interrupted this thread just before it woke the loop.
            if self._woken_by in (None, caller := threading.get_ident()):
                self._woken_by = caller
                self.soon(self._start_calls)
            wait()
        except BaseException:
            self._waiting.pop(call, None)
            self.soon(self._start_calls)  # other callers may rely on an interrupted wake-up
            self.soon(call.cancel)
            raise
        if call.outcome is None:
            why = "the client or host was closed" if self.closed else "the operation was cancelled"
            raise OutcomeUnknown(f"{why} while this call waited")
        adopt_holds(fence, call.context)
        value, error = call.outcome
        if error is not None:
            raise error
        return value

    def _start_calls(self) -> None:
        self._woken_by = None
        # A shared wake-up may overtake what a caller has scheduled with `soon`. That needs one turn
        # to run, and the tasks that it starts or cancels need another.
        if calls := [self._new.popleft() for _ in range(len(self._new))]:
            self._loop.call_soon(lambda: self._loop.call_soon(self._start, calls))

    def _start(self, calls: list[_Call]) -> None:
        for call in calls:
            if call in self._waiting and not self.closed:
                self._loop.create_task(  # tidy-ok: one cancelled before its start would wake nobody
                    self._perform(call), context=call.context, eager_start=True
                )

    async def _perform(self, call: _Call) -> None:
        call.task = asyncio.current_task()
        try:
            if call.blocks and (lost := _loss(call.blocks)):
                raise lost
            for block in call.blocks:
                block.calls.add(call)
            if call_context.get():
                if call.may_wait:
                    await wait_for_earlier_turns()
                forget_earlier_turns()
            call.outcome = await call.begin(), None
        except asyncio.CancelledError:
            if lost := _loss(call.blocks):
                lost.outcome = "unknown"
                call.outcome = None, lost
        except (Exception, SystemExit) as error:  # `SystemExit` would end the loop
            call.outcome = None, error
        finally:
            for block in call.blocks:
                block.calls.discard(call)
            self._finish(call)

    def _finish(self, call: _Call) -> None:
        if wake := self._waiting.pop(call, None):
            wake()

    def soon(self, act: Callable[[], object]) -> None:
        """Schedule `act` if the loop is running.

        This takes no lock, because destructors call it.
        """
        if not self.forked:
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(act)

    def close(self) -> None:
        """Cancel the remaining tasks and end the thread."""
        self.closed = True
        self.soon(self._loop.stop)
        self._thread.join()


def _loss(blocks: list[Block]) -> QuorateError | None:
    return next((copy(block.lost) for block in blocks if block.lost), None)


class Block:
    """Runs an async context manager for the duration of one `with` block."""

    def __init__(self, bridge: Bridge, manager: AbstractAsyncContextManager[Any]) -> None:
        self.bridge = bridge
        self._manager = manager
        self.open = False
        self.lost: QuorateError | None = None
        self.calls: set[_Call] = set()
        self._task: asyncio.Task[None] | None = None
        self._grants: tuple[Grant, ...] = ()
        """What the block has locked. It fences the thread that runs the body."""
        self._left = asyncio.Event()
        self._raised: tuple[Any, Any, Any] = (None, None, None)

    def enter(self) -> None:
        """Enter the context manager. If that raises, nothing is held."""
        try:
            self.bridge.run(self._enter)
        except BaseException:
            self.bridge.soon(lambda: self._task and self._task.cancel())
            raise
        self.open = True
        _blocks.set((*(one for one in _blocks.get() if one.open), self))
        for grant in self._grants:
            add_grant(grant)

    async def _enter(self) -> None:
        entered: asyncio.Future[None] = asyncio.Future()
        task = self._task = start_task(
            asyncio.get_running_loop(), self._hold(entered), name="sync with block"
        )
        try:
            await asyncio.wait((entered, task), return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            task.cancel()
            raise
        if not entered.done():
            await task

    async def _hold(self, entered: asyncio.Future[None]) -> None:
        await self._manager.__aenter__()
        if (fence := current_fence.get()) is not None:
            self._grants = fence.grants
        entered.set_result(None)
        try:
            await self._left.wait()
        except asyncio.CancelledError as error:
            if lost := next((grant for grant in self._grants if grant.state == "lost"), None):
                self._lose(lost.error())
                with suppress(asyncio.CancelledError):
                    await self._left.wait()  # a revoked lock stays taken while the body runs
            self._raised = type(error), error, None
        try:
            await self._manager.__aexit__(*self._raised)
        except QuorateError as error:
            self._lose(error)

    def _lose(self, error: QuorateError) -> None:
        if self.lost is None:
            self.lost = error
            for call in self.calls:
                call.cancel()

    def leave(self, raised: tuple[Any, Any, Any]) -> None:
        """Exit the context manager, and raise its error unless the body has raised one.

        In a forked child this does nothing, because the parent holds the resource.
        """
        self.open = False
        for grant in self._grants:
            remove_grant(grant)
        if self.bridge.forked:
            return

        def tell() -> None:
            self._raised = raised
            self._left.set()

        task = self._task
        assert task is not None
        self.bridge.soon(tell)  # separate from the wait, so a second Ctrl-C ends only the wait
        if not self.bridge.closed:
            self.bridge.run(lambda: shield(task), in_blocks=False)
        if self.lost is not None and raised[0] is None:
            raise self.lost
