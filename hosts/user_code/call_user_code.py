"""Calls a program's function, async or plain, without blocking the event loop.

Steps, undo functions and job handlers are called through `call_function`. A plain function runs in
a daemon thread. A thread cannot be interrupted: a cancelled caller stops waiting, the thread runs
to its end, and its result is discarded.
"""

import asyncio
import inspect
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Generator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from contextvars import ContextVar, copy_context
from typing import Any, Final, cast
from weakref import WeakKeyDictionary

from quorate.core.system import platform
from quorate.core.system.tasks import close_coroutine, resolve, shield
from quorate.hosts.user_code.event_loop_affinity import needs_loop

THREADS_MAX: Final = 4096
"""Per process. Further calls wait for a thread."""
UNPACED_CALLS_MAX: Final = 3
"""This many calls run at once however busy the interpreter is."""
PROBE_S: Final = 0.001
GIL_WAIT_MAX_S: Final = 0.015
"""The tolerated mean wait for the GIL. Each thread that computes adds about 5 ms."""
EXCESS_WAIT_MAX_S: Final = 1.0
IDLE_THREAD_S: Final = 5.0
"""How long an idle thread waits for the next call before it ends."""
LOOP_HINT: Final = (
    "A plain (not async) function runs in a thread, which has no event loop. "
    "Declare the function with `async def` to run it on the loop."
)

Outcome = tuple[Any, BaseException | None]
"""The result and the exception. Futures replace some exceptions, so they travel as values."""
_abandoned: ContextVar[list[asyncio.Future[None]] | None] = ContextVar(
    "quorate_abandoned_threads", default=None
)
Submit = Callable[[Callable[[], Outcome]], Future[Outcome]]
_executors: Final = WeakKeyDictionary[asyncio.AbstractEventLoop, Submit]()


def use_executor(loop: asyncio.AbstractEventLoop, submit: Submit) -> None:
    """Run the plain functions of `loop` through `submit` instead of the shared threads."""
    _executors[loop] = submit


async def call_function(fn: Callable[..., Any], *args: Any) -> Any:
    """Call `fn(*args)` and await the result if it is awaitable.

    An async function runs on the loop, and so does a plain function that visibly uses the loop
    (see `needs_loop`). Any other function runs as in `call_in_thread`.

    Raises:
        Exception: Whatever `fn` raised.
    """
    return await (call_on_loop if needs_loop(fn, args) else call_in_thread)(fn, *args)


async def call_on_loop(fn: Callable[..., Any], *args: Any) -> Any:
    """Call `fn(*args)` on the running loop and await the result if it is awaitable."""
    value = fn(*args)
    return await value if inspect.isawaitable(value) else value


async def call_in_thread(fn: Callable[..., Any], *args: Any) -> Any:
    """Call `fn(*args)` in a thread, with a copy of the caller's context variables.

    An awaitable result is awaited on the loop. Virtual time has no threads, so there the function
    runs inline.

    Raises:
        Exception: Whatever `fn` raised. `SystemExit` and the like become a `RuntimeError`.
    """
    loop, context = asyncio.get_running_loop(), copy_context()

    def call() -> Outcome:
        return context.run(_outcome, fn, args)

    is_virtual = type(loop).call_soon_threadsafe is asyncio.AbstractEventLoop.call_soon_threadsafe
    value, error = call() if is_virtual else await _wait_for_thread(loop, call)
    if error is not None:
        raise error
    return await value if inspect.isawaitable(value) else value


async def call_in_task[T](fn: Callable[..., Awaitable[T]], *args: Any) -> T:
    """Await `fn(*args)` in a task of its own, which is cancelled or closed with the caller.

    User code can leave its task marked as cancelling: it may swallow a cancellation.
    This keeps the caller's `Task.cancelling()` and `asyncio.timeout` reliable.

    Raises:
        BaseException: Whatever `fn` raised. `GeneratorExit` becomes a `RuntimeError`.
    """
    outcomes: list[Outcome] = []

    async def call() -> None:
        try:
            outcomes.append((await fn(*args), None))
        except BaseException as error:  # `SystemExit` in a task would end the event loop
            outcomes.append(failed(error))

    task = asyncio.create_task(call())
    try:
        await task
    except GeneratorExit:
        close_coroutine(task)
        raise
    if outcomes[0][1] is None:
        return outcomes[0][0]
    raise cast(BaseException, outcomes.pop()[1])  # a local variable would form a reference cycle


async def call_to_end(fn: Callable[..., Any], *args: Any) -> Any:
    """Like `call_function` in a task of its own, but a first cancellation waits for its thread."""
    with abandoned_threads() as threads:
        try:
            return await call_in_task(call_function, fn, *args)
        except asyncio.CancelledError:
            if threads:
                await asyncio.wait(threads)
            raise


def failed(error: BaseException) -> Outcome:
    """Return the outcome of a call that raised `error`, in a form that another task can raise."""
    return None, _replaced(error) if isinstance(error, GeneratorExit) else error


@contextmanager
def abandoned_threads() -> Generator[list[asyncio.Future[None]]]:
    """Track the threads that keep running after their call was cancelled or timed out.

    Yields:
        A list that gets one future per such thread, also from tasks created inside the block.
        The future is done when the function has returned.
    """
    found: list[asyncio.Future[None]] = []
    with _abandoned.set(found):
        yield found


def _outcome(fn: Callable[..., Any], args: tuple[Any, ...]) -> Outcome:
    try:
        return fn(*args), None
    except StopIteration as error:
        return None, _replaced(error)
    except (Exception, asyncio.CancelledError) as error:
        if type(error) is RuntimeError and "event loop" in str(error):
            error.add_note(LOOP_HINT)
        return None, error
    except BaseException as error:
        return None, _replaced(error)


def _replaced(error: BaseException) -> RuntimeError:
    """Wrap an exception that no coroutine can raise, or that would end the event loop."""
    made = RuntimeError(f"it raised {error!r}")
    made.__cause__ = error
    return made


async def _wait_for_thread(loop: asyncio.AbstractEventLoop, call: Callable[[], Outcome]) -> Outcome:
    ended: asyncio.Future[None] = loop.create_future()

    def notify(_: object) -> None:
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(resolve, ended)

    work = _executors.get(loop, _threads.submit)(call)
    work.add_done_callback(notify)
    try:
        await shield(ended)
    except asyncio.CancelledError:
        if not work.cancel():
            work.add_done_callback(_discard)
            if (found := _abandoned.get()) is not None:
                found.append(ended)
        raise
    return work.result()


def _discard(work: Future[Outcome]) -> None:
    """Close a returned coroutine, which nobody will await."""
    value: object = work.result()[0]
    if isinstance(value, Coroutine):
        value.close()


def _measure_gil_wait_s() -> float:
    """Return how long it takes to get the GIL back, as the event loop must after each I/O call."""
    began, cpu_began = time.monotonic(), time.process_time()
    time.sleep(PROBE_S)  # tidy-ok: only the pacing thread calls this
    if time.process_time() - cpu_began < PROBE_S / 2:  # other processes caused any delay
        return 0.0
    return time.monotonic() - began - PROBE_S


class _Threads:
    """Daemon threads, started on demand. `ThreadPoolExecutor` would join them at exit.

    The event loop gets the GIL no more often than any thread that computes. Calls beyond the first
    few are therefore held, and start one by one while the GIL is easy to get.
    """

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Forget all threads: a forked child has none of them."""
        self._changed = threading.Condition()
        self._calls: deque[tuple[Future[Outcome], Callable[[], Outcome]]] = deque()
        self._held: deque[tuple[Future[Outcome], Callable[[], Outcome]]] = deque()
        self._count = self._idle = 0
        self._is_pacing = False
        self._excess_wait_s = 0.0
        """The sum of the waits beyond the tolerated mean, so that no lucky probe starts a call."""

    def submit(self, call: Callable[[], Outcome]) -> Future[Outcome]:
        work: Future[Outcome] = Future()
        with self._changed:
            if self._has_few_calls():
                self._start(work, call)
                return work
            if not self._is_pacing:
                threading.Thread(target=self._pace, name="quorate pacer", daemon=True).start()
                self._is_pacing = True
            self._held.append((work, call))
        return work

    def _has_few_calls(self) -> bool:
        return self._count - self._idle + len(self._calls) < UNPACED_CALLS_MAX

    def _start(self, work: Future[Outcome], call: Callable[[], Outcome]) -> None:
        if self._idle <= len(self._calls) and self._count < THREADS_MAX:
            threading.Thread(target=self._serve, name="quorate worker", daemon=True).start()
            self._count += 1
            self._idle += 1
        self._calls.append((work, call))
        self._changed.notify()

    def _pace(self) -> None:
        while True:
            excess_s = self._excess_wait_s + _measure_gil_wait_s() - GIL_WAIT_MAX_S
            with self._changed:
                self._excess_wait_s = min(max(0.0, excess_s), EXCESS_WAIT_MAX_S)
                if not self._held:
                    self._is_pacing = False
                    return
                if not self._excess_wait_s and not self._calls:
                    with suppress(RuntimeError):  # the system has no more threads: wait for one
                        self._start(*self._held[0])
                        self._held.popleft()

    def _serve(self) -> None:
        while self._serve_one():
            pass

    def _serve_one(self) -> bool:
        with self._changed:
            found = self._changed.wait_for(lambda: self._calls, IDLE_THREAD_S)
            self._idle -= 1
            if not found:
                self._count -= 1
                return False
            work, call = self._calls.popleft()
        outcome = call() if work.set_running_or_notify_cancel() else None
        with self._changed:  # before the caller wakes, so that its next call reuses this thread
            self._idle += 1
            if self._held and (not self._excess_wait_s or self._has_few_calls()):
                self._calls.append(self._held.popleft())
        if outcome is not None:
            work.set_result(outcome)
        return True


_threads: Final = _Threads()
platform.after_fork(_threads.reset)
