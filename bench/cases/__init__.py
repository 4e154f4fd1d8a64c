"""The benchmarks, which the code calls questions, in the sequence in which they run."""

from __future__ import annotations

from quorate.bench.cases import (
    agents_calls,
    agents_delivery,
    agents_failover,
    agents_moves,
    agents_population,
    agents_runs,
    agents_state,
    catch_up,
    celery,
    disk_and_network,
    failover,
    growth,
    headline,
    heal,
    http_clients,
    idle,
    langgraph,
    leadership_transfer,
    levels,
    network_latency,
    open_loop_latency,
    overload,
    partition,
    realistic,
    repair,
    replication_lag,
    restart,
    scaling,
    staleness,
    throughput,
    topics,
    value_sizes,
    waiting_costs,
)
from quorate.bench.cases.context import Ask
from quorate.bench.systems.base import System
from quorate.bench.systems.quorate_kv import QuorateGroup
from quorate.bench.systems.redis import Redis

QUESTIONS: dict[str, Ask] = {
    "headline": headline.ask,
    "waiting": waiting_costs.ask,
    "scaling": scaling.ask,
    "writes": throughput.writes,
    "reads": throughput.reads,
    "idle": idle.ask,
    "failover": failover.ask,
    "transfer": leadership_transfer.ask,
    "restart": restart.ask,
    "catch_up": catch_up.ask,
    "levels": levels.ask,
    "lag": replication_lag.ask,
    "repair": repair.ask,
    "heal": heal.ask,
    "delays": network_latency.ask,
    "partition": partition.ask,
    "staleness": staleness.ask,
    "paced": open_loop_latency.ask,
    "overload": overload.ask,
    "bytes": disk_and_network.ask,
    "growth": growth.ask,
    "sizes": value_sizes.ask,
    "clients": http_clients.ask,
    "topics": topics.ask,
    "celery": celery.ask,
    "agents_calls": agents_calls.ask,
    "agents_state": agents_state.ask,
    "agents_delivery": agents_delivery.ask,
    "agents_runs": agents_runs.ask,
    "agents_names": agents_population.ask,
    "agents_moves": agents_moves.ask,
    "agents_failover": agents_failover.ask,
    "langgraph": langgraph.ask,
    "realistic": realistic.ask,
}
"""Maps a benchmark's name to the function that runs it."""

TOGETHER: dict[str, tuple[str, ...]] = {
    "agents": tuple(name for name in QUESTIONS if name.startswith("agents_")),
}
"""Names for sets of benchmarks."""


def about_agents(question: str) -> bool:
    """Return whether the benchmark runs on agent systems rather than key-value systems."""
    return question in (*TOGETHER["agents"], "langgraph", "realistic")


def measures(question: str, kind: type[System]) -> bool:
    """Return whether the benchmark runs on this key-value system."""
    if kind is QuorateGroup:
        return not about_agents(question) and question != "celery"
    if kind.only_for:
        return question in kind.only_for
    if question == "headline":
        return kind.name in headline.PEERS
    if question == "topics":
        return kind is Redis
    return question in ("writes", "clients") or (question in ("reads", "idle") and not kind.variant)


def op_of(question: str) -> str:
    """Return the operation that an agent system must support to run the benchmark."""
    return {"agents_runs": "steps", "langgraph": "graph", "realistic": "orders"}.get(
        question, "ask"
    )
