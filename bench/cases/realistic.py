"""Measures long loads on two kinds of disk, and compares real values and a hot key with DBOS.

Each long load has a new cluster. The comparison is paired, and uses the slow disk.
"""

from functools import partial
from typing import Any, ClassVar

from quorate.bench import paired_ratios
from quorate.bench.cases import headline
from quorate.bench.cases.context import Context
from quorate.bench.load.closed_loop import Load, summary_of, together
from quorate.bench.report.lookup import OURS
from quorate.bench.systems.agent_system import AgentSystem
from quorate.bench.systems.base import Work
from quorate.bench.systems.dbos import DbosPostgres
from quorate.bench.systems.quorate_agents import AgentGroup
from quorate.bench.systems.slow_disk import slow_syncs

SYNC_MS = 3
LONG_LOADS = (
    headline.Case("Strong `kv.put`", "put", 1024),
    headline.Case("Linearizable `kv.get`", "get", 1024),
    headline.Case("Eventual store write", "put", 1024, "eventual"),
    headline.Case("Call to an agent (actor) on another host", "ask", 200),
    headline.Case("Job, from `put` to its result", "job", 192, "job"),
)
COMPARISONS = {
    "Three steps that pass on a 10 KB model": (3, 10, 1),
    "Three steps that pass on a 100 KB model": (3, 100, 1),
    "A run of one step": (1, 0, 1),
    "Runs of five steps, 48 callers": (5, 0, 48),
    "One counter, 48 callers": (0, 0, 48),
}
"""(steps, kilobytes, callers) by title."""


class OrderGroup(AgentGroup):
    command_set: ClassVar[str] = "orders:OrderCommands"


async def ask(context: Context) -> None:
    """Run the long loads on both disks, and the comparison if DBOS is among the systems."""
    context.found["realistic"] = {"loads": [], "dbos": []}
    await _long_loads(context, 0)
    with slow_syncs(SYNC_MS):
        await _long_loads(context, SYNC_MS)
        if DbosPostgres in context.systems_for("orders"):
            await _compare(context)


async def _long_loads(context: Context, sync_ms: int) -> None:
    plan = context.plan
    for case in LONG_LOADS:
        row: dict[str, object] = {"case": case.name, "sync_ms": sync_ms}
        async with context.running(headline.HeadlineGroup) as group:
            await group.prepare(case)
            for callers in (1, case.callers):
                where = "leader" if callers == 1 else "spread"
                work = Work(case.op, callers, where, plan.sustained_s, plan.warmup_s)
                row[where] = summary_of([await group.run(case, work)])
        context.found["realistic"]["loads"].append(row)
        context.echo(f"realistic: {case.name} with syncs delayed by {sync_ms} ms is done")


async def _compare(context: Context) -> None:
    plan = context.plan
    async with context.running(OrderGroup) as group, context.running(DbosPostgres) as dbos:
        for title, (steps, kilobytes, callers) in COMPARISONS.items():
            fields = {"seconds": plan.seconds, "steps": steps, "kilobytes": kilobytes}
            sides = {
                name: partial(_order_load, system, callers, **fields)
                for name, system in ((OURS, group), ("dbos", dbos))
            }
            loads = await paired_ratios.alternate(sides, plan.pairs)
            figures = paired_ratios.latencies if callers == 1 else paired_ratios.rates
            ratio = paired_ratios.ratio(figures(loads[OURS]), figures(loads["dbos"]))
            rows = {name: summary_of(each) | {"in_flight": callers} for name, each in loads.items()}
            context.found["realistic"]["dbos"].append({"case": title, "ratio": ratio, **rows})


async def _order_load(system: AgentSystem, callers: int, **fields: Any) -> Load:
    """Run a load with one caller on the leader, or with many callers on all hosts."""
    hosts = system.hosts[:callers]
    if callers == 1 and isinstance(system, AgentGroup):
        hosts = (await system.leader(),)
    fields["timeout_s"] = fields["seconds"] + system.command_timeout_s
    answers = await system.all("order_load", hosts, callers=callers // len(hosts), **fields)
    return together([Load.from_json(answer) for answer in answers])
