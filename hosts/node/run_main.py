"""Implements `quorate.run(main())`, which runs a program and shuts its hosts down gracefully.

SIGTERM lets the running jobs and topic handlers finish, and then cancels `main`, as Ctrl-C does.
The remaining hosts then hand over their work and stop. A second signal ends these waits. After
SIGTERM the process exits even if a task ignores cancellation, a thread keeps running or the loop is
blocked.
"""

import asyncio
import logging
import os
import signal
import threading
from collections.abc import Coroutine, Generator
from contextlib import contextmanager
from types import FrameType
from typing import Any, Final

from quorate.core.system.tasks import end_tasks, start_task
from quorate.hosts.node import shutdown
from quorate.hosts.node.host import hosts_on
from quorate.hosts.node.runtime.stop_signals import on_stop_signal
from quorate.hosts.queues import sigterm
from quorate.hosts.queues.workers import REPORT_S
from quorate.hosts.settings.loop import loop_factory

MAIN_S: Final = 5.0
"""How long `main` may clean up before the hosts are stopped anyway."""
TASKS_S: Final = 1.0
"""How long remaining tasks may take to end."""
THREADS_S: Final = 3.0
"""How long remaining threads may keep the process alive after the shutdown."""
MORE_S: Final = 10.0
"""The margin beyond all shutdown time limits, after which the process is terminated."""
log = logging.getLogger("quorate")


def run[R](main: Coroutine[Any, Any, R]) -> R:
    """Run a coroutine like `asyncio.run`, and then stop the hosts that are still running.

    The event loop is uvloop if that is installed. SIGTERM lets running jobs and topic handlers
    finish, cancels `main` and stops the hosts gracefully. A second signal ends the wait for running
    work. Other tasks are cancelled at the end.

    Args:
        main: The program's main coroutine.

    Returns:
        The result of `main`.

    Raises:
        SystemExit: With code 0, if SIGTERM cancelled `main` and the cancellation propagated.
        BaseException: Any error that `main` raises.
    """
    program = _Program()
    try:
        with asyncio.Runner(loop_factory=loop_factory()) as runner, program.listening(runner):
            return runner.run(program.whole(main))
    except asyncio.CancelledError:
        if program.is_signalled:
            raise SystemExit(0) from None
        raise
    finally:
        program.on_ended()


class _Program:
    """The state of one `run` call. `is_signalled` is whether SIGTERM has arrived."""

    def __init__(self) -> None:
        self.is_signalled = False
        self._main: asyncio.Task[Any] | None = None
        self._shutdown: asyncio.Task[None] | None = None
        self._limit: threading.Timer | None = None

    async def whole[R](self, main: Coroutine[Any, Any, R]) -> R:
        """Run `main`, then stop the remaining hosts and tasks."""
        self._main = asyncio.current_task()
        if self.is_signalled:  # SIGTERM arrived before there was a task to cancel
            main.close()
            raise asyncio.CancelledError
        try:
            return await main
        finally:
            self._main = None  # a cancellation would now end the shutdown
            await _stop_hosts()
            await end_tasks(asyncio.all_tasks(), TASKS_S)
            if self.is_signalled:
                self._end_within(THREADS_S, 0)

    # --- SIGTERM ----------------------------------------------------------------------------------

    @contextmanager
    def listening(self, runner: asyncio.Runner) -> Generator[None]:
        """Handle SIGTERM within the block. Outside the main thread this does nothing."""
        if threading.current_thread() is not threading.main_thread():
            yield
            return
        loop = runner.get_loop()

        def on_signal(number: int, frame: FrameType | None) -> None:
            if not self.is_signalled:
                self.is_signalled = True
                self._end_within(_max_wait_s(loop), 1)
                loop.call_soon_threadsafe(self._begin_shutdown)

        before = signal.signal(signal.SIGTERM, on_signal)
        try:
            yield
        finally:
            signal.signal(signal.SIGTERM, before)

    def _begin_shutdown(self) -> None:
        if self._main is not None:
            self._shutdown = start_task(asyncio.get_running_loop(), self._shut_down())

    async def _shut_down(self) -> None:
        """Stop the hosts and then the process, even if `main` ignores its cancellation."""
        with on_stop_signal(_hurry):
            await _drain_handlers()  # cancelling `main` would interrupt the handlers of `work()`
            if self._main is not None:
                self._main.cancel()
            await asyncio.sleep(MAIN_S)
            await _stop_hosts()
        self._end_within(MAIN_S, 0)

    # --- the last resort --------------------------------------------------------------------------

    def _end_within(self, seconds: float, code: int) -> None:
        """Terminate the process from a timer thread if it is still running after `seconds`."""
        if self._limit is not None:
            self._limit.cancel()
        self._limit = threading.Timer(seconds, os._exit, (code,))
        self._limit.daemon = True
        self._limit.start()

    def on_ended(self) -> None:
        """Cancel the termination timer, unless another thread could keep the process alive."""
        others = [thread for thread in threading.enumerate() if not thread.daemon]
        if self._limit is not None and others == [threading.main_thread()]:
            self._limit.cancel()


def _max_wait_s(loop: asyncio.AbstractEventLoop) -> float:
    """Return the longest time that a graceful shutdown can take, plus a margin."""
    jobs_s = max((workers.grace_s for workers, _ in sigterm.busy()), default=0)
    stops_s = [host.runtime.longest_stop_s(jobs_s) for host in hosts_on(loop)]
    return MAIN_S + max([jobs_s + REPORT_S, *stops_s]) + MAIN_S + MORE_S


def _busy_workers() -> list[sigterm.Drainable]:
    """Return the workers on this loop that may have jobs, including those of clients."""
    loop = asyncio.get_running_loop()
    return [workers for workers, its_loop in sigterm.busy() if its_loop is loop]


async def _drain_handlers() -> None:
    """Begin the stop of the hosts, and let all handlers on this loop finish."""
    runtimes = [
        host.runtime for host in hosts_on(asyncio.get_running_loop()) if host.state == "running"
    ]
    busy = _busy_workers()
    of_hosts = [runtime.queues.workers for runtime in runtimes]
    waits = [workers.drain() for workers in busy if workers not in of_hosts]
    for runtime in runtimes:
        runtime.begin_stop(max((workers.grace_s for workers in busy), default=0))
        waits.append(shutdown.finish_handlers(runtime))
        if len(runtimes) == 1:  # or steps would begin meanwhile that have too little time left
            runtime.agents.shutdown.move_early(runtime.settings.drain_timeout_s)
    await asyncio.gather(*waits)


def _hurry() -> None:
    for workers in _busy_workers():
        workers.interrupt()
    for host in hosts_on(asyncio.get_running_loop()):
        host.runtime.hurry()


async def _stop_hosts() -> None:
    """Stop all hosts on this loop gracefully and concurrently."""
    hosts = hosts_on(asyncio.get_running_loop())
    await _drain_handlers()
    ends = await asyncio.gather(*(host.stop() for host in hosts), return_exceptions=True)
    for host, end in zip(hosts, ends, strict=True):
        if isinstance(end, Exception):
            log.error("host %s did not stop cleanly: %s", host.id, end)
