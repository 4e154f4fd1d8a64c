"""Compares LangGraph's steps per second on quorate, PostgreSQL and SQLite.

A graph is 20 nodes in a row that each append 100 bytes to a list, and runs in a new thread. Every
step waits until its checkpoint is on disk.
"""

from functools import partial

from quorate.bench import paired_ratios
from quorate.bench.cases.context import Context
from quorate.bench.load.closed_loop import summary_of
from quorate.bench.systems.langgraph import KINDS, LangGraphClient, LangGraphPostgres

CASES = {"one thread": (1, "step_vs_postgres"), "32 threads": (32, "steps_vs_postgres")}
"""The number of threads and the key of the ratio, by the name of the case."""


async def ask(context: Context) -> None:
    """Alternate between the checkpointers in both cases, and count the entries of a step."""
    plan, selected = context.plan, context.systems_for("graph")
    async with context.running_together(kind for kind in KINDS if kind in selected) as systems:
        for case, (threads, key) in CASES.items():
            sides = {
                name: partial(system.load_graphs, threads, plan.burst_s)
                for name, system in systems.items()
            }
            loads = await paired_ratios.alternate(sides, plan.pairs)
            for name, each in loads.items():
                row = {"system": name, "case": case} | summary_of(each)
                used_s, steps = sum(load.cpu_s for load in each), sum(load.ops for load in each)
                row["cpu_us_per_op"] = used_s * 1e6 / steps
                context.found.setdefault("langgraph", []).append(row)
                context.echo(f"{name}: {case}: {row['ops_per_s']:,.0f} steps/s")
            if {LangGraphClient.name, LangGraphPostgres.name} <= set(loads):
                pair = loads[LangGraphClient.name], loads[LangGraphPostgres.name]
                context.figures[key] = paired_ratios.ratio(*map(paired_ratios.rates, pair))
        if isinstance(client := systems.get(LangGraphClient.name), LangGraphClient):
            for key, blocking in (("step_entries", False), ("blocking_step_entries", True)):
                load = partial(client.load_graphs, 1, plan.seconds, blocking=blocking)
                counts = await client.counted(client.leader, load)
                context.figures[key] = {"value": counts["entries"]}
