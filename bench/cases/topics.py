"""Measures publish throughput at each consistency level, and job throughput.

Redis streams are measured in the same run. A job is enqueued, taken and completed, which in Redis
means XADD, XREADGROUP and XACK. The publish rate includes the time until the last message has its
position, so no level can defer work.
"""

from __future__ import annotations

from typing import ClassVar

from quorate.bench.cases.context import Context
from quorate.bench.load.closed_loop import Load, summary_of
from quorate.bench.systems.base import Work
from quorate.bench.systems.processes import HOSTS
from quorate.bench.systems.quorate_stores import StoreGroup
from quorate.bench.systems.redis import Redis

IN_FLIGHT = (1, 192)
OURS = {
    **{f"publish, {level}": level for level in ("eventual", "session", "strong")},
    "job": "job",
}


class TopicGroup(StoreGroup):
    command_set: ClassVar[str] = "topics:TopicCommands"


async def ask(context: Context) -> None:
    """Every case, `repetitions` times."""
    plan = context.plan
    loads: dict[tuple[str, str, int], list[Load]] = {}

    def note(system: str, case: str, in_flight: int, load: Load) -> None:
        loads.setdefault((system, case, in_flight), []).append(load)
        context.echo(f"topics: {system}, {case}, {in_flight} in flight: {load.ops_per_s:,.0f}/s")
        context.found["topics"] = [
            dict(zip(("system", "case", "in_flight"), key, strict=True)) | summary_of(each)
            for key, each in loads.items()
        ]

    for _ in range(plan.repetitions):
        async with context.running(TopicGroup) as group:
            for case, level in OURS.items():
                for in_flight in IN_FLIGHT:
                    work = Work("put", in_flight, "spread", plan.seconds, plan.warmup_s)
                    command = {**work.fields(), "level": level}
                    hosts = HOSTS if in_flight > 1 else (await group.leader(),)
                    note("quorate", case, in_flight, await group.load_topics(command, hosts))
        if Redis in context.systems:
            async with context.unless_lost(Redis), context.running(Redis) as redis:
                for op in ("publish", "job"):
                    for in_flight in IN_FLIGHT:
                        work = Work(op, in_flight, "leader", plan.seconds, plan.warmup_s)
                        note("redis", op, in_flight, await redis.load(work))
