"""Skips the idle time of a simulated cluster, so that days pass in seconds.

Skipped time passes for the application: its timers, the wall clocks and cluster time. It does not
pass for heartbeats, elections and leases, which therefore notice nothing. A skip jumps to just
before the application's next deadline, and simulates from there until the cluster is idle again.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator, Mapping
from types import FrameType
from typing import TYPE_CHECKING, Final

from quorate.chaos.virtual.time import APPLICATION_CLOCKS, Skip
from quorate.hosts.agents.runs.schedules import DUE

if TYPE_CHECKING:
    from quorate.chaos.virtual.world import World
    from quorate.hosts.host import Host
    from quorate.hosts.runtime.runtime import Runtime

IDLE_S: Final = 0.5
"""The cluster is idle if nothing has happened for this long."""
LEAD_S: Final = 1.2
"""A jump ends this long before a deadline, so that the leader first deletes what has expired."""
SIMULATED_MAX_S: Final = 3600.0
_LOOP: Final = ("asyncio.", "quorate.chaos.virtual.loop")
_PRODUCT: Final = ("quorate.core.", "quorate.hosts.", "quorate.consistency.")
_CLEANUPS: Final = (
    "LocalRuns._plan_rest",
    "RequestIdExpiry.",
    "TombstoneCollector.run",
    "BackgroundWork.within",
)
"""Periodic work that happens once after each jump."""
_WAITS: Final = re.compile(
    r"quorate\.(core\.(retry|background_calls|group\.(barriers|claims))|hosts\.(ai|user_code"
    r"|agents\.(health|messaging|runs)|queues\.handler_runner|topics\.members))"
)
"""The modules whose sleeps and timeouts are those of the application, such as a retry's delay."""
_RENEWALS: Final = ("TimeKeeper.", "Worker._renew")
"""Periodic work that ignores skipped time, although its module does not."""


def skip_of(frame: FrameType) -> Skip:
    """Return how a skip treats the timer that the code in `frame` is setting."""
    is_sleep = False
    while (module := frame.f_globals.get("__name__", "")).startswith(_LOOP) and frame.f_back:
        frame, is_sleep = frame.f_back, is_sleep or module.startswith("asyncio.")
    if not module.startswith(_PRODUCT):
        return Skip.STOPS
    if (function := frame.f_code.co_qualname).startswith(_CLEANUPS):
        return Skip.HASTENS
    is_awaited = (is_sleep and _WAITS.match(module)) or module in APPLICATION_CLOCKS
    return Skip.STOPS if is_awaited and not function.startswith(_RENEWALS) else Skip.IGNORES


async def skip_time(world: World, hosts: Mapping[str, Host], seconds: float) -> None:
    """Let `seconds` pass for the application. Raises `TimeoutError` if it is rarely idle."""
    loop, queue = asyncio.get_running_loop(), world.queue
    end, limit, is_idle = loop.time() + seconds, queue.now + SIMULATED_MAX_S, False
    # Leases ignore skipped time, so those of a host that has just failed must end first.
    settings = [host.settings for host in hosts.values()]
    failover_s = (max(s.session_lease_s, s.agent_lease_s) + 4 * s.election_max_s for s in settings)
    await asyncio.sleep(min(seconds, max(failover_s, default=0)))
    while (left_s := end - loop.time()) > 0:
        if queue.now > limit:
            raise TimeoutError(
                f"the skip has simulated {SIMULATED_MAX_S:g} s and has {left_s:.0f} s left, "
                "because the application is rarely idle: lengthen its sleeps, or skip in parts"
            )
        awake = (host for host in hosts.values() if world.machines[host.id].awake)
        runtimes = [host.runtime for host in awake if host.state == "running"]
        free_s = min(left_s, queue.next_stop_s(), *_stored_deadlines_s(runtimes))
        if is_idle and free_s > LEAD_S + IDLE_S:
            _jump(world, runtimes, free_s - LEAD_S)
            await asyncio.sleep(LEAD_S)
            is_idle = False
        else:
            before = _activity(runtimes)
            await asyncio.sleep(min(left_s, IDLE_S))
            is_idle = free_s > IDLE_S and _activity(runtimes) == before


def _stored_deadlines_s(runtimes: list[Runtime]) -> Iterator[float]:
    """Yield the seconds until the deadlines that hosts poll for, instead of setting a timer."""
    for runtime in runtimes:
        machine, now_ms = runtime.group.machine, runtime.group.time.now_ms()
        deadlines = [group.advance(now_ms) for group in runtime.topics.logs.groups.values()]
        if runtime.group.leads:
            deadlines += machine.next_deadline_ms(), machine.jobs.due_ms()
            deadlines += (
                int(row.key.split("*")[0], 16) for row in machine.kv_range(ns=DUE, limit=1)
            )
        yield from ((due_ms - now_ms) / 1000 for due_ms in deadlines if due_ms is not None)


def _activity(runtimes: list[Runtime]) -> list[object]:
    """Return a value that changes with every strong write and every turn."""
    return [
        (
            runtime.group.machine.revision,
            [agent.last_active for agent in runtime.agents.live.values()],
        )
        for runtime in runtimes
    ]


def _jump(world: World, runtimes: list[Runtime], seconds: float) -> None:
    world.queue.skip(seconds)
    for runtime in runtimes:
        # The workers could not extend their jobs meanwhile, as when commits are slow.
        runtime._queue_maintenance._takes.slow_at_ms = runtime.group.time.now_ms()  # pyright: ignore[reportPrivateUsage]
        for activation in runtime.agents.live.values():
            activation.last_active -= seconds
