"""Measures the steady state of an open-loop load that may exceed the capacity.

A call counts in the window in which it ends. Counting it by its due time would credit the system
with the backlog that it works off after the arrivals have stopped.
"""

import asyncio
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any

from quorate.bench.load.closed_loop import measurement_window
from quorate.bench.load.histogram import Histogram
from quorate.bench.load.open_loop import paced
from quorate.core.errors import Overloaded


async def offer(
    operation: Callable[[int], Awaitable[object]],
    *,
    per_s: float,
    warmup_s: float,
    seconds: float,
    clock_ns: Callable[[], int] = time.perf_counter_ns,
) -> dict[str, Any]:
    """Start calls at a fixed rate, and return at the end of the window without awaiting the rest.

    Args:
        operation: Makes one call. It needs a deadline, which alone bounds the calls in flight.
        per_s: The calls to start per second.
        warmup_s: The seconds of load before the window.
        seconds: The length of the window.
        clock_ns: Returns the time in nanoseconds.

    Returns:
        The rates of started and of successful calls, the p99 latency of the successful ones, the
        failures by error class, and the number of failures that were `Overloaded`.
    """
    first = clock_ns()
    begin, end = measurement_window(first, warmup_s, seconds)
    latencies: list[int] = []
    failures: Counter[type[Exception]] = Counter()
    started = 0

    async def counted(number: int) -> None:
        nonlocal started
        called = clock_ns()
        started += begin <= called < end
        due = min(called, first + int((number + 1) / per_s * 1e9))
        try:
            await operation(number)
        except Exception as error:
            if begin <= clock_ns() < end:
                failures[type(error)] += 1
        else:
            if begin <= (now := clock_ns()) < end:
                latencies.append(now - due)

    total_s = warmup_s + seconds
    arrivals = paced(
        counted, per_s=per_s, warmup_s=0, seconds=total_s, ops_max=sys.maxsize, clock_ns=clock_ns
    )
    task = asyncio.create_task(arrivals)
    await asyncio.sleep(total_s)
    task.cancel()
    return {
        "offered_per_s": started / seconds,
        "ops_per_s": len(latencies) / seconds,
        "p99_us": Histogram.of(latencies).percentile(99) / 1000,
        "failures": {kind.__name__: count for kind, count in failures.items()},
        "overloaded": sum(n for kind, n in failures.items() if issubclass(kind, Overloaded)),
    }
