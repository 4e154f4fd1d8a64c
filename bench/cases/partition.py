"""Measures availability, latency and errors while one host of three is partitioned.

Links are blocked silently, as in `heal`. Calls begin at the same moment, so the results include the
detection time. Every host calls every level at a slow fixed rate, with a deadline. The leader and a
follower are isolated in turn, and the hosts converge between partitions.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping
from contextlib import asynccontextmanager
from typing import Any

from quorate.bench.cases.context import Context
from quorate.bench.cases.single_calls import at_all, probe_group
from quorate.bench.load.sampled_calls import Trial, together
from quorate.bench.systems.quorate_stores import ProbeGroup
from quorate.chaos.live.cluster.relay import RelayLinks

CALLS_PER_S = 20.0
"""Of each kind, on each host."""
WITHIN_S = 2.0
"""The deadline of each call."""
BOUND_MS = 500
Trials = dict[tuple[str, str, str], list[Trial]]
"""Maps (isolated role, side, call) to the results from each host and partition."""


async def ask(context: Context) -> None:
    """Repeatedly partition the hosts, make calls, and heal."""
    plan = context.plan
    trials: Trials = {}
    async with probe_group(context, links=RelayLinks) as group:
        for n in range(plan.cuts):
            cut, minority = await next_minority(group, n)
            async with partitioned(group, minority):
                found = await call_every_level(group, minority, plan.cut_s, CALLS_PER_S, BOUND_MS)
            for side, call, one in found:
                trials.setdefault((cut, side, call), []).append(one)
            await group.even()
            context.found["partition"] = {
                "cuts": n + 1,
                "cut_s": plan.cut_s,
                "deadline_s": WITHIN_S,
                "bound_ms": BOUND_MS,
                "per_s": CALLS_PER_S,
                "rows": rows(trials),
            }
            context.echo(f"partition {n + 1}: isolated the {cut} and healed")


async def next_minority(group: ProbeGroup, n: int) -> tuple[str, list[str]]:
    """Choose the largest minority for the n-th partition. Every other one includes the leader.

    Returns:
        "leader" or "follower", and the hosts.
    """
    leader = await group.leader()
    others = [host for host in group.hosts if host != leader]
    cut, hosts = ("leader", [leader, *others]) if n % 2 == 0 else ("follower", others)
    return cut, hosts[: (len(group.hosts) - 1) // 2]


@asynccontextmanager
async def partitioned(group: ProbeGroup, minority: list[str]) -> AsyncGenerator[None]:
    """Separate `minority` from the other hosts. Afterwards, heal and wait until all serve."""
    assert group.links is not None
    await group.links.partition(minority)
    yield
    await group.links.heal()
    await group.wait_ready()


async def call_every_level(
    group: ProbeGroup, minority: list[str], seconds: float, per_s: float, bound_ms: int
) -> list[tuple[str, str, Trial]]:
    """Have every host make every kind of call. Return (side, call, result) for each of them."""
    answers = await at_all(
        group,
        "trials",
        window_s=seconds + WITHIN_S,
        seconds=seconds,
        per_s=per_s,
        within_s=WITHIN_S,
        bound_ms=bound_ms,
    )
    return [
        ("minority" if host in minority else "majority", call, Trial.from_json(row))
        for host, answer in zip(group.hosts, answers, strict=True)
        for call, row in answer.items()
    ]


def rows(trials: Mapping[tuple[str, str, str], list[Trial]]) -> list[dict[str, Any]]:
    """Return the result rows in milliseconds, with errors grouped by type."""
    found: list[dict[str, Any]] = []
    for (cut, side, call), each in trials.items():
        one = together(each)
        found.append(
            {
                "cut": cut,
                "side": side,
                "call": call,
                "calls": one.calls,
                "answered_percent": 100 * one.share,
                "p50_ms": one.answered.percentile(50) / 1e6,
                "p99_ms": one.answered.percentile(99) / 1e6,
                "max_ms": one.answered.max_ns / 1e6 if one.answered.count else float("nan"),
                "errors": [
                    {
                        "kind": kind,
                        "count": until.count,
                        "p50_ms": until.percentile(50) / 1e6,
                        "max_ms": until.max_ns / 1e6,
                    }
                    for kind, until in one.errors.items()
                ],
            }
        )
    return found
