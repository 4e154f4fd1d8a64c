"""A clock for in-process hosts that stops while the process is waiting for a CPU.

On a busy machine, an event loop may not run for a second. By the system clock, leases then expire,
elections start and deadlines pass, although the test injected no fault. This clock therefore omits
the time during which the thread was runnable but not running. Child processes, and code that reads
`time` directly, use the system clock.
"""

import asyncio
import os
import time
from pathlib import Path

from quorate.core.system.clock import SystemClock

WAITED = Path("/proc/thread-self/schedstat")
"""Nanoseconds on a CPU, nanoseconds waiting for one, and the number of time slices (Linux)."""
LOOK_AFTER_S = 0.0002
"""The kernel is queried only after a delay longer than this."""
TICK_S = 1e-7
"""Readings strictly increase, as on the system clock, because hosts order events by them."""
SUSPENDED_S = 86_400.0
"""The hosts' clock counts a suspend, and the loop's does not. Code that mixes them must fail."""


class FairTime:
    """`now()` is `time.monotonic()` minus the time that the creating thread waited for a CPU."""

    def __init__(self, waited: Path = WAITED) -> None:
        try:
            self._waited = os.open(waited, os.O_RDONLY)
        except OSError:  # no such file: fall back to the system clock
            self._waited = -1
        self._checked_at = float("-inf")
        self._waited_s = 0.0
        self._last = 0.0

    def now(self) -> float:
        """Return the time in seconds. Each reading is greater than the last."""
        now = time.monotonic()
        if self._waited >= 0 and now - self._checked_at > LOOK_AFTER_S:
            self._checked_at = now
            self._waited_s = int(os.pread(self._waited, 64, 0).split()[1]) / 1e9
        self._last = max(self._last + TICK_S, now - self._waited_s)
        return self._last


def install() -> FairTime:
    """Make asyncio's standard loops and the hosts of this process use this clock."""
    fair = FairTime()
    asyncio.BaseEventLoop.time = lambda self: fair.now()  # type: ignore[method-assign]
    SystemClock.monotonic = lambda self: fair.now() + SUSPENDED_S  # type: ignore[method-assign]
    return fair


def install_wall_clock(monkeypatch) -> None:
    """Make the hosts' wall clock stop too, for a test that compares Unix times exactly.

    Otherwise it runs ahead of the cluster time, and shifts every time that a host converts.
    """
    offset_s = time.time() - SystemClock().monotonic()
    monkeypatch.setattr(SystemClock, "wall", lambda clock: offset_s + clock.monotonic())
