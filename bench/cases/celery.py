"""Compares Celery's tasks per second on quorate, and on Redis with `appendfsync always`."""

from functools import partial
from typing import Final

from quorate.bench import paired_ratios
from quorate.bench.cases.context import Context
from quorate.bench.load.closed_loop import summary_of
from quorate.bench.systems.base import Work
from quorate.bench.systems.celery import Celery, CeleryOnQuorate

RATIOS: Final = {1: "task_vs_redis", 192: "tasks_vs_redis"}
"""The key of the ratio, by the number of tasks in flight."""


async def ask(context: Context) -> None:
    """Alternate between the back ends with each number of callers, and count a task's work."""
    plan = context.plan
    kinds = (kind for kind in context.systems if "celery" in kind.only_for)
    async with context.running_together(kinds) as systems:
        for callers, key in RATIOS.items():
            work = Work("job", callers, "leader", plan.burst_s, 0.0)
            sides = {name: partial(system.load, work) for name, system in systems.items()}
            loads = await paired_ratios.alternate(sides, plan.pairs)
            for name, each in loads.items():
                row = {"system": name, "case": "task", "in_flight": callers} | summary_of(each)
                context.found.setdefault("celery", []).append(row)
                context.echo(f"celery: {name}, {callers}: {row['ops_per_s']:,.0f}/s")
            if len(loads) == 2:
                pair = loads[CeleryOnQuorate.name], loads[Celery.name]
                context.figures[key] = paired_ratios.ratio(*map(paired_ratios.rates, pair))
        if isinstance(group := systems.get(CeleryOnQuorate.name), CeleryOnQuorate):
            work = Work("job", 1, "leader", plan.seconds, 0.0)
            counts = await group.counted(await group.leader(), partial(group.load, work))
            context.figures["task_client_calls"] = {"value": counts["client_calls"]}
            context.figures["task_entries"] = {"value": counts["entries"]}
