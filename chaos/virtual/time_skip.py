"""Skips the idle time of a simulated cluster, so that days pass in seconds.

Skipped time passes for the application: its timers, the wall clocks and cluster time. It does not
pass for heartbeats, elections and held leases, which therefore notice nothing. A skip jumps to just
before the application's next deadline, and simulates from there until the cluster is idle again.
"""
# pyright: reportPrivateUsage=false

import asyncio
from collections.abc import Iterator, Mapping
from functools import cache
from heapq import heappush
from types import FrameType
from typing import TYPE_CHECKING, Any, Final

from quorate.chaos.virtual.processes import PRODUCT_MODULES
from quorate.chaos.virtual.time import APPLICATION_CLOCKS, SkipEffect
from quorate.core.calls.retry import Backoff
from quorate.hosts.runs.schedules import DUE
from quorate.hosts.testing.cluster_programs import LOOP_MODULES

if TYPE_CHECKING:
    from quorate.chaos.virtual.world import World
    from quorate.hosts.node.host import Host
    from quorate.hosts.node.runtime.runtime import Runtime

IDLE_S: Final = 0.5
"""The cluster is idle if nothing has happened for this long."""
LEAD_S: Final = 1.2
"""A jump ends this long before a deadline, so that the leader first deletes what has expired."""
SIMULATED_MAX_S: Final = 3600.0
_CLEANUPS: Final = (
    "LocalRuns._plan_rest",
    "RequestIdExpiry.",
    "TombstoneCollector.run",
    "BackgroundWork.within",
    "Worker.",
)
"""Periodic work that happens once after each jump."""
APPLICATION_WAITS: Final = (
    "quorate.core.calls.background_calls",
    "quorate.core.calls.retry",
    "quorate.core.coordination.barriers",
    "quorate.core.coordination.claims",
    "quorate.hosts.agents.health",
    "quorate.hosts.agents.messaging",
    "quorate.hosts.ai",
    "quorate.hosts.queues.handler_runner",
    "quorate.hosts.runs",
    "quorate.hosts.topics.members",
    "quorate.hosts.user_code",
)
"""The modules whose sleeps and timeouts are those of the application, such as a retry's delay."""
Takes = dict[object, int]
"""When each take of a job expires, in cluster time."""


def skip_of(frame: FrameType) -> SkipEffect:
    """Return how a skip treats the timer that the code in `frame` is setting."""
    is_sleep = False
    while (module := frame.f_globals.get("__name__", "")).startswith(LOOP_MODULES) and frame.f_back:
        frame, is_sleep = frame.f_back, is_sleep or module.startswith("asyncio.")
    code = frame.f_code
    if code is Backoff.__aexit__.__code__ and frame.f_back:  # it sleeps for its caller
        module, code = frame.f_back.f_globals.get("__name__", ""), frame.f_back.f_code
    return _skip_in(module, code.co_qualname, is_sleep)


@cache
def _skip_in(module: str, function: str, is_sleep: bool) -> SkipEffect:
    if not module.startswith(PRODUCT_MODULES):
        return SkipEffect.STOPS
    if function.startswith(_CLEANUPS):
        return SkipEffect.HASTENS
    is_awaited = (is_sleep and module.startswith(APPLICATION_WAITS)) or module in APPLICATION_CLOCKS
    return (
        SkipEffect.STOPS
        if is_awaited and not function.startswith("TimeKeeper.")
        else SkipEffect.IGNORES
    )


async def skip_time(world: World, hosts: Mapping[str, Host], seconds: float) -> None:
    """Let `seconds` pass for the application. Raises `TimeoutError` if it is rarely idle."""
    loop, queue = asyncio.get_running_loop(), world.queue
    end, limit, is_idle = loop.time() + seconds, queue.now + SIMULATED_MAX_S, False
    faults, takes_at_jump = None, Takes()
    while (left_s := end - loop.time()) > 0:
        if queue.now > limit:
            raise TimeoutError(
                f"the skip has simulated {SIMULATED_MAX_S:g} s and has {left_s:.0f} s left, "
                "because the application is rarely idle: lengthen its sleeps, skip in parts, or "
                "heal the faults under which it retries"
            )
        awake = (host for host in hosts.values() if world.machines[host.id].awake)
        runtimes = [host.runtime for host in awake if host.state == "running"]
        before, faults = faults, (runtimes, [link.up for link in world.network.links.values()])
        free_s = min(left_s, queue.next_stop_s(), *_stored_deadlines_s(runtimes, takes_at_jump))
        if faults != before:  # a host that is cut off needs this long to give up its leases
            await asyncio.sleep(min(left_s, max(map(_failover_s, runtimes), default=IDLE_S)))
            is_idle, takes_at_jump = False, Takes()
        elif is_idle and free_s > LEAD_S + IDLE_S:
            takes_at_jump = _takes(runtimes)
            _jump(world, runtimes, free_s - LEAD_S)
            await asyncio.sleep(LEAD_S)
            is_idle = False
        else:
            activity = _activity(runtimes)
            await asyncio.sleep(min(left_s, IDLE_S))
            is_idle = free_s > IDLE_S and _activity(runtimes) == activity


def _failover_s(runtime: Runtime) -> float:
    settings = runtime.settings
    return max(settings.session_lease_s, settings.agent_lease_s) + 4 * settings.election_max_s


def _stored_deadlines_s(runtimes: list[Runtime], takes_at_jump: Takes) -> Iterator[float]:
    """Yield the seconds until the deadlines that have no timer of the application."""
    for runtime in runtimes:
        machine, now_ms = runtime.group.machine, runtime.group.time.now_ms()
        deadlines = [group.advance(now_ms) for group in runtime.topics.logs.groups.values()]
        if runtime.group.leads:
            deadlines += machine.next_deadline_ms(), machine.jobs.due_ms()
            schedules = machine.kv_range(ns=DUE, limit=1)
            deadlines += (int(row.key.split("*")[0], 16) for row in schedules)
            # A worker that has extended its take since the last jump will do so after the next.
            takes = _takes([runtime]).items()
            deadlines += (ms for take, ms in takes if takes_at_jump.get(take, ms) == ms)
        yield from ((due_ms - now_ms) / 1000 for due_ms in deadlines if due_ms is not None)
        now = runtime.group.clock.monotonic()
        yield from (timer.deadline - now for timer in _unheld(runtime, runtimes).values())


def _takes(runtimes: list[Runtime]) -> Takes:
    return {
        (job, row.token): row.renewed_ms + row.ttl_ms
        for runtime in runtimes
        for job, row in runtime.group.machine.jobs.takes().items()
    }


def _unheld(leader: Runtime, runtimes: list[Runtime]) -> dict[int, Any]:
    """Return the timers of the leases that nobody renews, such as the rest of a breaker."""
    held = {id_ for host in runtimes for id_ in (*host.leases._held, host.agents.parts.lease.lease)}
    timers = leader.lease_keeper._clock._running
    return {id_: timer for id_, timer in timers.items() if id_ not in held}


def _activity(runtimes: list[Runtime]) -> list[object]:
    """Return a value that changes with every strong write and every turn."""
    return [
        (host.group.machine.revision, [agent.last_active for agent in host.agents.live.values()])
        for host in runtimes
    ]


def _jump(world: World, runtimes: list[Runtime], seconds: float) -> None:
    world.queue.skip(seconds)
    for runtime in runtimes:
        # An extension of a take may be on its way, with the time from before the jump.
        runtime._queue_maintenance._takes.slow_at_ms = runtime.group.time.now_ms()
        for activation in runtime.agents.live.values():
            activation.last_active -= seconds
        keeper = runtime.lease_keeper
        for id_, timer in _unheld(runtime, runtimes).items():
            timer.deadline -= seconds
            heappush(keeper._clock._heap, (timer.deadline, id_, timer.generation))
        keeper._plan()
