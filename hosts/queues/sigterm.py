"""Lets workers finish or hand back their jobs before SIGTERM ends the process.

The handler is installed only in place of the default action, and it ends with that action.
"""

from __future__ import annotations

import _thread
import asyncio
import os
import signal
from collections.abc import Coroutine
from concurrent.futures import Future, wait
from contextlib import suppress
from typing import Any, Final, Protocol
from weakref import WeakKeyDictionary

from quorate.core.system import platform

AFTER_GRACE_S: Final = 7.0
"""How long after the grace period the process ends even if its event loop is blocked."""


class Drainable(Protocol):
    """The parts of `Workers` that the signal handler uses."""

    @property
    def grace_s(self) -> float: ...
    @property
    def is_busy(self) -> bool: ...
    def drain(self) -> Coroutine[Any, Any, None]: ...
    def interrupt(self) -> None: ...


_protected: Final = WeakKeyDictionary[Drainable, asyncio.AbstractEventLoop]()


def protect(workers: Drainable) -> None:
    """Drain these workers at SIGTERM. Call it on their event loop."""
    loop = asyncio.get_running_loop()
    if workers not in _protected and not is_virtual(loop):
        _protected[workers] = loop
        install()


def is_virtual(loop: asyncio.AbstractEventLoop) -> bool:
    """Return whether a loop runs in virtual time, where no signal concerns it."""
    return type(loop).call_soon_threadsafe is asyncio.AbstractEventLoop.call_soon_threadsafe


def is_own(handler: object) -> bool:
    """Return whether a signal handler is that of this module."""
    return handler is _on_sigterm


def release(workers: Drainable) -> None:
    if _protected.pop(workers, None) is not None and not _protected:
        _uninstall()


def busy() -> list[tuple[Drainable, asyncio.AbstractEventLoop]]:
    """Return the workers of this process that may have jobs, each with its event loop."""
    return [(one, loop) for one, loop in list(_protected.items()) if one.is_busy]


def install() -> None:
    """Handle SIGTERM, unless the program does. Outside the main thread this does nothing."""
    if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        with suppress(ValueError):
            signal.signal(signal.SIGTERM, _on_sigterm)


def _uninstall() -> None:
    if signal.getsignal(signal.SIGTERM) is _on_sigterm:
        with suppress(ValueError):
            signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _on_sigterm(*_: object) -> None:
    if signal.getsignal(signal.SIGTERM) is not _on_sigterm:
        return  # the program's own handler calls the previous one, and decides when to exit
    _uninstall()  # a second SIGTERM ends the process at once
    found = [(one, loop) for one, loop in busy() if loop.is_running()]
    drains = [asyncio.run_coroutine_threadsafe(one.drain(), loop) for one, loop in found]
    if not drains:
        signal.raise_signal(signal.SIGTERM)
    timeout_s = max((one.grace_s for one, _ in found), default=0) + AFTER_GRACE_S
    # `Thread.start` waits for the thread, and under gevent a signal handler must not wait.
    _thread.start_new_thread(_end_after, (drains, timeout_s))


def _end_after(drains: list[Future[None]], timeout_s: float) -> None:
    wait(drains, timeout_s)
    signal.raise_signal(signal.SIGTERM)
    os._exit(128 + signal.SIGTERM)  # process 1 of a container ignores the default action


def _after_fork() -> None:
    _protected.clear()
    _uninstall()


platform.after_fork(_after_fork)
