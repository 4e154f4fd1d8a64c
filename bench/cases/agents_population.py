"""Measures the cost of starting many named agents, keeping them idle, and looking them up.

Each host starts its share concurrently, and the system places the agents. Each agent is then called
once, so that it has been in memory. Memory per agent is a host's growth after passivation, divided
by the total number of agents, because every host knows all names. A lookup resolves one name in one
process.
"""

from __future__ import annotations

from typing import Any

from quorate.bench.cases.context import Context
from quorate.bench.load.closed_loop import Load
from quorate.bench.systems.agent_system import AgentSystem
from quorate.bench.workers.usage import bytes_per_item

STARTS_IN_FLIGHT = 256
"""On each host."""
SPAWN_WITHIN_S = 900.0
PASSIVE_WITHIN_S = 60.0
KEPT_S = 2.0


async def ask(context: Context) -> None:
    """Once for every system."""
    for kind in context.systems_for("ask"):
        async with context.unless_lost(kind), context.running(kind) as system:
            row = await _one(context, system)
            context.found.setdefault("agents_names", []).append(row)


async def _one(context: Context, system: AgentSystem) -> dict[str, Any]:
    count = min(context.plan.named_agents, system.named_max_agents)
    hosts = system.hosts
    await system.make("sleeper", 1)  # keep one-time loading out of the cost per agent
    await system.all("settle", within_s=PASSIVE_WITHIN_S)
    before = {host: await system.memory(host) for host in hosts}
    started_s = await _spawn(system, count, wakes=False)
    answered_s = await _spawn(system, count, wakes=True)
    context.echo(
        f"agents {system.name}: {count:,} named agents started in {started_s:.1f} s, each asked "
        f"once in {answered_s:.1f} s"
    )
    active = {host: await system.memory(host) for host in hosts}
    left = await system.all("settle", within_s=PASSIVE_WITHIN_S, timeout_s=PASSIVE_WITHIN_S + 30)
    after = {host: await system.memory(host) for host in hosts}
    row: dict[str, Any] = {
        "system": system.name,
        "agents": count,
        "started_s": started_s,
        "answered_s": answered_s,
        "still_active": sum(one["active"] for one in left),
        **bytes_per_item(count, before, active, "started_"),
        **bytes_per_item(count, before, after, "passive_"),
    }
    load = Load.from_json(await _look_up(context, system, count))
    context.echo(
        f"agents {system.name}: {row['passive_bytes_host_max']:,.0f} bytes per passive agent on a "
        f"host, {load.ops_per_s:,.0f} look-ups/s"
    )
    look_up = {"per_s": load.ops_per_s, "p50_us": load.latency.percentile(50) / 1000}
    return {**row, "look_up": look_up}


async def _spawn(system: AgentSystem, count: int, *, wakes: bool) -> float:
    """Return the seconds until every host has started its share, or called it if `wakes`."""
    fields = {"prefix": "sleeper", "wakes": wakes, "in_flight": STARTS_IN_FLIGHT}
    return await system.create_items("spawn", 0, count, timeout_s=SPAWN_WITHIN_S, **fields)


async def _look_up(context: Context, system: AgentSystem, count: int) -> dict[str, Any]:
    return await system.call(
        system.hosts[0],
        "look_up",
        prefix="sleeper",
        count=count,
        warmup_s=min(KEPT_S, context.plan.warmup_s),
        seconds=context.plan.seconds,
    )
