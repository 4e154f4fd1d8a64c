"""Compares LangGraph's steps per second on quorate, PostgreSQL and SQLite.

A graph is 20 nodes in a row that each append 100 bytes to a list, and runs in a new thread. Every
step waits until its checkpoint is on disk. A system starts once, for all its repetitions.
"""

from __future__ import annotations

from quorate.bench.load.closed_loop import Load
from quorate.bench.questions.agents_calls import rows
from quorate.bench.questions.agents_state import Case
from quorate.bench.questions.base import Context
from quorate.bench.systems.langgraph import LangGraph

ONE, MANY = "one thread", "32 threads"
CASES = (Case(ONE, "graph", 1), Case(MANY, "graph", 32))
WINDOW_SHARE = 0.75
"""The share of the plan's window that a load takes. Graphs in progress then run to their end."""


async def ask(context: Context) -> None:
    """Measure both cases with every checkpointer."""
    loads: dict[tuple[str, str], list[Load]] = {}
    cpu: dict[tuple[str, str], list[float]] = {}
    plan = context.plan
    for kind in context.patient_with(context.agent_systems, "graph"):
        async with context.unless_lost(kind), context.running_agents(kind) as system:
            assert isinstance(system, LangGraph)
            await system.load_graphs(CASES[-1].callers, plan.brief["warmup_s"])
            for case in CASES * plan.repetitions:
                before = await system.cpu()
                load = await system.load_graphs(case.callers, plan.seconds * WINDOW_SHARE)
                used_s = await system.cpu() - before
                loads.setdefault((kind.name, case.name), []).append(load)
                cpu.setdefault((kind.name, case.name), []).append(used_s * 1e6 / load.ops)
                context.say(f"{kind.name}: {case.name}: {load.ops_per_s:,.0f} steps/s")
                context.found["langgraph"] = rows(context.agent_systems, CASES, loads, cpu)
