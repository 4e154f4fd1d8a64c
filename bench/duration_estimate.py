"""Roughly estimates the duration of a benchmark run from its plan. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from quorate.bench.cases import about_agents, op_of
from quorate.bench.plan import Plan
from quorate.bench.systems import AGENT_SYSTEMS

START_S = 3.0
"""Time to start and stop three processes."""
LOADS = 5
CASES = 20
HEADLINE_WINDOWS = 16
SIMULATED_S_PER_HOST = 1.5
WINDOWS_ELSEWHERE = 12
"""The number of windows assumed for a benchmark that has no formula here."""
AGENT_CASES = 10
DELIVERY_CASES = 12
REPLAY_S_PER_ENTRY = 120 / 1_000_000
COPY_S_PER_BYTE = 90 / 1_000_000_000
REPAIR_S_PER_KEY = 60 / 1_000_000
KILL_S = 2.0
KILL_OF_AGENTS_S = 25.0
START_S_PER_AGENT = 40 / 100_000
GROWTH_S_PER_ITEM = 480 / 1_111_000
"""Time to add one key, one store key, one name and one agent."""
GROWTH_HOSTS_S = 20.0
"""Time for each group size."""


def minutes(
    plan: Plan, questions: Sequence[str], systems: Collection[str], agent_systems: Collection[str]
) -> float:
    """Estimate the minutes needed to run these benchmarks on these systems."""
    total_s = 0.0
    for question in questions:
        able = [name for name in agent_systems if op_of(question) in AGENT_SYSTEMS[name].ops]
        count = len(able if about_agents(question) else systems)
        total_s += seconds_of(plan, question, max(1, count))
    return total_s / 60


def seconds_of(plan: Plan, question: str, systems: int) -> float:
    """Estimate the seconds needed for one benchmark."""
    window_s = plan.seconds + plan.warmup_s
    each_s = systems * plan.repetitions
    sums = {
        "headline": 4 * START_S + plan.repetitions * HEADLINE_WINDOWS * window_s,
        "realistic": 10 * (START_S + 2 * plan.sustained_s + plan.pairs * plan.seconds),
        "waiting": 2 * (START_S + 7 * min(1.0, plan.seconds)) + max(plan.simulated_hosts) / 2,
        "scaling": sum(plan.simulated_hosts) * SIMULATED_S_PER_HOST,
        "writes": each_s * (START_S + LOADS * window_s),
        "reads": each_s * (2 * START_S + LOADS * window_s),
        "idle": systems * (START_S + plan.idle_s),
        "failover": START_S + plan.kills * KILL_S,
        "transfer": START_S + plan.transfers * 0.3,
        "restart": START_S + plan.log_entries * REPLAY_S_PER_ENTRY,
        "catch_up": START_S + plan.behind_bytes * COPY_S_PER_BYTE,
        "levels": plan.repetitions * (START_S + CASES * window_s),
        "lag": plan.repetitions * (START_S + window_s),
        "repair": START_S + plan.repair_keys * REPAIR_S_PER_KEY,
        "heal": plan.heals * (START_S + plan.cut_s),
        "overload": 2 * len(plan.overload_factors) * (plan.overload_warmup_s + 3 * window_s),
        "growth": GROWTH_HOSTS_S * len((*plan.growth_voters, *plan.growth_learners))
        + sum(plan.growth_sizes) * GROWTH_S_PER_ITEM,
        "agents_names": systems * (START_S + plan.named_agents * START_S_PER_AGENT),
        "agents_moves": 2 * START_S + plan.moves * 0.3,
        "agents_failover": systems * (START_S + plan.agent_kills * KILL_OF_AGENTS_S),
        "agents_calls": each_s * (START_S + AGENT_CASES * window_s),
        "agents_state": each_s * (START_S + AGENT_CASES * window_s),
        "agents_runs": each_s * (START_S + AGENT_CASES * window_s),
        "langgraph": systems * (2 * START_S + 2 * plan.pairs * plan.burst_s),
        "agents_delivery": plan.repetitions * (START_S + DELIVERY_CASES * window_s),
    }
    return sums.get(question, START_S + WINDOWS_ELSEWHERE * window_s)
