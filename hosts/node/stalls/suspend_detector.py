"""Detects promptly that the process was suspended, by system sleep or by a stop signal.

Event loop timers do not count system sleep, so they fire late afterwards. This module runs a kernel
timer that does count it. If that timer expired more than once unnoticed, the host rechecks its
deadlines.
"""

import asyncio
import os
from collections.abc import Callable
from typing import Final

from quorate.core.system import platform
from quorate.core.system.forks import keep_from_children

STEP_S: Final = 0.25


class SuspendDetector:
    """Calls `on_woke()` in the first loop iteration after a suspension of at least two `STEP_S`.

    Only Linux has a suitable timer. Elsewhere nothing is detected, and overdue work waits for the
    loop's own timers.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, on_woke: Callable[[], object]) -> None:
        self._loop = loop
        self._on_woke = on_woke
        self._timer = platform.open_interval_timer(STEP_S)
        if self._timer >= 0:
            keep_from_children(self)
            loop.add_reader(self._timer, self._on_step)

    def fileno(self) -> int:
        return self._timer

    def _on_step(self) -> None:
        try:
            steps = int.from_bytes(os.read(self._timer, 8), "little")
        except BlockingIOError:
            return
        if steps > 1:
            self._on_woke()

    def close(self) -> None:
        """Close the timer. Safe to call twice."""
        timer, self._timer = self._timer, -1
        if timer >= 0:
            self._loop.remove_reader(timer)
            os.close(timer)
