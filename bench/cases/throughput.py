"""Measures the throughput and latency of writes of 100 bytes.

Only one system runs at a time, each in an empty folder, and the systems alternate between
repetitions. Percentiles come from the merged histograms. Each repetition's percentiles are kept to
show the spread.
"""

from typing import Any

from quorate.bench.cases.context import Context
from quorate.bench.load.closed_loop import Load, summary_of
from quorate.bench.load.histogram import Histogram, merged
from quorate.bench.systems.base import Where, Work


def works(context: Context) -> list[Work]:
    """List the loads: each concurrency on the leader, 1 on a follower, the highest on all hosts."""
    plan = context.plan
    places: list[tuple[int, Where]] = [(n, "leader") for n in plan.in_flight]
    if 1 in plan.in_flight:
        places.insert(1, (1, "elsewhere"))
    if max(plan.in_flight) >= 3:
        places.append((max(plan.in_flight), "spread"))
    return [Work("put", n, where, plan.seconds, plan.warmup_s) for n, where in places]


async def ask(context: Context) -> None:
    """Run every load on every system that has keys."""
    systems = [kind for kind in context.systems if not kind.only_for]
    loads: dict[tuple[str, str], list[Load]] = {}
    planned = works(context)
    for repetition in range(context.plan.repetitions):
        for kind in systems:
            if kind not in context.systems:
                continue  # it failed to start earlier
            async with context.unless_lost(kind), context.running(kind) as system:
                for work in filter(system.offers, planned):
                    load = await system.load(work)
                    loads.setdefault((kind.name, work.name), []).append(load)
                    context.echo(
                        f"writes {repetition + 1}/{context.plan.repetitions} {kind.name}: "
                        f"{work.name}: {load.ops_per_s:,.0f}/s"
                    )
                    context.found["writes"] = [
                        row(system.name, each, loads[system.name, each.name])
                        for system in systems
                        for each in planned
                        if (system.name, each.name) in loads
                    ]


def row(system: str, work: Work, loads: list[Load]) -> dict[str, Any]:
    """One line of the result: latencies in microseconds, per-repetition values as lists."""
    each: list[Histogram] = [load.latency for load in loads]
    return {
        "system": system,
        "op": work.op,
        "in_flight": work.in_flight,
        "where": work.where,
        **summary_of(loads),
        "p50_us_each": [one.percentile(50) / 1000 for one in each],
        "p99_us_each": [one.percentile(99) / 1000 for one in each],
        "latency": merged(each).to_json(),
    }
