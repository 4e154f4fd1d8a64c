"""Measures how long a caller waits while an agent with 1 MB of state moves to another host.

One caller on a third host calls continuously. The pause of a move is the latency of the slowest
overlapping call. The state is first in `self.state`, which every host replicates, and then in the
object's memory, which must be transferred. Only systems that can move an agent on request take
part.
"""

from __future__ import annotations

from typing import Any

from quorate.bench.cases.context import Context
from quorate.bench.report.summary_stats import summary
from quorate.bench.systems.agent_system import AgentSystem
from quorate.chaos.process.errors import ChildFailed

STATE_BYTES = 1_000_000
REST_S = 0.05
MOVE_WITHIN_S = 20.0


async def ask(context: Context) -> None:
    """Move an agent back and forth with each kind of state."""
    for kind in context.agent_systems:
        if not kind.moves:
            continue
        async with context.unless_lost(kind), context.running(kind) as system:
            for where in ("store", "memory"):
                row = await _one(context, system, where)
                context.found.setdefault("agents_moves", []).append(row)


async def _one(context: Context, system: AgentSystem, where: str) -> dict[str, Any]:
    caller, first, second = system.hosts
    prefix, moves = f"heavy-{where}", context.plan.moves
    made = await system.call(first, "make", prefix=prefix, count=1)
    held = await system.call(first, "fill_state", name=made[0], where=where, size_bytes=STATE_BYTES)
    done = await system.call(
        caller,
        "moves",
        name=made[0],
        to=[(second, first)[n % 2] for n in range(moves)],
        rest_s=REST_S,
        within_s=MOVE_WITHIN_S,
        timeout_s=60.0 + moves * (MOVE_WITHIN_S + 2 * REST_S),
    )
    if held != STATE_BYTES:
        raise ChildFailed(f"the agent held {held} bytes, not {STATE_BYTES}")
    pauses = summary([ns / 1e6 for ns in done["pause_ns"]])
    context.echo(
        f"agents {system.name}: {moves} moves, 1 MB in {where}: pause p50 "
        f"{pauses['median']:.1f} ms, p99 {pauses['p99']:.1f} ms"
    )
    return {
        "system": system.name,
        "where": where,
        "state_bytes": STATE_BYTES,
        "moves": moves,
        "pause_ms": pauses,
        "call_ms": summary([ns / 1e6 for ns in done["call_ns"]]),
        "failures": done["failures"],
        "errors": done["errors"],
    }
