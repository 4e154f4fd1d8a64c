"""Runs the event loop of `quorate.sync` in a thread, also under gevent and eventlet.

gevent's monkey-patching turns threads into greenlets, and a greenlet cannot run this loop. asyncio
would report the loop as running in every other greenlet, which breaks a second client and Django's
ORM. A request that computes for long would also stop the renewal of leases. So the loop gets an
operating system thread. eventlet's locks, such as those of `logging`, do not work between such
threads. There the loop is a greenlet, which hides the loop from the others while it waits.
"""

import asyncio
import os
import selectors
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from importlib import import_module
from typing import Any, Final

from quorate.core.group.loop_guard import complete
from quorate.core.system.platform import thread_exists
from quorate.hosts.user_code.call_user_code import use_executor

Serve = Callable[[asyncio.AbstractEventLoop], None]
LEAVE_S: Final = 10.0
_leaving: set[int] = set()
"""The operating system threads that have finished their call under gevent, and may still run."""


def uses_gevent() -> bool:
    """Return whether gevent has patched the `threading` module of this process."""
    monkey: Any = sys.modules.get("gevent.monkey")
    return monkey is not None and monkey.is_module_patched("threading")


def uses_eventlet() -> bool:
    """Return whether eventlet has patched the `threading` module of this process."""
    patcher: Any = sys.modules.get("eventlet.patcher")
    return patcher is not None and patcher.is_monkey_patched("thread")


class _EventletSelector(selectors.SelectSelector):
    """Waits in eventlet's hub, during which other greenlets see no running loop."""

    _other_loop: asyncio.AbstractEventLoop | None = None
    """The loop that another greenlet was running when this one woke up."""

    def _select(self, *args: Any) -> Any:
        own_loop, pid = asyncio.get_running_loop(), os.getpid()
        asyncio._set_running_loop(self._other_loop)
        try:
            return import_module("eventlet.green.select").select(*args)
        finally:
            if os.getpid() != pid:  # unlike a thread, a greenlet survives a fork
                threading.Event().wait()
            self._other_loop = asyncio._get_running_loop()
            asyncio._set_running_loop(own_loop)


def start_loop(serve: Serve) -> LoopThread | GeventLoopThread:
    """Create an event loop, and call `serve(loop)` in a new daemon thread."""
    return GeventLoopThread(serve) if uses_gevent() else LoopThread(serve)


class LoopThread:
    """An event loop in an ordinary thread, or in a green thread of eventlet."""

    def __init__(self, serve: Serve) -> None:
        # Not uvloop: its resolver crashes a forked child at exit, and it takes over SIGCHLD.
        self.loop = (
            asyncio.SelectorEventLoop(_EventletSelector())
            if uses_eventlet()
            else asyncio.new_event_loop()
        )
        self._thread = threading.Thread(target=serve, args=(self.loop,), name="quorate")
        self._thread.daemon = True
        self._thread.start()

    def is_current(self) -> bool:
        """Return whether the caller runs in the loop's thread."""
        return threading.current_thread() is self._thread

    def waiter(self) -> tuple[Callable[[], object], Callable[[], object]]:
        """Return (wake, wait) for one use. `wait` blocks until any thread has called `wake`."""
        lock = threading.Lock()
        lock.acquire()
        return lock.release, lock.acquire

    def join(self) -> None:
        """Wait until `serve` has returned."""
        self._thread.join()


class GeventLoopThread:
    """An event loop in an operating system thread of a process that gevent has patched.

    A caller that waits blocks only its own greenlet. The program's plain functions, such as job
    handlers, run as greenlets of the thread that created this object, because gevent's sockets
    work only in the thread that opened them.
    """

    def __init__(self, serve: Serve) -> None:
        self._gevent: Any = import_module("gevent")
        self._new_event: Any = import_module("gevent.event").Event
        self._get_ident: Callable[[], int] = _original("get_ident")
        self._ident: int | None = None
        self._hub: Any = self._gevent.get_hub()
        started: Future[asyncio.AbstractEventLoop] = Future()
        self._ended = _in_os_thread(partial(self._run, serve, started))
        self.loop = self._result(started)
        self._keep_alive = _keep_alive(self._hub)

    def _run(self, serve: Serve, started: Future[asyncio.AbstractEventLoop]) -> None:
        try:
            # Not the policy's loop: uvloop never yields to the greenlets of this thread.
            loop = asyncio.SelectorEventLoop()
        except Exception as error:
            started.set_exception(error)
            return
        loop.set_default_executor(_OsThreads())
        use_executor(loop, partial(_in_greenlet, self._hub))
        self._ident = self._get_ident()
        started.set_result(loop)
        try:
            serve(loop)
        finally:
            self._ident = None

    def is_current(self) -> bool:
        """Return whether the caller runs in the loop's thread."""
        return self._get_ident() == self._ident

    def waiter(self) -> tuple[Callable[[], object], Callable[[], object]]:
        """Like `LoopThread.waiter`, but `wait` blocks only the calling greenlet."""
        woken: Future[None] = Future()
        return partial(woken.set_result, None), partial(self._result, woken)

    def _result[T](self, future: Future[T]) -> T:
        hub, done = self._gevent.get_hub(), self._new_event()
        future.add_done_callback(lambda _: hub.loop.run_callback_threadsafe(done.set))
        with _keep_alive(hub):
            done.wait()
        return future.result()

    def join(self) -> None:
        """Wait until `serve` has returned."""
        self._keep_alive.close()
        self._result(self._ended)


class _OsThreads(ThreadPoolExecutor):
    """Runs each call in a new thread. The patched pool's workers would be greenlets."""

    def submit[T](self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        return _in_os_thread(partial(fn, *args, **kwargs))


def _original(name: str) -> Any:
    """Return a function of `_thread` as it was before gevent patched it."""
    return import_module("gevent.monkey").get_original("_thread", name)


def _keep_alive(hub: Any) -> Any:
    """Stop an idle hub from raising `LoopExit` until the returned watcher is closed."""
    watcher = hub.loop.async_()
    watcher.start(lambda: None)
    return watcher


def _in_greenlet[T](hub: Any, call: Callable[[], T]) -> Future[T]:
    work: Future[T] = Future()
    hub.loop.run_callback_threadsafe(sys.modules["gevent"].spawn, complete, work, call)
    return work


def _in_os_thread[T](call: Callable[[], T]) -> Future[T]:
    work: Future[T] = Future()

    def call_and_leave() -> T:
        try:
            return call()
        finally:
            _leaving.difference_update([one for one in _leaving.copy() if not thread_exists(one)])
            _leaving.add(_original("get_native_id")())

    def run() -> None:
        try:
            complete(work, call_and_leave)
        finally:
            import_module("gevent").get_hub().destroy()  # a hub holds descriptors

    _original("start_new_thread")(run, ())
    return work


def wait_for_leaving_threads() -> None:
    """greenlet crashes if it cleans up after a thread while the process exits."""
    until = time.monotonic() + LEAVE_S
    while any(map(thread_exists, _leaving.copy())) and time.monotonic() < until:
        import_module("gevent.monkey").get_original("time", "sleep")(0.001)
