"""Measures how long writes are unavailable during a leadership transfer.

The time runs from the command until the former leader gets a write acknowledged in a later term.
The duration of the transfer call is recorded too.
"""

from __future__ import annotations

import asyncio
import time

from quorate.bench.cases.context import Context
from quorate.bench.report.summary_stats import summary
from quorate.bench.systems.quorate_kv import QuorateGroup

WITHIN_S = 10.0
CATCH_UP_S = 30.0


async def ask(context: Context) -> None:
    """Transfer leadership repeatedly."""
    until_write_ms: list[float] = []
    call_ms: list[float] = []
    async with context.running(QuorateGroup) as group:
        for n in range(context.plan.transfers):
            write, call = await _one(group, n)
            until_write_ms.append(write)
            call_ms.append(call)
            context.echo(f"transfer {n + 1}/{context.plan.transfers}: {write:.0f} ms")
            context.found["transfer"] = {
                "transfers": n + 1,
                "until_write_ms": summary(until_write_ms),
                "call_ms": summary(call_ms),
            }


async def _one(group: QuorateGroup, n: int) -> tuple[float, float]:
    leader = await group.leader()
    others = [host for host in group.hosts if host != leader]
    to = others[n % len(others)]
    await group.wait_caught_up(to, CATCH_UP_S)
    term = (await group.status(leader))["term"]
    child = group.children[leader]
    began = time.monotonic_ns()
    write, call = await asyncio.gather(
        child.call("first_write", within_s=WITHIN_S, above_term=term, timeout_s=WITHIN_S + 5),
        child.call("transfer", to=to, timeout_s=WITHIN_S + 5),
    )
    return (write["at_ns"] - began) / 1e6, call["call_ns"] / 1e6
