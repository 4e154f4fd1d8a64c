"""An open-loop load generator, which starts operations at a fixed rate.

A batch of operations is due every `TICK_S`, whether or not earlier ones have completed. Latency
counts from the due time, or from the call if the timer fired early. A stalled system is therefore
charged for everything that waited, which avoids Gil Tene's "coordinated omission". Operations that
were due but could not start count as missed.
"""

import asyncio
import time
from array import array
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from quorate.bench.load.closed_loop import Load, measurement_window
from quorate.bench.load.histogram import Histogram

TICK_S = 0.002
IN_FLIGHT_MAX_OPS = 4096
UNANSWERED_AFTER_S = 10.0


@dataclass(slots=True)
class OpenLoopResult:
    """The result of an open-loop load.

    `load` holds the operations that were due in the window and completed. `missed` counts those
    that never started, and `late` those that completed after the window.
    """

    load: Load
    missed: int
    late: int = 0


async def paced(
    operation: Callable[[int], Awaitable[object]],
    *,
    per_s: float,
    warmup_s: float,
    seconds: float,
    ops_max: int = IN_FLIGHT_MAX_OPS,
    clock_ns: Callable[[], int] = time.perf_counter_ns,
    sleep: Callable[[float], Awaitable[object]] = asyncio.sleep,
) -> OpenLoopResult:
    """Start `per_s` operations per second, each as a task, with at most `ops_max` in flight.

    Wait for those due in the `seconds` after the warm-up, and return their results.
    """
    loop = asyncio.get_running_loop()
    samples = array("q")
    failures: list[str] = []
    running: set[asyncio.Task[None]] = set()
    late = 0
    first = clock_ns()
    begin, end = measurement_window(first, warmup_s, seconds)

    async def one(number: int, due_ns: int) -> None:
        nonlocal late
        since = min(due_ns, clock_ns())
        try:
            await operation(number)
        except Exception as error:
            if begin <= due_ns < end:
                failures.append(f"{type(error).__name__}: {error}")
            return
        now = clock_ns()
        if begin <= due_ns < end:
            samples.append(now - since)
            late += now >= end

    begun = missed = tick = 0
    while (due_ns := first + round(tick * TICK_S * 1e9)) < end:
        if (early_ns := due_ns - clock_ns()) > 0:
            await sleep(early_ns / 1e9)
        tick += 1
        due = int(tick * TICK_S * per_s)
        room = ops_max - len(running)
        if due - begun > room and due_ns >= begin:
            missed += due - begun - room
        for number in range(begun, min(due, begun + room)):
            task = loop.create_task(one(number, due_ns))
            running.add(task)
            task.add_done_callback(running.discard)
        begun = due
        await asyncio.sleep(0)
    if running:
        _, unanswered = await asyncio.wait(running, timeout=UNANSWERED_AFTER_S)
        for task in unanswered:
            task.cancel()
            failures.append(f"TimeoutError: not answered {UNANSWERED_AFTER_S:g} s after the end")
    text = failures[-1] if failures else ""
    load = Load(len(samples), len(failures), seconds, Histogram.of(samples), text)
    return OpenLoopResult(load, missed, late)
