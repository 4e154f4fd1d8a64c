"""Measures the processor time of a client's calls, in the caller and in the host that it calls.

Unlike the counts, these times include C code and sockets, so they come from real processes. Each
is a multiple of the time that the bare cluster needs for the same call. A loop of arithmetic would
be a poor unit: what a process pays to wake up differs severalfold between machines.
"""

import math
import tempfile
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from statistics import geometric_mean

from quorate.bench import paired_ratios
from quorate.bench.cases.client_calls import burst
from quorate.bench.systems.bare import BareCluster
from quorate.bench.systems.base import System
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
STARTS = 5
"""A ratio differs more between two starts of the processes than between two bursts."""
ROUNDS = 2
BURST_S = 0.3


async def time_calls() -> dict[str, float]:
    """Return the processor time of each call on each side, divided by that of the bare cluster."""
    runs = [await _ratios() for _ in range(STARTS)]
    return {name: round(geometric_mean(run[name] for run in runs), 2) for name in runs[0]}


async def _ratios() -> dict[str, float]:
    found: dict[str, float] = {}
    systems = (QuorateClients(), BareCluster())
    async with AsyncExitStack() as stack:
        for system in systems:
            await system.start(Path(stack.enter_context(tempfile.TemporaryDirectory())))
            stack.push_async_callback(system.stop)
        for via, call, callers in ROWS:
            bursts = {system: partial(_used_s, system, via, call, callers) for system in systems}
            ours, bare = (await paired_ratios.alternate(bursts, ROUNDS)).values()
            for side in ours[0]:
                ratio = paired_ratios.ratio(*([one[side] for one in each] for each in (ours, bare)))
                found[f"{NAME}, {side}, {via}: {call}, {callers} at once"] = ratio["value"]
    return found


async def _used_s(system: System, via: str, call: str, callers: int) -> dict[str, float]:
    """Run one burst. Return each side's processor time for a call, or nan after an error."""
    pids = {"caller": system.client.pid, "host": system.pids()[await system.leader()]}
    before = {side: cpu_s(pid) for side, pid in pids.items()}
    load = await burst(system, via, call=call, in_flight=callers, seconds=BURST_S)()
    calls = math.nan if load.errors or not load.calls else load.calls
    return {side: (cpu_s(pid) - before[side]) / calls for side, pid in pids.items()}
