"""Roughly estimates the duration of a benchmark run from its plan. No I/O."""

from collections.abc import Collection, Sequence

from quorate.bench.cases import AGENT_OPS, about_agents, client_calls
from quorate.bench.plan import Plan
from quorate.bench.systems import AGENT_SYSTEMS

START_S = 3.0
"""Time to start and stop three processes."""
LOADS = 5
HEADLINE_WINDOWS = 16
SIMULATED_S_PER_HOST = 1.5
WINDOWS_ELSEWHERE = 12
"""The number of windows assumed for a benchmark that has no formula here."""
KILL_S = 2.0
KILL_OF_AGENTS_S = 25.0


def minutes(
    plan: Plan, questions: Sequence[str], systems: Collection[str], agent_systems: Collection[str]
) -> float:
    """Estimate the minutes needed to run these benchmarks on these systems."""
    total_s = 0.0
    for question in questions:
        able = [
            name for name in agent_systems if AGENT_OPS.get(question) in AGENT_SYSTEMS[name].ops
        ]
        count = len(able if about_agents(question) else systems)
        total_s += seconds_of(plan, question, max(1, count))
    return total_s / 60


def seconds_of(plan: Plan, question: str, systems: int) -> float:
    """Estimate the seconds needed for one benchmark."""
    window_s = plan.seconds + plan.warmup_s
    sums = {
        "headline": 4 * START_S + plan.repetitions * HEADLINE_WINDOWS * window_s,
        "client_calls": len(client_calls.ROWS)
        * systems
        * (plan.pairs + 3)
        * client_calls.BURST_MAX_S,
        "realistic": 10 * (START_S + 2 * plan.sustained_s + plan.pairs * plan.seconds),
        "scaling": sum(plan.simulated_hosts) * SIMULATED_S_PER_HOST,
        "writes": systems * plan.repetitions * (START_S + LOADS * window_s),
        "failover": START_S + plan.kills * KILL_S,
        "overload": 2 * len(plan.overload_factors) * (plan.overload_warmup_s + 3 * window_s),
        "agents_failover": systems * (START_S + plan.agent_kills * KILL_OF_AGENTS_S),
        "langgraph": systems * (2 * START_S + 2 * plan.pairs * plan.burst_s),
    }
    return sums.get(question, START_S + WINDOWS_ELSEWHERE * window_s)
