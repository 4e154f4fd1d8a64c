"""Measures the latency and throughput of local and remote agent calls.

The systems alternate between repetitions, each in an empty folder. A caller waits for its answer
before calling again. A local agent is on the caller's host. In remote cases, a host calls the
agents of the other two.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, NamedTuple

from quorate.bench.cases.context import Context
from quorate.bench.load.closed_loop import Load, summary_of
from quorate.bench.report.summary_stats import median

CALLERS = 200


class Case(NamedTuple):
    """One row. If `agents` is 0, all agents are called."""

    name: str
    where: str
    callers: int
    agents: int = 0
    everywhere: bool = False
    """Whether callers run on all hosts instead of only the first."""


CASES = (
    Case("local ask, one caller", "local", 1),
    Case("local ask, 200 callers, many agents", "local", CALLERS),
    Case("local ask, 200 callers, one agent", "local", CALLERS, 1),
    Case("remote ask, one caller", "remote", 1),
    Case("remote ask, 200 callers on one host", "remote", CALLERS),
    Case("remote ask, 200 callers on all hosts", "remote", CALLERS, 0, everywhere=True),
)


async def ask(context: Context) -> None:
    """Every case, `repetitions` times."""
    record = recorder(context, "agents_calls", CASES)
    window = context.plan.window
    for _ in range(context.plan.repetitions):
        for kind in context.systems_for("ask"):
            async with context.unless_lost(kind), context.running(kind) as system:
                made = await system.make("echo")
                for case in CASES:
                    names = names_of(case, made)
                    before = await system.cpu()
                    load = await system.load_agents("ask", names, case.callers, window)
                    used_s = await system.cpu() - before
                    record(kind.name, case.name, load, cpu_us(used_s, load, window))


def names_of(case: Case, made: dict[str, list[str]]) -> dict[str, list[str]]:
    """Map each calling host to the agents that it calls."""
    callers = list(made) if case.everywhere else list(made)[:1]
    names: dict[str, list[str]] = {}
    for host in callers:
        hosts = [host] if case.where == "local" else [other for other in made if other != host]
        columns = zip(*(made[each] for each in hosts), strict=True)
        mixed = [name for column in columns for name in column]
        names[host] = mixed[: case.agents or None]
    return names


def cpu_us(used_s: float, load: Load, window: dict[str, float]) -> float:
    """Return the CPU microseconds per operation over all hosts, excluding the warm-up's share."""
    share = window["seconds"] / (window["seconds"] + window["warmup_s"])
    return used_s * share * 1e6 / load.ops if load.ops else math.nan


def recorder(
    context: Context, benchmark: str, cases: Any
) -> Callable[[str, str, Load, float], None]:
    """Return a function that adds a system's load for a case to the results of a benchmark."""
    loads: dict[tuple[str, str], list[Load]] = {}
    cpu: dict[tuple[str, str], list[float]] = {}

    def record(system: str, case: str, load: Load, cpu_us_per_op: float) -> None:
        loads.setdefault((system, case), []).append(load)
        cpu.setdefault((system, case), []).append(cpu_us_per_op)
        context.echo(f"{benchmark} {system}: {case}: {load.ops_per_s:,.0f}/s")
        keys = [(kind.name, each.name) for each in cases for kind in context.agent_systems]
        context.found[benchmark] = [
            row(*key, loads[key]) | {"cpu_us_per_op": median(cpu[key])}
            for key in keys
            if key in loads
        ]

    return record


def row(system: str, case: str, loads: list[Load]) -> dict[str, Any]:
    """One line of the result; latencies in microseconds."""
    return {"system": system, "case": case, **summary_of(loads)}
