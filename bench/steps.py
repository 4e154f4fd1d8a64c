"""The load generator for runs of many steps, the same for every system.

The law of this file: a run may take longer than the window, so no run is cut: the window ends with
the last one. An operation is a step, and takes its share of its run's time, start and end included.
A run that fails ends the measurement.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable

from quorate.bench.histogram import Histogram
from quorate.bench.load import Load

STEPS = 20
"""Of one run."""


async def whole_runs(
    run: Callable[[int], Awaitable[object]],
    callers: int,
    seconds: float,
    clock_ns: Callable[[], int] = time.perf_counter_ns,
) -> Load:
    """Each caller awaits `run(its number)` once, and again until `seconds` are over."""
    began = clock_ns()
    samples: list[int] = []

    async def call(caller: int) -> None:
        while True:
            started = clock_ns()
            await run(caller)
            now = clock_ns()
            samples.append((now - started) // STEPS)
            if now - began >= seconds * 1e9:
                return

    await asyncio.gather(*map(call, range(callers)))
    return Load(STEPS * len(samples), 0, (clock_ns() - began) / 1e9, Histogram.of(samples))
