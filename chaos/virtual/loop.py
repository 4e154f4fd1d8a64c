"""The asyncio event loop of one simulated process.

Every callback is an event in the simulation's queue, and runs in the order in which it was
scheduled. The loop ends with its process, and pending tasks then never resume. It reads no real
clock and does no I/O.
"""

import asyncio
from asyncio import events
from collections.abc import Callable, Coroutine, Generator, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context
from functools import partial
from inspect import CORO_CREATED, getcoroutinestate
from typing import Any, cast

from quorate.chaos.virtual.time import Process

Act = Callable[..., object]


class IncarnationLoop(asyncio.AbstractEventLoop):
    """A minimal event loop for futures and tasks. Uncaught exceptions go to `on_error(text)`."""

    def __init__(self, incarnation: Process, on_error: Callable[[str], object]) -> None:
        self._incarnation = incarnation
        self._on_error = on_error
        self._task_factory: Callable[..., Any] | None = None
        self._is_pinned = False
        incarnation.around = self.run

    def run(self, act: Callable[[], object]) -> None:
        """Run `act` as a callback of this loop."""
        switches = not self._is_pinned
        before = events._get_running_loop() if switches else None
        if switches:
            events._set_running_loop(self)
        try:
            act()
        except Exception as error:
            self._on_error(f"a callback raised {type(error).__name__}: {error} ({where(error)})")
        finally:
            if switches:
                events._set_running_loop(before)

    @contextmanager
    def _pinned(self) -> Generator[None]:
        """Stay the running loop between callbacks, because each switch costs a system call."""
        before, was_pinned = events._get_running_loop(), self._is_pinned
        events._set_running_loop(self)
        self._is_pinned = True
        try:
            yield
        finally:
            self._is_pinned = was_pinned
            events._set_running_loop(before)

    def end(self) -> None:
        """Close the coroutines that never started, without running any of their code."""
        for work in self._unfinished():
            if getcoroutinestate(work) == CORO_CREATED:
                work.close()

    def abandon(self) -> None:
        """Close the coroutines of all unfinished tasks."""
        for work in self._unfinished():
            with suppress(BaseException):
                work.close()

    def _unfinished(self) -> Iterator[Coroutine[Any, Any, Any]]:
        for task in asyncio.all_tasks(self):
            yield cast("Coroutine[Any, Any, Any]", task.get_coro())

    # --- the interface for futures and tasks ------------------------------------------------------

    def time(self) -> float:
        return self._incarnation.monotonic()

    def call_soon(
        self, callback: Act, *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        self._incarnation.call_soon(partial(self._run_handle, handle))
        return handle

    def call_later(
        self, delay: float, callback: Act, *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        return self.call_at(self._incarnation.monotonic() + delay, callback, *args, context=context)

    def call_at(
        self, when: float, callback: Act, *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        self._incarnation.call_later(when - self.time(), partial(self._run_handle, handle))
        return handle

    def _run_handle(self, handle: asyncio.Handle) -> None:
        if not handle.cancelled():
            handle._run()

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        return

    def get_task_factory(self) -> Any:
        return None if self._incarnation.over else self._task_factory  # as in `create_task`

    def set_task_factory(self, factory: Any) -> None:
        self._task_factory = factory

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(self, coro: Any, **kwargs: Any) -> Any:
        name, context = kwargs.get("name"), kwargs.get("context")
        if self._task_factory is None or self._incarnation.over:
            task = asyncio.Task[Any](coro, loop=self, name=name, context=context)
        else:
            task = self._task_factory(
                self, coro, **({} if context is None else {"context": context})
            )
            if name is not None:
                task.set_name(name)
        if self._incarnation.over:  # created by cleanup code of a killed process
            coro.close()
        self._on_task(task)
        return task

    def _on_task(self, task: asyncio.Task[Any]) -> None:
        """Called with each new task, for subclasses."""

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return events._get_running_loop() is self

    def is_closed(self) -> bool:
        return self._incarnation.over

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        error = context.get("exception")
        if not self._incarnation.over and error is not None:
            self._on_error(f"nobody caught {type(error).__name__}: {error} ({where(error)})")


def where(error: BaseException) -> str:
    """Return the file and line of the innermost frame."""
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    if trace is None:
        return "nowhere"
    return f"{trace.tb_frame.f_code.co_filename.rpartition('/')[2]}:{trace.tb_lineno}"
