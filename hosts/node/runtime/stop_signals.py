"""Notices a SIGTERM or SIGINT that arrives during a shutdown, whoever handles those signals.

A web server has its own handlers, and waits for its lifespan however many signals arrive. The
handlers are therefore wrapped while a host stops, and restored afterwards.
"""

import asyncio
import signal
import threading
from collections.abc import Callable, Generator
from contextlib import contextmanager
from functools import partial
from types import FrameType
from typing import Any, Final

from quorate.hosts.queues import sigterm

Handler = Callable[[int, FrameType | None], Any]
_listeners: Final[list[Callable[[], object]]] = []
_wrapped: Final[dict[signal.Signals, tuple[Handler, Handler]]] = {}
"""Signal -> (the program's handler, its wrapper)."""


@contextmanager
def on_stop_signal(callback: Callable[[], object]) -> Generator[None]:
    """Within the block, also run `callback` on the event loop at each SIGTERM or SIGINT.

    This does nothing outside the main thread, in virtual time, or for a signal that already ends
    the process.
    """
    loop = asyncio.get_running_loop()
    if threading.current_thread() is not threading.main_thread() or sigterm.is_virtual(loop):
        yield
        return
    if not _listeners:
        _wrap_handlers()
    listener = partial(loop.call_soon_threadsafe, callback)
    _listeners.append(listener)
    try:
        yield
    finally:
        _listeners.remove(listener)
        while _wrapped and not _listeners:
            number, (handler, wrapper) = _wrapped.popitem()
            if signal.getsignal(number) is wrapper:
                signal.signal(number, handler)


def _wrap_handlers() -> None:
    for number in (signal.SIGTERM, signal.SIGINT):
        handler = signal.getsignal(number)
        if callable(handler) and not sigterm.is_own(handler):
            _wrapped[number] = handler, _SignalWrapper(handler)
            signal.signal(number, _wrapped[number][1])


class _SignalWrapper:
    """Notifies the listeners, and then calls the program's handler."""

    def __init__(self, handler: Handler) -> None:
        self._handler = handler
        # asyncio has cancelled the main task at the first Ctrl-C, and aborts the loop at the next.
        self._defers_abort = handler is not signal.default_int_handler

    def __call__(self, number: int, frame: FrameType | None) -> None:
        for listener in _listeners:
            listener()
        defers_abort, self._defers_abort = self._defers_abort, False
        try:
            self._handler(number, frame)
        except KeyboardInterrupt:
            if not defers_abort:
                raise
