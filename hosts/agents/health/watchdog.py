"""Detects event loop stalls, and names the agent and the method that cause them.

A separate thread pings the loop. If no answer comes in time, it inspects the stack of the loop's
thread. It changes nothing and never waits for the loop. If the thread itself woke late and the
process used little CPU meanwhile, the whole process was starved, and no agent is blamed.
"""

import asyncio
import inspect
import logging
import selectors
import sys
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable
from types import CodeType, FrameType
from typing import Any, Final, NamedTuple

from quorate.hosts.agents.activation.turn_runner import run_method

LIMIT_S: Final = 0.1
ASK_S: Final = 0.05
ASLEEP_S: Final = 0.5
"""The ping interval for a loop that is idle."""
SHOUT_S: Final = 1.0
"""A stall of this length is logged immediately, because the loop may never resume."""
FRAMES_SHOWN: Final = 4
STARVED_RATIO: Final = 0.5
"""If CPU time is below this fraction of the elapsed time, the process was not running."""
REPORTS_KEPT: Final = 100
AGAIN_S: Final = 10.0
"""The minimum interval between reports of the same method. Every stall is still counted."""
_ASYNC: Final = inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR
_SELECT: Final = selectors.DefaultSelector.select.__code__
_TURN: Final = run_method.__code__

log = logging.getLogger("quorate.watchdog")


class LoopStall(NamedTuple):
    """One event loop stall."""

    seconds: float
    agent: str
    """The agent whose turn was running, or empty."""
    method: str
    where: str
    """The innermost frames and the application's; empty if no Python code could run meanwhile."""

    def __str__(self) -> str:
        who = f"agent {self.agent!r}, {self.method}" if self.agent else "something"
        where = self.where or "no Python code could run: a call outside of Python, or a pause"
        text = f"{who} blocked the event loop for {self.seconds:.2f} s ({where})"
        return (
            f"{text}; use @quorate.blocking() to run a blocking method in a thread, or await "
            "asyncio.sleep(0) now and then in a long loop"
            if self.agent
            else text
        )


Listener = Callable[[LoopStall], object]


class Watchdog:
    """The watchdog of one event loop, shared by its hosts. Use `of`, `listen` and `unlisten`."""

    _all: Final[dict[int, Watchdog]] = {}

    def __init__(self, loop: asyncio.AbstractEventLoop, now: Callable[[], float]) -> None:
        self._loop = loop
        self._now = now
        self._listeners: dict[Listener, None] = {}
        self.while_standing: dict[Callable[[float], object], None] = {}
        """Callbacks that get the stall's duration at every check of a stalled loop, on the
        watchdog's thread.
        """
        self._thread: threading.Thread | None = None
        self._loop_thread = 0
        self._stop = threading.Lock()
        """Released to end the thread. Unlike an event, waiting for a lock runs no Python code."""
        self._asked_at = self._answered_at = 0.0
        self._asleep_in: tuple[CodeType, ...] = ()
        """The innermost code of the loop's thread between callbacks."""
        self._seen: tuple[str, str, str] | None = None
        """(agent, method, where) of the current stall."""
        self._starved = False
        """Whether the whole process was starved."""
        self._reported_at: dict[tuple[str, str], float] = {}
        self.blocked_total = 0
        self.starved_total = 0
        """How often the whole process was starved."""
        self.longest_s = 0.0
        self.last: deque[LoopStall] = deque(maxlen=REPORTS_KEPT)

    @classmethod
    def of(cls, loop: asyncio.AbstractEventLoop, now: Callable[[], float]) -> Watchdog:
        """Return the watchdog of this loop, creating it if necessary."""
        found = cls._all.get(id(loop))
        if found is None or found._loop is not loop:
            found = cls._all[id(loop)] = cls(loop, now)
        return found

    # --- on the loop ------------------------------------------------------------------------------

    def listen(self, listener: Listener) -> None:
        """Call `listener(blocked)` on the loop after each stall."""
        self._listeners[listener] = None
        if self._thread is None:
            self._stop.acquire(blocking=False)
            self._asked_at = 0.0
            self._loop_thread = threading.get_ident()
            self._thread = threading.Thread(
                target=self._watch, name="quorate watchdog", daemon=True
            )
            self._thread.start()

    def unlisten(self, listener: Listener) -> None:
        """Remove a listener. The thread ends with the last one. Safe to call twice."""
        self._listeners.pop(listener, None)
        if not self._listeners and self._thread is not None:
            self._stop.release()
            self._thread.join()
            self._thread = None
            self._all.pop(id(self._loop), None)

    def _on_asked(self) -> None:
        """Answer a ping on the loop, and report the stall if it was late."""
        self._answered_at = self._now()
        self._asleep_in = (_SELECT, sys._getframe(1).f_code)  # pyright: ignore[reportPrivateUsage]
        took_s = self._answered_at - self._asked_at
        seen = self._seen
        self._seen = None
        starved = self._starved
        self._starved = False
        self._asked_at = 0.0
        if took_s < LIMIT_S or starved:
            return
        blocked = LoopStall(took_s, *(seen or ("", "", "")))
        self.blocked_total += 1
        self.longest_s = max(self.longest_s, took_s)
        self.last.append(blocked)
        who = (blocked.agent, blocked.method)
        now = self._now()
        if now - self._reported_at.get(who, float("-inf")) < AGAIN_S:
            return
        if len(self._reported_at) > REPORTS_KEPT:
            self._reported_at.clear()
        self._reported_at[who] = now
        for listener in tuple(self._listeners):
            listener(blocked)

    # --- on the thread ----------------------------------------------------------------------------

    def _watch(self) -> None:
        slept_at = self._now()
        used_s = time.process_time()
        shouted = False
        while not self._stop.acquire(timeout=ASK_S):
            woke_at = self._now()
            passed_s = woke_at - slept_at
            before_s = used_s
            slept_at = woke_at
            used_s = time.process_time()
            is_late = passed_s > ASK_S + LIMIT_S
            if is_late and used_s - before_s < STARVED_RATIO * passed_s:
                self.starved_total += 1
                self._starved = True
            asked_at = self._asked_at
            if not asked_at:
                if (
                    woke_at - self._answered_at < ASLEEP_S
                    and not self._starved
                    and self._is_asleep()
                ):
                    continue
                shouted = False
                self._asked_at = woke_at
                if is_late and not self._starved and not self._is_asleep():
                    # A call held the GIL until now, and its caller is still on the stack.
                    self._asked_at, self._seen = woke_at - passed_s + ASK_S, self._sample_stack()
                try:
                    self._loop.call_soon_threadsafe(self._on_asked)
                except RuntimeError:
                    return  # the loop is closed
                continue
            for tell in tuple(self.while_standing):
                tell(woke_at - asked_at)
            if self._starved:
                continue
            if woke_at - asked_at >= LIMIT_S and self._seen is None:
                self._seen = self._sample_stack()
            if woke_at - asked_at >= SHOUT_S and not shouted:
                shouted = True
                seen = self._seen or ("", "", "")
                log.warning("%s, and is still blocking it", LoopStall(woke_at - asked_at, *seen))

    def _frame(self) -> FrameType | None:
        return sys._current_frames().get(self._loop_thread)  # pyright: ignore[reportPrivateUsage]

    def _is_asleep(self) -> bool:
        frame = self._frame()
        return frame is not None and frame.f_code in self._asleep_in

    def _sample_stack(self) -> tuple[str, str, str] | None:
        """Return (agent, method, where) for the code that the loop's thread is running."""
        frame = self._frame()
        if frame is None:
            return None
        agent, method = _turn_of(frame)
        return agent, method, _where(frame)

    def statistics(self) -> dict[str, Any]:
        return {
            "loop_blocked_total": self.blocked_total,
            "loop_blocked_longest_s": round(self.longest_s, 3),
            "process_starved_total": self.starved_total,
        }


def _turn_of(innermost: FrameType) -> tuple[str, str]:
    """(agent, method) of the turn that a frame is part of."""
    for frame, _ in traceback.walk_stack(innermost):
        if frame.f_code is _TURN:
            known = frame.f_locals
            return str(known["activation"].name), str(known["message"].method)
    return "", ""


def _where(innermost: FrameType) -> str:
    """Describe the innermost frames and those that lead to the cause, innermost first."""
    frames = [frame for frame, _ in traceback.walk_stack(innermost)]
    foreign = [frame for frame in frames if not _is_python_or_quorate(frame)]
    own = [frame for frame in foreign if "-packages" not in str(frame.f_globals.get("__file__"))]
    # An installed application looks like a library, but its coroutine made the blocking call.
    coroutines = [frame for frame in foreign if frame.f_code.co_flags & _ASYNC]
    shown = {*frames[:FRAMES_SHOWN], *own[:1], *coroutines[:1]}
    return " < ".join(_describe(frame) for frame in frames if frame in shown)


def _is_python_or_quorate(frame: FrameType) -> bool:
    package = str(frame.f_globals.get("__name__")).partition(".")[0]
    return package == "quorate" or package in sys.stdlib_module_names


def _describe(frame: FrameType) -> str:
    code = frame.f_code
    line = frame.f_lineno or code.co_firstlineno  # some instructions have no line
    return f"{code.co_filename.rpartition('/')[2]}:{line} in {code.co_qualname}"
