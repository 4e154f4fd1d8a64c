"""How many messages are published a second at each level, and how many jobs are done?

The law of this file: Redis streams are asked in the same run, in turn. A job is put, taken and
done: XADD, XREADGROUP and XACK there. A rate of publishes counts the time until the last of them
has its position, so no level leaves work behind.
"""

from __future__ import annotations

from typing import ClassVar

from quorate.bench.load import Load, summary_of
from quorate.bench.questions.base import Context
from quorate.bench.systems.base import HOSTS, Work
from quorate.bench.systems.redis import Redis
from quorate.bench.systems.store_group import StoreGroup

IN_FLIGHT = (1, 192)
OURS = {
    **{f"publish, {level}": level for level in ("eventual", "session", "strong")},
    "job": "job",
}


class TopicGroup(StoreGroup):
    module: ClassVar[str] = "quorate.bench.topic_worker"


async def ask(context: Context) -> None:
    """Every case, `repetitions` times."""
    plan = context.plan
    loads: dict[tuple[str, str, int], list[Load]] = {}

    def note(system: str, case: str, in_flight: int, load: Load) -> None:
        loads.setdefault((system, case, in_flight), []).append(load)
        context.say(f"topics: {system}, {case}, {in_flight} in flight: {load.ops_per_s:,.0f}/s")
        context.found["topics"] = [
            dict(zip(("system", "case", "in_flight"), key, strict=True)) | summary_of(each)
            for key, each in loads.items()
        ]

    for _ in range(plan.repetitions):
        async with context.running(TopicGroup) as group:
            assert isinstance(group, TopicGroup)
            for case, level in OURS.items():
                for in_flight in IN_FLIGHT:
                    work = Work("put", in_flight, "spread", plan.seconds, plan.warmup_s)
                    order = {**work.fields(in_flight), "level": level}
                    hosts = HOSTS if in_flight > 1 else (await group.leader(),)
                    load = await group.load_levels(order, hosts)
                    load.window_s += max(await group.all("placed"))
                    note("quorate", case, in_flight, load)
        if Redis in context.systems:
            async with context.unless_lost(Redis), context.running(Redis) as redis:
                for op in ("publish", "job"):
                    for in_flight in IN_FLIGHT:
                        work = Work(op, in_flight, "leader", plan.seconds, plan.warmup_s)
                        note("redis", op, in_flight, await redis.load(work))
