"""A load generator for calls that complete without yielding to the event loop.

A closed loop of in-memory reads would starve the host. Instead, one task makes `BURST_CALLS` calls
in a row and then yields. Only the first call of a burst is timed, to keep the clock's cost out of
the result.
"""

import asyncio
import time
from array import array
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from quorate.bench.load.closed_loop import ERROR_PAUSE_S, Load, measurement_window
from quorate.bench.load.histogram import Histogram

BURST_CALLS = 64


async def bursts(
    call: Callable[[Any], Awaitable[object]],
    arguments: Sequence[Any],
    *,
    warmup_s: float,
    seconds: float,
    clock_ns: Callable[[], int] = time.perf_counter_ns,
) -> Load:
    """Call `call` with each argument repeatedly. Return what completed after the warm-up."""
    begin, end = measurement_window(clock_ns(), warmup_s, seconds)
    samples = array("q")
    ops = errors = 0
    error_text = ""
    slices = [arguments[n : n + BURST_CALLS] for n in range(0, len(arguments), BURST_CALLS)]
    while True:
        for burst in slices:
            started = clock_ns()
            if started >= end:
                window_s = (started - begin) / 1e9
                return Load(ops, errors, window_s, Histogram.of(samples), error_text)
            if started < begin:
                ops = 0
                samples = array("q")
            try:
                await call(burst[0])
                samples.append(clock_ns() - started)
                for argument in burst[1:]:
                    await call(argument)
            except Exception as error:
                errors += 1
                error_text = f"{type(error).__name__}: {error}"
                await asyncio.sleep(ERROR_PAUSE_S)
                continue
            ops += len(burst)
            await asyncio.sleep(0)
