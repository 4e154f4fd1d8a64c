"""Measures the time from kill -9 of the leader until a survivor acknowledges a write.

The write must begin after the kill, on either survivor, and the survivors get no hint. The killed
host restarts and catches up before the next kill.
"""

import asyncio
import time

from quorate.bench.cases.context import Context
from quorate.bench.report.summary_stats import summary
from quorate.bench.systems.quorate_kv import QuorateGroup

WITHIN_S = 15.0
CATCH_UP_S = 30.0
PHASE_S = 0.3
"""Each kill is delayed by a random time up to this, so that it is independent of heartbeats."""


async def ask(context: Context) -> None:
    """Kill the leader again and again."""
    times_ms: list[float] = []
    async with context.running(QuorateGroup) as group:
        for _ in range(context.plan.kills):
            times_ms.append(await _one(group, context.rng.random() * PHASE_S))
            context.echo(f"failover {len(times_ms)}/{context.plan.kills}: {times_ms[-1]:.0f} ms")
            context.found["failover"] = {"kills": len(times_ms), "ms": summary(times_ms)}


async def _one(group: QuorateGroup, pause_s: float) -> float:
    leader = await group.leader()
    survivors = [host for host in group.hosts if host != leader]
    for host in survivors:
        await group.wait_caught_up(host, CATCH_UP_S)
    await asyncio.sleep(pause_s)
    began = time.monotonic_ns()
    group.children[leader].kill_nowait()
    answers = await group.all("first_write", survivors, within_s=WITHIN_S, timeout_s=WITHIN_S + 5)
    await group.kill_host(leader)
    await group.start_host(leader)
    await group.wait_caught_up(leader, CATCH_UP_S)
    return (min(answer["at_ns"] for answer in answers) - began) / 1e6
