"""Measures the main operations, and compares them with etcd and Redis by the paired method.

A single caller is on the leader. More callers are spread over all hosts, except in Redis, which
accepts writes only on its primary. Jobs and topics have three hosts of their own, because they
leave background work behind.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain
from typing import Any, ClassVar, NamedTuple

from quorate.bench import paired_ratios
from quorate.bench.cases.context import Context
from quorate.bench.load.closed_loop import Load, summary_of, together
from quorate.bench.plan import Plan
from quorate.bench.report.lookup import OURS, divided
from quorate.bench.systems.base import System, Work
from quorate.bench.systems.quorate_stores import StoreGroup

KEYS = 10_000
VALUE_BYTES = 100
WARMUP_S = 0.25
AGENTS_PER_HOST = 200
PEERS = ("etcd", "redis", "redis-waitaof")


class Case(NamedTuple):
    """One load on one system. `level` is that of a store, a topic or a queue."""

    name: str
    op: Any
    callers: int
    level: str = ""
    system: str = OURS

    @property
    def uses_topics(self) -> bool:
        return self.op in ("job", "publish")


PUT, PUTS = (Case("kv.put", "put", callers) for callers in (1, 1024))
JOB, JOBS = (Case("job", "job", callers, "job") for callers in (1, 192))
PUBLISHES = Case("strong publish", "publish", 192, "strong")
ETCD_PUT, ETCD_PUTS = (Case("put", "put", callers, system="etcd") for callers in (1, 1024))
REDIS_JOB, REDIS_JOBS = (Case("job", "job", callers, system="redis") for callers in (1, 192))
REDIS_PUBLISHES = Case("publish", "publish", 192, system="redis")
WAITAOF_JOBS = Case("job", "job", 192, system="redis-waitaof")
"""There is no such case for one caller, who would only measure a timer of the replicas."""
ROUNDS: tuple[tuple[Case, ...], ...] = (
    (ETCD_PUT, PUT, JOB, REDIS_JOB),
    (Case("kv.put", "put", 64),),
    (PUTS, ETCD_PUTS),
    *((Case("kv.get", "get", callers),) for callers in (1, 1024)),
    *((Case("remote ask", "ask", callers),) for callers in (1, 200)),
    *(
        (Case(f"{level} store write", "put", callers, level),)
        for level in ("strong", "eventual")
        for callers in (1, 1024)
    ),
    (Case("CRDT increment", "put", 1024, "crdt"),),
    (REDIS_JOBS, JOBS, WAITAOF_JOBS),
    (PUBLISHES, REDIS_PUBLISHES),
    (Case("eventual publish", "publish", 192, "eventual"),),
)
"""The cases that alternate with each other. Those that are divided are neighbours."""
LOADS = {f"{case.name}, {case.callers}": case for case in chain(*ROUNDS) if case.system == OURS}
"""quorate's cases, by the names that the tools take."""
RATIOS: dict[str, tuple[Case, Case, Callable[[Sequence[Load]], list[float]]]] = {
    "write_vs_etcd": (PUT, ETCD_PUT, paired_ratios.latencies),
    "writes_vs_etcd": (PUTS, ETCD_PUTS, paired_ratios.rates),
    "job_vs_write": (JOB, PUT, paired_ratios.latencies),
    "job_vs_redis": (JOB, REDIS_JOB, paired_ratios.latencies),
    "jobs_vs_redis": (JOBS, REDIS_JOBS, paired_ratios.rates),
    "jobs_vs_waitaof": (JOBS, WAITAOF_JOBS, paired_ratios.rates),
    "publishes_vs_redis": (PUBLISHES, REDIS_PUBLISHES, paired_ratios.rates),
}


class HeadlineGroup(StoreGroup):
    """Three hosts that accept every kind of load."""

    command_set: ClassVar[str] = "headline:HeadlineCommands"
    _agents: dict[str, list[str]] | None = None
    _has_stores = False

    async def prepare(self, case: Case) -> None:
        """Create what a case needs, just before it, so that earlier cases do not pay for it."""
        if case.op == "ask" and self._agents is None:
            made = await self.all("make", prefix="echo", count=AGENTS_PER_HOST)
            self._agents = dict(zip(self.hosts, made, strict=True))
        elif case.op == "put" and case.level and not self._has_stores:
            await self.open(KEYS, VALUE_BYTES)
            await self.all("flush")
            self._has_stores = True

    async def run(self, case: Case, work: Work) -> Load:
        """Run the load of a case, and wait for the work that it leaves to other hosts."""
        hosts = (await self.leader(),) if work.in_flight == 1 else self.hosts
        fields = {**work.fields(), "level": case.level}
        if case.op == "ask":
            return await self._asks(hosts, fields)
        if case.uses_topics:
            return await self.load_topics(fields, hosts)
        if not case.level:
            return await self.load(work)
        load = await self.load_levels(fields, hosts)
        await self.even()
        await self.all("flush")
        return load

    async def _asks(self, hosts: tuple[str, ...], fields: dict[str, Any]) -> Load:
        names = remote_names(self._agents or {})
        loads = await self._shared_load("agent_load", hosts, fields, lambda h: {"names": names[h]})
        return together(loads)


def remote_names(agents: dict[str, list[str]]) -> dict[str, list[str]]:
    """Map each host to the agents of the other hosts, which it calls in turn."""
    names: dict[str, list[str]] = {}
    for host in agents:
        columns = zip(*(agents[other] for other in agents if other != host), strict=True)
        names[host] = [name for column in columns for name in column]
    return names


async def burst(system: System, case: Case, seconds: float) -> Load:
    """Run a case once. For quorate, the result includes the CPU time of all hosts."""
    share = 0.5 if case.callers == 1 else 1.0  # a median latency needs fewer samples than a rate
    where = "leader" if case.callers == 1 or case.system.startswith("redis") else "spread"
    work = Work(case.op, case.callers, where, seconds * share, min(seconds, WARMUP_S) * share**2)
    if not isinstance(system, HeadlineGroup):
        return await system.load(work)
    await system.prepare(case)
    before = system.cpu()
    load = await system.run(case, work)
    load.cpu_s = system.cpu() - before
    return load


async def _measure(plan: Plan, systems: dict[Case, System]) -> dict[Case, list[Load]]:
    """Alternate between several cases in short bursts, or repeat a single case in longer ones."""
    alone = len(systems) == 1
    seconds, rounds = (plan.seconds, plan.repetitions) if alone else (plan.burst_s, plan.pairs)
    if not alone and all(case.callers == 1 for case in systems):
        rounds *= 2  # these bursts are half as long
    sides = {case: partial(burst, system, case, seconds) for case, system in systems.items()}
    return await paired_ratios.alternate(sides, rounds, warm_up=not alone)


async def ask(context: Context) -> None:
    """Measure every case of every selected system, and record the ratios between them."""
    async with (
        context.running(HeadlineGroup) as group,
        context.running(HeadlineGroup) as topics,
        context.running_together(kind for kind in context.systems if kind.name in PEERS) as peers,
    ):
        await _count(context, group, topics)
        for cases in ROUNDS:
            running = {**peers, OURS: group}
            systems = {
                case: topics if case.system == OURS and case.uses_topics else running[case.system]
                for case in cases
                if case.system in running
            }
            _record(context, await _measure(context.plan, systems))


async def _count(context: Context, group: HeadlineGroup, topics: HeadlineGroup) -> None:
    """Count the Python calls of a put, and the Raft entries of a job."""
    seconds = context.plan.seconds
    await burst(group, PUT, seconds)
    await group.all("count_calls")
    puts = await burst(group, PUT, seconds)
    context.figures["put_calls"] = {"value": sum(await group.all("count_calls")) / puts.calls}
    await burst(topics, JOB, seconds)
    counts = await topics.counted(await topics.leader(), partial(burst, topics, JOB, 2 * seconds))
    context.figures["job_entries"] = {"value": counts["entries"]}


def _record(context: Context, loads: dict[Case, list[Load]]) -> None:
    for case, each in loads.items():
        row = {"system": case.system, "case": case.name, "in_flight": case.callers}
        summary = summary_of(each)
        if case.system == OURS:
            used_us = 1e6 * sum(load.cpu_s for load in each)
            summary["cpu_us_per_op"] = divided(used_us, sum(load.calls for load in each))
        context.found.setdefault("headline", []).append(row | summary)
        context.echo(
            f"headline: {', '.join(map(str, row.values()))}: {summary['ops_per_s']:,.0f}/s"
        )
    for name, (above, below, figures) in RATIOS.items():
        if above in loads and below in loads:
            context.figures[name] = paired_ratios.ratio(
                figures(loads[above]), figures(loads[below])
            )
