"""Measures the processor time of a client's calls, in the caller and in the host that it calls.

Unlike the counts, these times include C code and sockets, so they come from real processes. Their
unit is the time of 1,000 interpreter steps, which makes them depend less on the machine. Other
work only ever adds time, so each figure is the lowest of several bursts.
"""

from __future__ import annotations

import tempfile
import time
import timeit
from collections.abc import Callable
from pathlib import Path

from quorate.bench.cases.client_calls import burst
from quorate.bench.systems.quorate_http import QuorateClients
from quorate.bench.workers.usage import cpu_s

NAME = "processor time"
ROWS = (
    ("Client", "get", 64),
    ("Client", "put", 64),
    ("Client", "range of 1,000 keys", 1),
    ("Client", "lock, taken and released", 1),
    ("Sync API", "put", 16),
    ("HTTP", "put", 64),
    ("HTTP", "range of 1,000 keys", 1),
)
"""Rows of the benchmark `client_calls`."""
BURSTS = 5
BURST_S = 0.5
UNIT_CALLS = 1000


async def time_calls(unit: Callable[[], object]) -> dict[str, float]:
    """Return the processor time of each call on each side, in multiples of the time of `unit`."""
    used_s: dict[str, list[float]] = {}
    unit_s: list[float] = []
    group = QuorateClients()
    with tempfile.TemporaryDirectory() as folder:
        await group.start(Path(folder))
        try:
            pids = {"caller": group.client.pid, "host": group.pids()[await group.leader()]}
            for via, call, callers in ROWS * BURSTS:
                unit_s.append(timeit.timeit(unit, timer=time.thread_time, number=UNIT_CALLS))
                before = {side: cpu_s(pid) for side, pid in pids.items()}
                load = await burst(group, via, call=call, in_flight=callers, seconds=BURST_S)()
                for side, pid in pids.items() if not load.errors else ():
                    name = f"{NAME}, {side}, {via}: {call}, {callers} at once"
                    used_s.setdefault(name, []).append((cpu_s(pid) - before[side]) / load.calls)
        finally:
            await group.stop()
    return {name: round(min(each) / min(unit_s) * UNIT_CALLS, 2) for name, each in used_s.items()}
