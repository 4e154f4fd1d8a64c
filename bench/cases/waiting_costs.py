"""Measures what waiting costs: idle clients, sleeping runs, idle workers and an idle leader.

The clients and the runs are all on the leader of three host processes, and the result is that
process's share of a core. Idle workers and the idle leader are measured in simulated clusters.
"""

from __future__ import annotations

import asyncio
import time
from typing import Any, ClassVar

from quorate.bench.cases.context import Context
from quorate.bench.cases.scaling import simulate
from quorate.bench.systems.quorate_http import HttpGroup
from quorate.bench.workers.usage import cpu_s
from quorate.chaos.process.child import Child, python_command

SETTLE_S = 2.0
WINDOW_S = 5.0
SETUP_TIMEOUT_S = 300.0
WORKER_HOSTS = 27


class WaitingGroup(HttpGroup):
    """Three hosts that accept clients and can start sleeping runs."""

    command_set: ClassVar[str] = "sleeping_runs:WaitingCommands"


async def ask(context: Context) -> None:
    """Measure each kind of waiting once."""
    plan = context.plan
    found: dict[str, Any] = context.found.setdefault("waiting", {})

    def record(name: str, count: int, value: float) -> None:
        found[name] = {"count": count, "value": value}
        context.echo(f"waiting: {name}, {count:,}: {value:.1f}")

    async with context.running(WaitingGroup) as group:
        leader = await group.leader()
        command = python_command("quorate.bench.workers.idle_clients")
        clients = await Child.start("clients", command, log=group.folder / "clients.stderr")
        try:
            fields = {"address": group.admins[leader], "count": plan.idle_clients}
            await clients.call("connect", SETUP_TIMEOUT_S, **fields)
            record("clients", plan.idle_clients, await _core_percent(context, group, leader))
        finally:
            await clients.kill()
    async with context.running(WaitingGroup) as group:
        leader = await group.leader()
        await group.call(leader, "start_naps", count=plan.sleeping_runs, timeout_s=SETUP_TIMEOUT_S)
        record("runs", plan.sleeping_runs, await _core_percent(context, group, leader))
    hosts = max(plan.simulated_hosts)
    record("leader", hosts, await simulate(context, "idle_leader_percent", hosts=hosts))
    hosts = min(hosts, WORKER_HOSTS)
    record("workers", hosts, await simulate(context, "commands_per_job", hosts=hosts))


async def _core_percent(context: Context, group: WaitingGroup, host: str) -> float:
    window_s = min(WINDOW_S, 5 * context.plan.seconds)
    await asyncio.sleep(min(SETTLE_S, window_s))
    pid = group.pids()[host]
    before, began = cpu_s(pid), time.monotonic()
    await asyncio.sleep(window_s)
    return 100 * (cpu_s(pid) - before) / (time.monotonic() - began)
