"""Guards a host's event loop against calls from other loops and threads.

An awaitable call from another loop is rejected before it has any effect. A call that only hands
something over or creates a handle is passed to the host's loop and run there. While the loop is not
running, its thread may make any call that does not wait.
"""

import asyncio
from asyncio.events import _get_running_loop
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, Final

from quorate.core.errors import Timeout, UsageError
from quorate.core.system.tasks import start_task

TAKEN_WITHIN_S: Final = 5.0
"""How long a thread waits for the loop to run its call."""


class LoopGuard:
    """The event loop of a host or client. `owner` names that object in error messages."""

    __slots__ = ("_loop", "_owner")

    def __init__(self, loop: asyncio.AbstractEventLoop, owner: str) -> None:
        self._loop = loop
        self._owner = owner

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The loop itself."""
        return self._loop

    # --- awaitable calls --------------------------------------------------------------------------

    def check(self) -> None:
        """Raise `UsageError` unless the caller runs on this loop."""
        if _get_running_loop() is not self._loop:
            self._check_in_detail()

    def create_future(self) -> asyncio.Future[Any]:
        """Create a future on this loop. Raises `UsageError` as `check` does."""
        if _get_running_loop() is not self._loop:
            self._check_in_detail()
        return self._loop.create_future()

    def create_task[T](self, work: Coroutine[Any, Any, T], name: str) -> asyncio.Task[T]:
        """Create a task on this loop, or close the coroutine if `check` raises."""
        if _get_running_loop() is not self._loop:
            try:
                self._check_in_detail()
            except UsageError:
                work.close()
                raise
        return start_task(self._loop, work, name=name)

    def _check_in_detail(self) -> None:
        if self.is_free():
            return
        over = "was closed" if self._loop.is_closed() else "runs elsewhere"
        raise UsageError(
            f"{self._owner} belongs to the event loop that it was started on, which {over}; this "
            "call came from another one and did nothing. From a thread: "
            "asyncio.run_coroutine_threadsafe(call, loop).result()"
        )

    @property
    def is_current(self) -> bool:
        return _get_running_loop() is self._loop

    def is_free(self) -> bool:
        """Return whether the caller is on this loop, or neither this loop nor the caller's is
        running.
        """
        running, own = _get_running_loop(), self._loop
        return running is own or (running is None and not own.is_running())

    async def bring[T](self, begin: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run `begin()` on this loop and await it from any loop. Raises `UsageError` if it has
        stopped.
        """
        if _get_running_loop() is self._loop:
            return await begin()
        if not self._loop.is_running():
            self._check_in_detail()
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(begin(), self._loop))

    # --- synchronous calls ------------------------------------------------------------------------

    def call[T](self, act: Callable[[], T]) -> T:
        """Run `act()` on this loop from any thread, and return its result or raise its error.

        Raises `Timeout`, without running `act`, if the loop stays busy.
        """
        if self.is_free():
            return act()
        if not self._loop.is_running():
            self._check_in_detail()
        done: Future[T] = Future()
        self._loop.call_soon_threadsafe(complete, done, act)
        try:
            return done.result(TAKEN_WITHIN_S)
        except TimeoutError:
            if not done.cancel():  # `act` has started, or raised `TimeoutError` itself
                return done.result()
            raise Timeout(
                f"the event loop of {self._owner} was busy for {TAKEN_WITHIN_S:g} s (is it "
                "waiting for this thread?); nothing was done"
            ) from None

    def call_soon(self, act: Callable[[], object]) -> None:
        """Schedule `act` on this loop from any thread, in call order.

        Raises `UsageError` if the caller is on another loop and this one is not running.
        """
        if not self._loop.is_running():
            self._check_in_detail()
        self._loop.call_soon_threadsafe(act)


def fail_soon[T](future: asyncio.Future[T], refusal: Exception) -> asyncio.Future[T]:
    """Fail `future` in the next iteration of its loop, unless it is done by then, and return it.

    A refusal that was raised at once would let a caller that retries in a loop block the event
    loop.
    """
    # The frames that raised the refusal refer to it, and such cycles keep the collector busy.
    future.get_loop().call_soon(_fail, future, refusal.with_traceback(None))
    return future


def _fail(future: asyncio.Future[Any], error: Exception) -> None:
    if not future.done():
        future.set_exception(error)


def complete[T](done: Future[T], act: Callable[[], T]) -> None:
    """Give a future the result or error of `act`, unless it was cancelled."""
    if done.set_running_or_notify_cancel():
        try:
            done.set_result(act())
        except BaseException as error:
            done.set_exception(error)
