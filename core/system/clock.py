"""Interfaces for clocks and timers, and their real implementations.

Decision logic takes a `Clock` and a `random.Random` and never reads the system's own, so that a
whole host can run in virtual time and be replayed from a seed.
"""

import os
import random
import time
from collections.abc import Callable
from typing import Final, Protocol

from quorate.core.system import platform


class Clock(Protocol):
    """A source of time, in seconds."""

    def monotonic(self) -> float:
        """Return a time that never decreases and keeps counting while the machine is suspended."""
        ...

    def wall(self) -> float:
        """Return Unix time. It can jump in either direction, so safety must not depend on it."""
        ...


class Timer(Protocol):
    """A scheduled call that can be cancelled."""

    def cancel(self) -> object: ...


class _NoTimer:
    def cancel(self) -> None:
        pass


NO_TIMER: Final[Timer] = _NoTimer()
"""Stands for a timer that is not scheduled. Cancelling it does nothing."""


class Scheduler(Protocol):
    """Schedules calls on the host's thread: an event loop, or a simulator's queue."""

    def call_soon(self, callback: Callable[[], object]) -> object:
        """Run `callback` after the current callback. Call this only from the owning thread."""
        ...

    def call_later(self, delay_s: float, callback: Callable[[], object], /) -> Timer:
        """Run `callback` after `delay_s` seconds."""
        ...


class SystemClock:
    """The operating system's clocks."""

    monotonic = staticmethod(platform.elapsed_s)

    def wall(self) -> float:
        return time.time()


def fresh_random() -> random.Random:
    """Return a random generator seeded by the operating system, for real hosts."""
    return random.Random(int.from_bytes(os.urandom(16), "big"))


def countdown(clock: Clock, seconds: float) -> Callable[[], float]:
    """Return a function that gives what is left of `seconds` from now, and at least 0."""
    until = clock.monotonic() + seconds
    return lambda: max(0.0, until - clock.monotonic())
