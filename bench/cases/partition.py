"""The network partitions of `tradeoffs`, and the calls that the hosts make during them.

Links are blocked silently. Calls begin at the same moment, so the results include the detection
time. Every host calls every level at a slow fixed rate, with a deadline.
"""

from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

from quorate.bench.load.sampled_calls import Trial
from quorate.bench.systems.processes import LOAD_GRACE_S
from quorate.bench.systems.quorate_stores import ProbeGroup

CALLS_PER_S = 20.0
"""Of each kind, on each host."""
WITHIN_S = 2.0
"""The deadline of each call."""


async def next_minority(group: ProbeGroup, n: int) -> list[str]:
    """Choose the largest minority for the n-th partition. Every other one includes the leader."""
    leader = await group.leader()
    others = [host for host in group.hosts if host != leader]
    hosts = [leader, *others] if n % 2 == 0 else others
    return hosts[: (len(group.hosts) - 1) // 2]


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
    answers = await group.all(
        "trials",
        timeout_s=seconds + WITHIN_S + LOAD_GRACE_S,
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
