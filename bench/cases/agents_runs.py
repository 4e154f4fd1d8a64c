"""Compares the cost of a durable step with a strong write and with DBOS.

A run is 20 sequential steps that each just return 100 bytes. The same generator makes the baseline
writes, also 20 in a row. A single caller runs on the leader, and many callers are spread over all
hosts.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from quorate.bench.cases.agents_calls import recorder
from quorate.bench.cases.agents_state import Case
from quorate.bench.cases.context import Context
from quorate.bench.load.closed_loop import Load, together
from quorate.bench.systems.agent_system import AgentSystem
from quorate.bench.systems.quorate_agents import AgentGroup

WRITE = "strong write"
OPS = {WRITE: "put", "strong turn": "strong", "step": "steps", "step that writes": "writing_steps"}
ONE, MANY = "one caller", "48 callers"
CALLERS = {ONE: 1, MANY: 48}
CASES = tuple(
    Case(f"{what}, {callers}", op, count)
    for callers, count in CALLERS.items()
    for what, op in OPS.items()
)


async def ask(context: Context) -> None:
    """Every case at every system that has it, `repetitions` times."""
    record = recorder(context, "agents_runs", CASES)
    plan = context.plan
    for _ in range(plan.repetitions):
        for kind in context.systems_for("steps"):
            async with context.unless_lost(kind), context.running(kind) as system:
                if isinstance(system, AgentGroup):
                    await system.make("stepper", CALLERS[MANY] // len(system.hosts))
                for case in (case for case in CASES if case.op in kind.ops):
                    run = partial(spread_load, system, "step_load", case.callers, op=case.op)
                    await run(seconds=plan.warmup_s)
                    before = await system.cpu()
                    load = await run(seconds=plan.seconds)
                    used_s = await system.cpu() - before
                    record(kind.name, case.name, load, used_s * 1e6 / load.ops)


async def spread_load(system: AgentSystem, command: str, callers: int, **fields: Any) -> Load:
    """Run a load with one caller on the leader, or with many callers on all hosts."""
    hosts = system.hosts[:callers]
    if callers == 1 and isinstance(system, AgentGroup):
        hosts = (await system.leader(),)
    fields["timeout_s"] = fields["seconds"] + system.command_timeout_s
    answers = await system.all(command, hosts, callers=callers // len(hosts), **fields)
    return together([Load.from_json(answer) for answer in answers])
