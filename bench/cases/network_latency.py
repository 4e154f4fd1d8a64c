"""Measures each consistency level with network latency on every link.

Toxiproxy adds a one-way delay, so a round trip takes twice as long. A delay of 0 shows the overhead
of the proxies. A single client runs on the leader or a follower, and many clients are spread over
all three hosts. Without Toxiproxy, the runner skips this benchmark.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from quorate.bench.cases.context import Context
from quorate.bench.cases.levels import MANY
from quorate.bench.cases.single_calls import BY_NAME, closed, probe_group
from quorate.bench.load.closed_loop import Load, summary_of
from quorate.bench.report.summary_stats import median
from quorate.bench.systems.delays import DelayedLinks
from quorate.bench.systems.quorate_stores import ProbeGroup
from quorate.chaos.live.cluster.links import OPEN, Condition


class Case(NamedTuple):
    """One client (`in_flight` 1) at one host, or many at all."""

    call: str
    where: str
    in_flight: int = 1


CASES = (
    Case("strong writes", "leader"),
    Case("strong writes", "elsewhere"),
    Case("linearizable reads", "leader"),
    Case("linearizable reads", "elsewhere"),
    Case("session writes", "elsewhere"),
    Case("eventual writes", "elsewhere"),
    Case("CRDT increments", "elsewhere"),
    Case("session reads", "elsewhere"),
    Case("local reads", "elsewhere"),
    Case("strong writes", "spread", MANY),
    Case("linearizable reads", "spread", MANY),
    Case("eventual writes", "spread", MANY),
)
Loads = dict[tuple[int, Case], list[Load]]
Behind = dict[tuple[int, Case], list[float]]


async def ask(context: Context) -> None:
    """Every case at every delay, `repetitions` times."""
    loads: Loads = {}
    behind: Behind = {}
    for _ in range(context.plan.repetitions):
        async with probe_group(context, links=DelayedLinks) as group:
            for delay_ms in context.plan.delays_ms:
                await group.set_links(Condition("slow", latency_ms=delay_ms) if delay_ms else OPEN)
                for case in CASES:
                    key = delay_ms, case
                    load = await _one(context, group, case)
                    loads.setdefault(key, []).append(load)
                    if case.call == "eventual writes" and case.in_flight == MANY:
                        behind.setdefault(key, []).append(await group.even())
                    context.found["delays"] = {"rows": rows(loads, behind)}
                context.echo(f"delays: {delay_ms} ms one way is done")


async def _one(context: Context, group: ProbeGroup, case: Case) -> Load:
    hosts = group.hosts
    if case.where != "spread":
        leader = await group.leader()  # ask again, since a delay may cause an election
        others = tuple(host for host in group.hosts if host != leader)
        hosts = (leader,) if case.where == "leader" else others[:1]
    return await closed(context, group, BY_NAME[case.call], case.in_flight, hosts)


def rows(loads: Loads, behind: Behind) -> list[dict[str, Any]]:
    """Return one row for each delay and case."""
    return [
        {
            "one_way_ms": delay_ms,
            **case._asdict(),
            "behind_s": median(behind.get((delay_ms, case), [])),
            **summary_of(each),
        }
        for (delay_ms, case), each in loads.items()
    ]
