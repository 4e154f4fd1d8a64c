"""Runs an event loop in a background thread, and lets other threads wait for calls on it.

Invariants:
- No caller waits for a loop that has ended.
- A caller that stops waiting, for example at Ctrl-C, cancels its call.
- Each `with` block has a task on the loop. If the block's lock is lost, that task and the calls
  made in the block are cancelled, as in `async with`.
"""

from __future__ import annotations

import asyncio
import threading
from asyncio.events import _get_running_loop
from collections.abc import Awaitable, Callable
from concurrent.futures import CancelledError, Future
from contextlib import AbstractAsyncContextManager, suppress
from contextvars import ContextVar
from copy import copy
from typing import Any, Final, TypeVar

from quorate.core.calls.background_calls import forget_earlier_turns, wait_for_earlier_turns
from quorate.core.errors import OutcomeUnknown, QuorateError, Stopped, UsageError
from quorate.core.system.fence import Grant, add_grant, current_fence, remove_grant
from quorate.core.system.tasks import shield, start_task
from quorate.hosts.sync.threads import start_loop

T = TypeVar("T")
LAST_TASKS_S: Final = 2.0
_blocks: ContextVar[tuple[Block, ...]] = ContextVar("quorate_blocks", default=())


class Bridge:
    """An event loop in its own thread, which runs from construction until `close`."""

    def __init__(self) -> None:
        self.closed = self.forked = False
        self._lock = threading.RLock()  # reentrant, because a signal handler may make a call
        self._waiting: set[Future[Any]] = set()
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
            with self._lock:
                self.closed = True
            for future in self._waiting.copy():
                future.cancel()
            loop.close()

    def check_thread(self) -> None:
        """Raise `UsageError` in the loop's thread, where a blocking call would deadlock."""
        if self._thread.is_current():
            raise UsageError(
                "this function runs on quorate's own loop (as a listener, an agent or the "
                "function of update), where quorate.sync cannot block: move the call to another "
                "thread"
            )

    def read_on_loop(self, act: Callable[[], T]) -> T:
        """Call the non-blocking function `act` on the loop, so that it sees a consistent state."""

        async def acting() -> T:
            return act()

        here = self.closed or self._thread.is_current()
        return act() if here else self.run(acting, in_blocks=False)

    def run(self, begin: Callable[[], Awaitable[T]], *, in_blocks: bool = True) -> T:
        """Return the result of `begin()`, run on the loop with the caller's context variables."""
        self.check_thread()
        blocks = [one for one in _blocks.get() if in_blocks and one.bridge is self and one.open]
        # A caller that blocks its own loop would keep the commit of earlier turns from ending.
        may_wait = _get_running_loop() is None
        with self._lock:
            if self.closed:
                raise Stopped("the client or host is closed")
            work = _inside(blocks, begin, may_wait=may_wait)
            future = asyncio.run_coroutine_threadsafe(work, self._loop)
            self._waiting.add(future)
        try:
            value, error = self._thread.result(future)
        except CancelledError:
            why = "the client or host was closed" if self.closed else "the operation was cancelled"
            raise OutcomeUnknown(f"{why} while this call waited") from None
        finally:
            future.cancel()
            self._waiting.discard(future)
        if error is not None:
            raise error
        return value

    def soon(self, act: Callable[[], object]) -> None:
        """Schedule `act` if the loop is running.

        This takes no lock, because destructors call it.
        """
        if not self.forked:
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(act)

    def close(self) -> None:
        """Cancel the remaining tasks and end the thread."""
        with self._lock:
            self.closed = True
        self.soon(self._loop.stop)
        self._thread.join()


async def _inside(
    blocks: list[Block], begin: Callable[[], Awaitable[Any]], *, may_wait: bool
) -> tuple[Any, BaseException | None]:
    """Return (result, error): futures alter some errors, and `SystemExit` would end the loop."""
    task = asyncio.current_task()
    assert task is not None
    if lost := _loss(blocks):
        return None, lost
    for block in blocks:
        block.calls.add(task)
    try:
        if may_wait:
            await wait_for_earlier_turns()
        forget_earlier_turns()
        return await begin(), None
    except asyncio.CancelledError:
        if not (lost := _loss(blocks)):
            raise
        lost.outcome = "unknown"
        return None, lost
    except (Exception, SystemExit) as error:
        return None, error
    finally:
        for block in blocks:
            block.calls.discard(task)


def _loss(blocks: list[Block]) -> QuorateError | None:
    return next((copy(block.lost) for block in blocks if block.lost), None)


class Block:
    """Runs an async context manager for the duration of one `with` block."""

    def __init__(self, bridge: Bridge, manager: AbstractAsyncContextManager[Any]) -> None:
        self.bridge = bridge
        self._manager = manager
        self.open = False
        self.lost: QuorateError | None = None
        self.calls: set[asyncio.Task[Any]] = set()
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
