"""Measures how the cost of an operation grows with the number of hosts, keys, names and agents.

Cost is CPU time per operation over all hosts, including the load generator. Unlike throughput, it
can be compared across sizes on a noisy machine.

One group is filled in steps and measured at each size, once the data is on all disks. Reads come
first, because writes leave background work. Memory is the growth per item, on the fullest host and
over all hosts. It is omitted for small sizes, where it is meaningless. A size that would not fit in
memory is skipped and reported.
"""

from __future__ import annotations

import math
from functools import partial
from typing import Any, NamedTuple

import psutil

from quorate.bench.cases.agents_calls import cpu_us
from quorate.bench.cases.context import Context
from quorate.bench.load.closed_loop import Load, summary_of
from quorate.bench.report.summary_stats import median, spread_percent
from quorate.bench.systems.quorate_growth import GrowthGroup
from quorate.bench.workers.growth import ASKED
from quorate.bench.workers.usage import bytes_per_item

VALUE_BYTES = 100
IN_FLIGHT = 64
"""The concurrency at each size, which is enough to saturate the host."""
FILL_IN_FLIGHT = 256
"""On each host."""
WRITES_IN_FLIGHT = 256
BYTES_FROM_ITEMS = 10_000
ROOM_RATIO = 1.5
"""A size is measured only if free memory is at least this multiple of what it needs."""
SETTLE_WITHIN_S = 120.0


class Item(NamedTuple):
    """A kind of item and its operations, as (operation, in flight). 0 in flight means bursts."""

    name: str
    uses: tuple[tuple[str, int], ...]


THINGS = (
    Item("keys", (("linearizable read", IN_FLIGHT), ("strong write", IN_FLIGHT))),
    Item("store", (("local read", 0), ("eventual write", IN_FLIGHT))),
    Item("names", (("look-up of a name", 0), ("registration", IN_FLIGHT))),
    Item("agents", (("look-up of an agent", 0), ("ask", IN_FLIGHT))),
)


async def ask(context: Context) -> None:
    """Vary the number of hosts, then grow each kind of item in a fresh group."""
    found: dict[str, Any] = {"hosts": [], "rows": [], "not_taken": []}
    context.found["growth"] = found
    for voters in context.plan.growth_voters:
        await _hosts(context, found, voters)
    for thing in THINGS:
        async with context.running(GrowthGroup) as group:
            await grow(context, group, thing, found)


# --- hosts ----------------------------------------------------------------------------------------


async def _hosts(context: Context, found: dict[str, Any], voters: int) -> None:
    """Measure a group with `voters` voters. The group of three also adds learners."""
    learners = context.plan.growth_learners if voters == 3 else ()
    async with context.running(partial(GrowthGroup, tuple("abcdefghi"[:voters]))) as group:
        await group.prepare(agents=False)
        for more in (0, *learners):
            while len(group.learners) < more:
                await group.add_learner()
            await writes_of(context, group, found)


async def writes_of(context: Context, group: GrowthGroup, found: dict[str, Any]) -> None:
    """Measure sequential and concurrent strong writes on the leader."""
    leader = await group.leader()
    one = await _measured(context, group, leader, "strong write", 1, BYTES_FROM_ITEMS)
    many = await _measured(
        context, group, leader, "strong write", WRITES_IN_FLIGHT, BYTES_FROM_ITEMS
    )
    row = {
        "voters": len(group.hosts),
        "learners": len(group.learners),
        "one_p50_us": one["p50_us"],
        "one_p99_us": one["p99_us"],
        **{key: many[key] for key in ("ops_per_s", "spread_percent", "cpu_us_per_op")},
        "errors": one["errors"] + many["errors"],
        "error": one["error"] or many["error"],
    }
    found["hosts"].append(row)
    context.echo(
        f"growth: {row['voters']} voters, {row['learners']} learners: "
        f"{row['one_p50_us'] / 1000:.2f} ms, {row['ops_per_s']:,.0f}/s"
    )


# --- items ----------------------------------------------------------------------------------------


async def grow(context: Context, group: GrowthGroup, thing: Item, found: dict[str, Any]) -> None:
    """Fill the group step by step; a row for each operation at each size."""
    await group.prepare(agents=thing.name == "agents")
    before, have, each_bytes = group.memory_mb(), 0, 0.0
    for size in context.plan.growth_sizes:
        needed = each_bytes * (size - have) * ROOM_RATIO
        free = psutil.virtual_memory().available
        if needed > free:
            text = (
                f"{size:,} {thing.name}: about {needed / ROOM_RATIO / 1e9:.1f} GB more, and "
                f"{free / 1e9:.1f} GB are free"
            )
            found["not_taken"].append(text)
            context.echo(f"growth: not taken: {text}")
            return
        seconds = await group.fill(
            thing.name, have, size - have, in_flight=FILL_IN_FLIGHT, value_bytes=VALUE_BYTES
        )
        per_s, have = (size - have) / seconds, size
        await _settled(group, thing)
        more = bytes_per_item(size, before, group.memory_mb())
        if size >= BYTES_FROM_ITEMS:
            each_bytes = max(0.0, more["bytes_all"])
        else:  # too few items to tell their memory from noise
            more = dict.fromkeys(more, math.nan)
        host = await group.leader()
        for op, in_flight in thing.uses:
            row = await _measured(context, group, host, op, in_flight, size)
            found["rows"].append({"thing": thing.name, "filled_per_s": per_s, **row, **more})
            context.echo(
                f"growth: {size:,} {thing.name}: {op}: {row['cpu_us_per_op']:.2f} us of processor, "
                f"{row['ops_per_s']:,.0f}/s"
            )


async def _settled(group: GrowthGroup, thing: Item) -> None:
    """Wait until all hosts have the data and idle agents are passivated."""
    for host in group.hosts:
        await group.wait_caught_up(host, SETTLE_WITHIN_S)
    if thing.name == "store":
        await group.even()
        await group.all("flush", timeout_s=SETTLE_WITHIN_S)
    if thing.name == "agents":
        await group.all("settle", active_max=ASKED, within_s=SETTLE_WITHIN_S)


async def _measured(
    context: Context, group: GrowthGroup, host: str, op: str, in_flight: int, count: int
) -> dict[str, Any]:
    """`repetitions` short loads of one operation as one row; latencies in microseconds."""
    window = context.plan.brief
    loads: list[Load] = []
    costs: list[float] = []
    for _ in range(context.plan.repetitions):
        load, used_s = await group.use(
            host, op=op, count=count, value_bytes=VALUE_BYTES, in_flight=in_flight, **window
        )
        loads.append(load)
        costs.append(cpu_us(used_s, load, window))
    found = summary_of(loads)
    return {
        "op": op,
        "items": count,
        "in_flight": in_flight,
        "cpu_us_per_op": median(costs),
        "cpu_us_per_op_each": costs,
        "spread_percent": spread_percent(found["ops_per_s_each"]),
        **found,
    }
