"""The benchmarks, which the code calls questions, in the sequence in which they run."""

from quorate.bench.cases import (
    agents_failover,
    celery,
    client_calls,
    failover,
    headline,
    langgraph,
    overload,
    realistic,
    scaling,
    throughput,
)
from quorate.bench.cases.context import Ask
from quorate.bench.systems.base import System
from quorate.bench.systems.quorate_kv import QuorateGroup

QUESTIONS: dict[str, Ask] = {
    "headline": headline.ask,
    "client_calls": client_calls.ask,
    "scaling": scaling.ask,
    "writes": throughput.ask,
    "failover": failover.ask,
    "overload": overload.ask,
    "celery": celery.ask,
    "agents_failover": agents_failover.ask,
    "langgraph": langgraph.ask,
    "realistic": realistic.ask,
}
"""Maps a benchmark's name to the function that runs it."""


AGENT_OPS = {"agents_failover": "ask", "langgraph": "graph", "realistic": "orders"}
"""The operation that an agent system must support to run each benchmark of agents."""


def about_agents(question: str) -> bool:
    """Return whether the benchmark runs on agent systems rather than key-value systems."""
    return question in AGENT_OPS


def measures(question: str, kind: type[System]) -> bool:
    """Return whether the benchmark runs on this key-value system."""
    if kind is QuorateGroup:
        return not about_agents(question) and question not in ("celery", "client_calls")
    if kind.only_for:
        return question in kind.only_for
    if question == "headline":
        return kind.name in headline.PEERS
    return question == "writes"
