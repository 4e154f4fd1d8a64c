"""A closed-loop load generator that keeps N operations in flight, using N asyncio tasks.

Latency runs from just before a call to just after it returns. Operations that complete during the
warm-up are ignored, and failures count as errors. If nothing completes within the window, the
window is extended. `overhead_ns` measures the generator's own cost.
"""

import asyncio
import time
from array import array
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from quorate.bench.load.histogram import Histogram, merged
from quorate.bench.report.summary_stats import median

ERROR_PAUSE_S = 0.005
"""The pause after a failed operation, which keeps rejections from becoming a busy loop."""


@dataclass(slots=True)
class Load:
    """The result of one load in its measured window."""

    ops: int = 0
    errors: int = 0
    window_s: float = 0.0
    latency: Histogram = field(default_factory=Histogram)
    error: str = ""
    """The last error's text."""
    calls: int = 0
    """The calls of a closed loop, including those before and after the window."""
    cpu_s: float = 0.0
    """The CPU time of all `calls`, if the harness measured it."""

    @property
    def ops_per_s(self) -> float:
        return self.ops / self.window_s if self.window_s else 0.0

    def to_json(self) -> dict[str, Any]:
        return {
            "ops": self.ops,
            "errors": self.errors,
            "window_s": self.window_s,
            "latency": self.latency.to_json(),
            "error": self.error,
            "calls": self.calls,
        }

    @classmethod
    def from_json(cls, row: dict[str, Any]) -> Load:
        return cls(
            int(row["ops"]),
            int(row["errors"]),
            float(row["window_s"]),
            Histogram.from_json(row["latency"]),
            str(row.get("error", "")),
            int(row.get("calls", 0)),
        )


def together(parts: list[Load]) -> Load:
    """Combine concurrent loads. Their operations add up, but their windows do not."""
    return Load(
        sum(part.ops for part in parts),
        sum(part.errors for part in parts),
        max((part.window_s for part in parts), default=0.0),
        merged(part.latency for part in parts),
        next((part.error for part in parts if part.error), ""),
        sum(part.calls for part in parts),
    )


def summary_of(loads: Sequence[Load]) -> dict[str, Any]:
    """Summarize repetitions: the median and individual rates, latencies and errors.

    Latencies are in microseconds, over all repetitions.
    """
    whole = merged(load.latency for load in loads)
    rates = [load.ops_per_s for load in loads]
    return {
        "ops_per_s": median(rates),
        "ops_per_s_each": rates,
        "p50_us": whole.percentile(50) / 1000,
        "p99_us": whole.percentile(99) / 1000,
        "errors": sum(load.errors for load in loads),
        "error": next((load.error for load in loads if load.error), ""),
    }


def measurement_window(started_ns: int, warmup_s: float, seconds: float) -> tuple[int, int]:
    """Return when the measurement after the warm-up begins and ends, in nanoseconds."""
    begin = started_ns + int(warmup_s * 1e9)
    return begin, begin + int(seconds * 1e9)


async def closed_loop(
    operation: Callable[[int], Awaitable[object]],
    *,
    in_flight: int,
    warmup_s: float,
    seconds: float,
    clock_ns: Callable[[], int] = time.perf_counter_ns,
) -> Load:
    """Keep `in_flight` operations running and measure them for `seconds` after the warm-up.

    If none completes in that window, it is extended until those in flight have completed.
    `operation(n)` is called with 0, 1, 2, …, and an exception counts as an error.
    """
    begin, end = measurement_window(clock_ns(), warmup_s, seconds)
    numbers = iter(range(1 << 62))
    samples, late = array("q"), array("q")
    failures: list[str] = []
    last = end

    async def one() -> None:
        nonlocal last
        started, tried = clock_ns(), False
        while started < end or not tried:  # run once even if starved for the whole window
            tried = True
            try:
                await operation(next(numbers))
            except Exception as error:
                failures.append(f"{type(error).__name__}: {error}")
                await asyncio.sleep(ERROR_PAUSE_S)
                started = clock_ns()
                continue
            now = clock_ns()
            if begin <= now < end:
                samples.append(now - started)
            elif now >= end:
                late.append(now - started)
                last = now
            started = now

    await asyncio.gather(*(one() for _ in range(in_flight)))
    if not samples and late:
        samples, seconds = late, (last - begin) / 1e9
    return Load(
        len(samples),
        len(failures),
        seconds,
        Histogram.of(samples),
        failures[-1] if failures else "",
        next(numbers),
    )


async def answer_load(
    operation: Callable[[int], Awaitable[object]], command: Mapping[str, Any]
) -> dict[str, Any]:
    """Run the closed loop that a command of the harness describes, and return the answer."""
    settings = {name: command[name] for name in ("in_flight", "warmup_s", "seconds")}
    return (await closed_loop(operation, **settings)).to_json()


async def overhead_ns(in_flight: int, seconds: float = 0.3) -> float:
    """Return the generator's CPU nanoseconds per operation, using one that only yields."""

    async def nothing(_: int) -> None:
        await asyncio.sleep(0)

    load = await closed_loop(
        nothing,
        in_flight=in_flight,
        warmup_s=0.05,
        seconds=seconds,
        clock_ns=time.thread_time_ns,
    )
    return 1e9 / load.ops_per_s if load.ops else float("nan")
