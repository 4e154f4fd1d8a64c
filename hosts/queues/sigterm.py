"""Lets workers finish or hand back their jobs before SIGTERM ends the process.

The handler is installed only in place of the default action, and it ends with that action.
Python lets only the main thread install a handler. Another thread uses `faulthandler` as a relay:
at the signal, that writes a traceback to a socket, which wakes a thread of this module.
"""

import _thread
import asyncio
import faulthandler
import os
import signal
import socket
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
_relays: Final[list[socket.socket]] = []
"""The socket to which `faulthandler` writes. Threads that start together may each add one."""
_is_draining = False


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
    """Handle SIGTERM, unless the program does."""
    if _is_draining or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
        return
    try:
        signal.signal(signal.SIGTERM, _on_sigterm)
    except ValueError:
        if _protected and not _relays and platform.HAS_POSIX_SIGNALS:
            reader, writer = socket.socketpair()
            _relays.append(writer)
            faulthandler.unregister(signal.SIGTERM)  # a handler may have displaced an earlier relay
            faulthandler.register(signal.SIGTERM, writer, all_threads=False)
            _thread.start_new_thread(_relay, (reader, writer))


def _relay(reader: socket.socket, writer: socket.socket) -> None:
    # Only this thread closes `writer`, because `faulthandler` may still be writing to its number.
    with reader, writer:
        reader.setblocking(True)  # whatever the program's default timeout
        if reader.recv(1):
            _end_after(*_begin_drains())


def _close_relays() -> None:
    # This restores the default action, so it must not follow a handler that was installed later.
    if _relays and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        faulthandler.unregister(signal.SIGTERM)
    with suppress(IndexError):  # another thread may be closing them too
        while True:
            _relays.pop().shutdown(socket.SHUT_WR)


def _uninstall() -> None:
    if signal.getsignal(signal.SIGTERM) is _on_sigterm:
        with suppress(ValueError):
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
    _close_relays()


def _on_sigterm(*_: object) -> None:
    # The program's own handler may call the previous one, but decides itself when to exit.
    if signal.getsignal(signal.SIGTERM) is _on_sigterm:
        # `Thread.start` waits for the thread, and under gevent a signal handler must not wait.
        _thread.start_new_thread(_end_after, _begin_drains())


def _begin_drains() -> tuple[list[Future[None]], float]:
    """Return the drains and the seconds to wait for them. Without any, end the process."""
    global _is_draining
    _is_draining = True
    _uninstall()  # a second SIGTERM ends the process at once
    found = [(one, loop) for one, loop in busy() if loop.is_running()]
    drains = [asyncio.run_coroutine_threadsafe(one.drain(), loop) for one, loop in found]
    if not drains:
        signal.raise_signal(signal.SIGTERM)
    return drains, max((one.grace_s for one, _ in found), default=0) + AFTER_GRACE_S


def _end_after(drains: list[Future[None]], timeout_s: float) -> None:
    wait(drains, timeout_s)
    signal.raise_signal(signal.SIGTERM)
    os._exit(128 + signal.SIGTERM)  # process 1 of a container ignores the default action


def _after_fork() -> None:
    global _is_draining
    _is_draining = False
    _protected.clear()
    _uninstall()


platform.after_fork(_after_fork)
# A child would relay its own early SIGTERM to this process.
platform.before_fork(_close_relays, lambda: _protected and install())
