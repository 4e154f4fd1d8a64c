"""The load generator for durable runs, shared by all systems.

Runs are never interrupted, so the window ends when the last run does. Each step counts as one
operation and gets an equal share of its run's time, including start and end. A failed run ends the
measurement.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable

from quorate.bench.load.closed_loop import Load
from quorate.bench.load.histogram import Histogram

STEPS = 20
"""The number of steps in a run."""


async def whole_runs(
    run: Callable[[int], Awaitable[object]],
    callers: int,
    seconds: float,
    clock_ns: Callable[[], int] = time.perf_counter_ns,
    steps: int = STEPS,
) -> Load:
    """Have each caller await `run(caller)` at least once, and until `seconds` have passed."""
    began = clock_ns()
    samples: list[int] = []

    async def call(caller: int) -> None:
        while True:
            started = clock_ns()
            await run(caller)
            now = clock_ns()
            samples.append((now - started) // steps)
            if now - began >= seconds * 1e9:
                return

    await asyncio.gather(*map(call, range(callers)))
    total = steps * len(samples)
    return Load(total, 0, (clock_ns() - began) / 1e9, Histogram.of(samples), calls=total)
