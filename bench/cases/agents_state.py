"""Measures the throughput of agent turns that write state.

A turn is one call that puts 100 bytes and returns at the durability of its case. Callers on all
three hosts call local agents, as with sticky sessions. There are several agents per caller, because
the turns of one agent do not overlap.
"""

from __future__ import annotations

from typing import NamedTuple

from quorate.bench.cases.agents_calls import cpu_us, recorder
from quorate.bench.cases.context import Context

AGENTS_PER_HOST = 1000


class Case(NamedTuple):
    """One row. It runs on the systems that support `op`."""

    name: str
    op: str
    callers: int


CASES = (
    Case("strong turns, one caller", "strong", 1),
    Case("strong turns, 200 callers", "strong", 200),
    Case("strong turns, 1 024 callers", "strong", 1024),
    Case("eventual turns, 1 024 callers", "eventual", 1024),
    Case("stored turns, one caller", "stored", 1),
    Case("stored turns, 200 callers", "stored", 200),
    Case("stored turns, 1 024 callers", "stored", 1024),
)
""""strong" is synced to disk by a majority in quorate, and held in memory by a majority in casty.
"stored" is casty with its store.
"""


async def ask(context: Context) -> None:
    """Every case, `repetitions` times."""
    await ask_cases(context, "agents_state", CASES)


async def ask_cases(context: Context, question: str, cases: tuple[Case, ...]) -> None:
    """Run each case on every system that supports it, and store the rows under `question`."""
    record = recorder(context, question, cases)
    window = context.plan.window
    for _ in range(context.plan.repetitions):
        for kind in context.systems_for("ask"):
            here = [case for case in cases if case.op in kind.ops]
            if all(case.op == "ask" for case in here):  # `agents_calls` has those
                continue
            async with context.unless_lost(kind), context.running(kind) as system:
                made = await system.make("echo", AGENTS_PER_HOST)
                stores = any(case.op == "stored" for case in here)
                stored = await system.make("stored", AGENTS_PER_HOST) if stores else made
                for case in here:
                    names = stored if case.op == "stored" else made
                    names = {host: names[host] for host in list(names)[: case.callers]}
                    before = await system.cpu()
                    load = await system.load_agents(case.op, names, case.callers, window)
                    used_s = await system.cpu() - before
                    record(kind.name, case.name, load, cpu_us(used_s, load, window))
