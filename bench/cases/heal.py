"""Measures how long hosts take to converge after a network partition heals.

Relays silently separate one host from the other two, for longer than the link timeout. Both sides
write during the partition. The time runs from the heal until everything that was durable on any
host is durable on all. The hosts must then hold identical data.
"""

from __future__ import annotations

import asyncio
import time
from functools import partial

from quorate.bench.cases.context import Context
from quorate.bench.report.summary_stats import summary
from quorate.bench.systems.quorate_stores import StoreGroup
from quorate.chaos.live.cluster.relay import RelayLinks
from quorate.chaos.process.child import COMMAND_S

KEYS = 2_000
VALUE_BYTES = 100
WRITES = 1_000
"""Writes per host during the partition. The keys of neighbouring hosts overlap by half."""


async def ask(context: Context) -> None:
    """Partition and heal repeatedly, isolating a different host each time."""
    times_s: list[float] = []
    async with context.running(partial(StoreGroup, links=RelayLinks)) as group:
        assert group.links is not None
        await group.open(KEYS, VALUE_BYTES)
        for n in range(context.plan.heals):
            minority = group.hosts[n % len(group.hosts)]
            await group.links.partition({minority})
            until = time.monotonic() + context.plan.cut_s
            ranges = {host: {"first": at * WRITES // 2} for at, host in enumerate(group.hosts)}
            await group.each("values", ranges, count=WRITES, timeout_s=COMMAND_S)
            await asyncio.sleep(max(0.0, until - time.monotonic()))
            before = await group.positions()
            healed_ns = time.monotonic_ns()
            await group.links.heal()
            times_s.append(await group.even(healed_ns, before))
            await group.same_content()
            context.echo(f"heal {n + 1}: converged after {times_s[-1]:.2f} s")
            context.found["heal"] = {
                "heals": len(times_s),
                "cut_s": context.plan.cut_s,
                "writes": WRITES * len(group.hosts),
                "s": summary(times_s),
            }
