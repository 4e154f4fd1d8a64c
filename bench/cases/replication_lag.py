"""Measures replication lag at half the target write throughput.

All hosts write at a fixed rate, whether or not they keep up. Lag runs from just before the write
call until another host can read the value, so it includes the writer's disk. All times come from
the machine's monotonic clock.
"""

from __future__ import annotations

from typing import Any

from quorate.bench.cases.context import Context
from quorate.bench.cases.levels import KEYS, VALUE_BYTES
from quorate.bench.load.closed_loop import Load, together
from quorate.bench.load.histogram import merged
from quorate.bench.systems.processes import load_timeout_s
from quorate.bench.systems.quorate_stores import StoreGroup

PROBE_EVERY = 20


async def ask(context: Context) -> None:
    """Run one load per repetition and merge the histograms."""
    seen: list[Load] = []
    written: list[Load] = []
    missed = late = 0
    plan = context.plan
    for _ in range(plan.repetitions):
        async with context.running(StoreGroup) as group:
            await group.open(KEYS, VALUE_BYTES)
            await group.all("lag_watch", warmup_s=plan.warmup_s)
            rows = await group.all(
                "lag_load",
                group.hosts,
                timeout_s=load_timeout_s(plan.window),
                per_s=plan.lag_per_s / len(group.hosts),
                probe_every=PROBE_EVERY,
                **plan.window,
            )
            written.append(together([Load.from_json(row) for row in rows]))
            missed += sum(row["missed"] for row in rows)
            late += sum(row["late"] for row in rows)
            behind_s = await group.even()
            seen += [Load.from_json(row) for row in await group.all("lags")]
            lag = merged(load.latency for load in seen)
            acknowledged = merged(load.latency for load in written)
            found: dict[str, Any] = {
                "per_s": plan.lag_per_s,
                "acknowledged_per_s": (sum(load.ops for load in written) - late)
                / sum(load.window_s for load in written),
                "missed": missed,
                "errors": sum(load.errors for load in written),
                "probes": sum(load.ops for load in seen),
                "behind_s": behind_s,
            }
            for percent in (50, 99):
                found[f"lag_p{percent}_ms"] = lag.percentile(percent) / 1e6
                found[f"write_p{percent}_ms"] = acknowledged.percentile(percent) / 1e6
            context.found["lag"] = found
            context.echo(
                f"lag at {plan.lag_per_s:,}/s: p50 {found['lag_p50_ms']:.1f} ms, "
                f"p99 {found['lag_p99_ms']:.1f} ms"
            )
