"""Measures the CPU time and bytes per operation on the leader and on a follower, by cluster size.

The hosts are simulated, because one machine cannot run 64 busy processes without distorting them.
Each cluster has its own process, and the clusters alternate by the paired method.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from statistics import fmean
from typing import Any, NamedTuple

from quorate.bench import paired_ratios
from quorate.bench.cases.context import Context
from quorate.chaos.process.child import Child, python_command

SIMULATION_TIMEOUT_S = 1800.0
DIRECT = ("ask", "eventual turn")
"""These bypass the Raft group, so a learner does the same work for them as a voter."""
OPERATIONS = (*DIRECT, "strong turn", "step", "job")


class ClusterSize(NamedTuple):
    """A cluster of `hosts` members, of which `learners` do not vote."""

    hosts: int
    learners: int = 0


RATIOS = {
    "turn_64_vs_9": ("eventual turn", "total_cpu_us", ClusterSize(64), ClusterSize(9)),
    "job_learners_vs_3": ("job", "leader_cpu_us", ClusterSize(27, 22), ClusterSize(3)),
    "job_voters_vs_3": ("job", "leader_cpu_us", ClusterSize(27), ClusterSize(3)),
}


async def ask(context: Context) -> None:
    """Measure every operation in the clusters of the plan."""
    plan = context.plan
    sizes = [*map(ClusterSize, plan.simulated_hosts), ClusterSize(*plan.simulated_with_learners)]
    async with _simulation(context) as child:
        context.figures["commit_wait_ms"] = {"value": await _call(child, "commit_wait_ms")}
    async with AsyncExitStack() as stack:
        children = {size: await stack.enter_async_context(_simulation(context)) for size in sizes}
        await asyncio.gather(*(_call(children[size], "start", **size._asdict()) for size in sizes))
        for operation in OPERATIONS:
            # A step is in no ratio, and its burst is the longest.
            rounds = 1 if operation == "step" else plan.simulated_rounds
            chosen = [size for size in sizes if size.hosts <= plan.simulated_group_hosts_max]
            if operation in DIRECT:
                chosen = [size for size in sizes if not size.learners]
            for size in chosen:
                await _call(children[size], "prepare", operation=operation, bursts=rounds)
            sides = {size: partial(_call, children[size], "burst") for size in chosen}
            _record(context, operation, await paired_ratios.alternate(sides, rounds, warm_up=False))
            context.echo(f"scaling: {operation} measured")


def _record(
    context: Context, operation: str, bursts: dict[ClusterSize, list[dict[str, float]]]
) -> None:
    for size, each in bursts.items():
        means = {field: fmean(burst[field] for burst in each) for field in each[0]}
        row = {"operation": operation, **size._asdict(), **means}
        context.found.setdefault("scaling", []).append(row)
    for key, (divided, field, *sizes) in RATIOS.items():
        if divided == operation and all(size in bursts for size in sizes):
            above, below = ([burst[field] for burst in bursts[size]] for size in sizes)
            context.figures[key] = paired_ratios.ratio(above, below)


async def _call(child: Child, measurement: str, **arguments: Any) -> Any:
    return await child.call(measurement, SIMULATION_TIMEOUT_S, arguments=arguments)


@asynccontextmanager
async def _simulation(context: Context) -> AsyncGenerator[Child]:
    async with context.fresh_folder("simulated") as folder:
        command = python_command("quorate.bench.simulated")
        child = await Child.start("the simulation", command, log=folder / "stderr")
        try:
            yield child
        finally:
            await child.kill()
