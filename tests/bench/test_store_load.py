"""The load generators for stores: bursts yield to the loop, and paced loads do not wait for
responses.
"""

import asyncio
from collections.abc import Iterator

import pytest

from quorate.bench.load import open_loop as paced_module
from quorate.bench.load.nonyielding_calls import BURST_CALLS, bursts
from quorate.bench.load.open_loop import IN_FLIGHT_MAX_OPS, paced

pytestmark = [pytest.mark.processes, pytest.mark.runner(run=asyncio.run)]

MS = 1_000_000


def ticking(step_ns: int) -> Iterator[int]:
    now = 0
    while True:
        now += step_ns
        yield now


async def test_calls_that_never_wait_do_not_starve_the_loop() -> None:
    turns = 0
    done = asyncio.Event()

    async def beside() -> None:
        nonlocal turns
        while not done.is_set():
            turns += 1
            await asyncio.sleep(0)

    async def call(_: int) -> None:
        return None

    other = asyncio.create_task(beside())
    clock = ticking(MS)
    load = await bursts(call, range(640), warmup_s=0.01, seconds=0.1, clock_ns=lambda: next(clock))
    done.set()
    await other
    assert load.ops % BURST_CALLS == 0
    assert load.ops > 0
    assert turns >= load.ops // BURST_CALLS


async def test_calls_in_the_warm_up_are_not_counted() -> None:
    async def call(_: int) -> None:
        return None

    clock = ticking(10 * MS)  # two readings for each burst
    load = await bursts(
        call, range(BURST_CALLS), warmup_s=1.0, seconds=1.0, clock_ns=lambda: next(clock)
    )
    assert 48 * BURST_CALLS <= load.ops <= 52 * BURST_CALLS
    assert 0.95 <= load.window_s <= 1.05


async def test_a_failing_call_is_an_error_and_no_operation() -> None:
    async def call(n: int) -> None:
        raise ValueError(f"no {n}")

    clock = ticking(MS)
    load = await bursts(call, range(8), warmup_s=0.0, seconds=0.02, clock_ns=lambda: next(clock))
    assert (load.ops, load.errors > 0, load.error) == (0, True, "ValueError: no 0")


async def test_a_pace_is_kept_though_the_operations_are_slow() -> None:
    begun: list[int] = []
    never = asyncio.Event()

    async def operation(n: int) -> None:
        begun.append(n)
        if n % 2:
            return
        async with asyncio.timeout(0.05):
            await never.wait()

    loop = asyncio.get_running_loop()  # its time leaves out what others take from this process
    done = await paced(
        operation,
        per_s=1000,
        warmup_s=0.0,
        seconds=0.1,
        clock_ns=lambda: int(loop.time() * 1e9),
    )
    assert begun == list(range(len(begun)))
    assert 60 <= len(begun) <= 100  # on a slow machine the last tick may come late
    assert done.missed == 0
    assert done.load.errors == len([n for n in begun if n % 2 == 0])


class Time:
    """Advances on sleep, slightly on each reading, and on request."""

    def __init__(self) -> None:
        self.now_ns = 0

    def clock_ns(self) -> int:
        self.now_ns += 1000
        return self.now_ns

    async def sleep(self, seconds: float) -> None:
        self.now_ns += int(seconds * 1e9)
        await asyncio.sleep(0)

    async def stall(self, n: int) -> None:
        """An operation: the 100th holds everything up for half a second."""
        if n == 100:
            self.now_ns += 500 * MS


async def test_calls_that_cannot_begin_count_as_missed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(paced_module, "UNANSWERED_AFTER_S", 0.01)
    begun = 0

    async def operation(n: int) -> None:
        nonlocal begun
        begun += 1
        await asyncio.get_running_loop().create_future()

    per_s, time = IN_FLIGHT_MAX_OPS * 4, Time()
    done = await paced(
        operation,
        per_s=per_s,
        warmup_s=0.0,
        seconds=2.0,
        clock_ns=time.clock_ns,
        sleep=time.sleep,
    )
    assert begun == IN_FLIGHT_MAX_OPS
    assert done.missed == per_s * 2 - begun
    assert done.load.errors == begun
    assert done.load.error.startswith("TimeoutError: not answered")


async def test_latency_includes_the_wait_for_a_stall() -> None:
    """A closed loop would have one slow sample; here all that was due meanwhile is slow."""

    time = Time()
    done = await paced(
        time.stall,
        per_s=1000,
        warmup_s=0.0,
        seconds=1.0,
        clock_ns=time.clock_ns,
        sleep=time.sleep,
    )
    assert (done.load.ops, done.missed, done.load.errors) == (1000, 0, 0)
    assert done.load.latency.max_ns >= 500 * MS
    assert done.load.latency.percentile(75) >= 200 * MS
    assert done.load.latency.percentile(45) <= 2 * MS
