"""Measures anti-entropy repair between two hosts with a million keys, a thousand of them different.

The unmeasured setup loads the same states into both hosts as an exchange would: merged, logged,
synced and flushed. Each host has the newer version of half the differing keys. One digest exchange
is then measured: the time until it is complete and durable on both sides, and all bytes sent
meanwhile, including heartbeats.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from quorate.bench.cases.context import Context
from quorate.bench.systems.quorate_stores import StoreGroup
from quorate.chaos.process.errors import ChildFailed

WRITER = 7
TEXT = "." * 80
LOAD_WITHIN_S = 1800.0


async def ask(context: Context) -> None:
    """Load, make different, repair."""
    keys, differing = context.plan.repair_keys, context.plan.repair_differing
    async with context.running(partial(StoreGroup, ("a", "b"))) as group:
        await group.open(0, len(TEXT))
        fields: dict[str, Any] = {"actor": WRITER, "text": TEXT, "timeout_s": LOAD_WITHIN_S}
        await group.all("load_states", first=0, count=keys, step=1, generation=0, **fields)
        await group.same_content()
        context.echo(f"repair: {keys:,} keys are on both hosts")
        step = max(1, keys // differing)
        each: dict[str, Any] = {
            "count": differing // 2,
            "step": 2 * step,
            "generation": 1,
            **fields,
        }
        await group.children["a"].call("load_states", first=0, **each)
        await group.children["b"].call("load_states", first=step, **each)
        row = await _repair(group)
        context.found["repair"] = {"keys": keys, "differing": differing, **row}
        context.echo(f"repair: {row['took_s']:.2f} s, {row['bytes_sent'] / 1e3:,.0f} kB")


async def _repair(group: StoreGroup) -> dict[str, float]:
    before = await group.all("wire")
    report = await group.children["a"].call("repair", peer="b", timeout_s=120.0)
    after = await group.all("wire")
    await group.same_content()
    complete, reason = report.pop("complete"), report.pop("why")
    if not complete:
        raise ChildFailed(f"the exchange was not complete: {reason}")
    sent = [row["sent"] - old["sent"] for row, old in zip(after, before, strict=True)]
    return report | {"bytes_sent": sum(sent), "bytes_asking": sent[0], "bytes_asked": sent[1]}
