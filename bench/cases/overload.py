"""Measures goodput and latency when the offered load is below, at and far above the capacity.

Both workloads have a low capacity that does not depend on the CPU, so that the load generator can
offer ten times as much. Without Toxiproxy, the runner skips this benchmark.
"""

from typing import Any, ClassVar

from quorate.bench.cases.context import Context
from quorate.bench.load.closed_loop import Load
from quorate.bench.report.lookup import divided
from quorate.bench.systems.processes import load_timeout_s
from quorate.bench.systems.proxied_links import ProxiedLinks
from quorate.bench.systems.quorate_stores import ProbeGroup
from quorate.chaos.live.cluster.links import Condition

IN_FLIGHT = {"kv.put": 256, "agent call": 16}
"""The calls in each closed loop: enough to leave no idle time, and far from missing a deadline."""
LINK_KB_PER_S = 2_500
WINDOW_RATIO = 0.5
"""The window relative to the warm-up. In a full run, it is as long as the default deadline."""


class OverloadGroup(ProbeGroup):
    """Three hosts that are connected through Toxiproxy."""

    command_set: ClassVar[str] = "overload:OverloadCommands"

    def __init__(self) -> None:
        super().__init__(links=ProxiedLinks)


async def ask(context: Context) -> None:
    """Measure the capacity of each operation, and then offer each multiple of it once.

    Args:
        context: The run, which receives one row per load.
    """
    plan = context.plan
    rows: list[dict[str, Any]] = context.found.setdefault("overload", {"rows": []})["rows"]
    for operation, in_flight in IN_FLIGHT.items():
        closed = await _load(context, operation, 2 * plan.warmup_s, in_flight=in_flight)
        capacity = Load.from_json(closed).ops_per_s
        for factor in plan.overload_factors:
            load = await _load(context, operation, plan.overload_warmup_s, per_s=factor * capacity)
            rows.append({"operation": operation, "factor": factor, **relative_to(capacity, load)})
            context.echo(f"overload: {operation}, {factor:g} times: {load['ops_per_s']:,.0f}/s")


async def _load(context: Context, operation: str, warmup_s: float, **fields: float) -> Any:
    """Run one load from a follower of a new cluster, so that it inherits no backlog."""
    async with context.running(OverloadGroup) as group:
        await group.set_links(Condition("narrow", rate_kb_s=LINK_KB_PER_S))
        leader = await group.leader()
        caller, agent_host = (host for host in group.hosts if host != leader)
        seconds = max(context.plan.seconds, WINDOW_RATIO * context.plan.overload_warmup_s)
        window = {"warmup_s": warmup_s, "seconds": seconds}
        command = {"operation": operation, "agent_host": agent_host, "window": window, **fields}
        return await group.call(caller, "overload", timeout_s=load_timeout_s(window), **command)


def relative_to(capacity_per_s: float, load: dict[str, Any]) -> dict[str, Any]:
    """Add the relative figures to the result of an open loop.

    Args:
        capacity_per_s: The throughput of the closed loop.
        load: The result of `offer`.

    Returns:
        The result with its ratios. `overloaded_percent` is nan if no call failed.
    """
    return load | {
        "capacity_per_s": capacity_per_s,
        "offered_ratio": divided(load["offered_per_s"], capacity_per_s),
        "goodput_percent": 100 * divided(load["ops_per_s"], capacity_per_s),
        "overloaded_percent": 100 * divided(load["overloaded"], sum(load["failures"].values())),
    }
