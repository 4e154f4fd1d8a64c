"""Measures staleness at each read level while another host writes at a fixed rate.

One host writes a key sequentially, from before the first read until after the last. The other two
hosts read it. `ages` defines staleness. Rejected reads are counted but excluded from the
histograms.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

from quorate.bench.cases.context import Context
from quorate.bench.cases.single_calls import probe_group
from quorate.bench.load.staleness import Ages, Read, WriteTimes, ages
from quorate.bench.report.summary_stats import median
from quorate.bench.systems.processes import LOAD_GRACE_S
from quorate.bench.systems.quorate_stores import ProbeGroup

READS_PER_S = 500.0
"""On each of the two reading hosts."""
BOUND_MS = 100
READ_WITHIN_S = 20.0
WRITE_MAX_S = 7200.0
"""The deadline of a writer, which is longer than any measurement."""


class Case(NamedTuple):
    """A write level and a read level."""

    written: str
    read: str


CASES = (
    Case("eventual", "local"),
    Case("eventual", "bounded"),
    Case("eventual", "session"),
    Case("crdt", "local"),
    Case("strong", "local"),
    Case("strong", "linearizable"),
)


class StalenessResult(NamedTuple):
    """The result of one repetition of a case."""

    ages: Ages
    refused: dict[str, int]
    written_per_s: float


async def ask(context: Context) -> None:
    """Every case, `repetitions` times; histograms are joined."""
    found: dict[Case, list[StalenessResult]] = {}
    for repetition in range(context.plan.repetitions):
        async with probe_group(context) as group:
            for case in CASES:
                found.setdefault(case, []).append(
                    await _one(context, group, case, f"versions/{repetition}/{case.read}")
                )
                context.found["staleness"] = {
                    "writes_per_s": context.plan.versions_per_s,
                    "reads_per_s": READS_PER_S,
                    "bound_ms": BOUND_MS,
                    "rows": [row(each, seen) for each, seen in found.items()],
                }
                stale = 100 * found[case][-1].ages.stale_share
                context.echo(
                    f"staleness: {case.written} writes, {case.read} reads: {stale:.1f} % stale"
                )


async def _one(context: Context, group: ProbeGroup, case: Case, key: str) -> StalenessResult:
    key, plan = f"{key}/{case.written}", context.plan
    writer, *readers = group.hosts
    async with writing(group, writer, key, case.written, plan.versions_per_s) as written:
        reads, refused = await reading(
            group, readers, key, case, per_s=READS_PER_S, seconds=plan.seconds, bound_ms=BOUND_MS
        )
    took_s = (written[-1].acknowledged_ns - written[0].called_ns) / 1e9
    return StalenessResult(ages(written, reads), refused, len(written) / took_s)


@asynccontextmanager
async def writing(
    group: ProbeGroup, host: str, key: str, level: str, per_s: float, *, padded: bool = False
) -> AsyncGenerator[list[WriteTimes]]:
    """Have `host` write versions of a new key, from before the block starts until it ends.

    The list that this yields is filled when the block ends. With `padded`, each version includes a
    value of the size that the stores were opened with.
    """
    fields = {"key": key, "level": level, "per_s": per_s, "padded": padded}
    task = asyncio.create_task(group.call(host, "write_versions", timeout_s=WRITE_MAX_S, **fields))
    written: list[WriteTimes] = []
    try:
        await group.call(host, "versions_begun", key=key)
        yield written
        await group.call(host, "stop_versions", key=key)
        written.extend(WriteTimes(*row) for row in (await task)["rows"])
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def reading(
    group: ProbeGroup,
    hosts: Sequence[str],
    key: str,
    case: Case,
    *,
    per_s: float,
    seconds: float,
    bound_ms: int,
    within_s: float = READ_WITHIN_S,
) -> tuple[list[Read], dict[str, int]]:
    """Have each host read the key. Return the reads that succeeded, and the errors by name."""
    answers = await group.all(
        "read_versions",
        hosts,
        timeout_s=seconds + within_s + LOAD_GRACE_S,
        key=key,
        level=case.read,
        crdt=case.written == "crdt",
        per_s=per_s,
        seconds=seconds,
        bound_ms=bound_ms,
        within_s=within_s,
    )
    refused = sum((Counter[str](answer["errors"]) for answer in answers), Counter[str]())
    return [Read(*row) for answer in answers for row in answer["rows"]], dict(refused)


def row(case: Case, seen: list[StalenessResult]) -> dict[str, Any]:
    """One line of the result; the whole histograms are in it."""
    whole = Ages()
    for one in seen:
        whole = whole.merge(one.ages)
    kinds = sorted({kind for one in seen for kind in one.refused})
    return {
        "written": case.written,
        "read": case.read,
        "reads": whole.versions.total(),
        "refused": {kind: sum(one.refused.get(kind, 0) for one in seen) for kind in kinds},
        "written_per_s": median([one.written_per_s for one in seen]),
        "age_p50_ms": whole.age.percentile(50) / 1e6,
        "age_p99_ms": whole.age.percentile(99) / 1e6,
        "stale_percent": 100 * whole.stale_share,
        "stale_p50_ms": whole.stale.percentile(50) / 1e6,
        "stale_p99_ms": whole.stale.percentile(99) / 1e6,
        "stale_max_ms": whole.stale.max_ns / 1e6,
        "versions_p50": whole.versions_percentile(50),
        "versions_p99": whole.versions_percentile(99),
        "versions_max": max(whole.versions, default=0),
        "histograms": whole.to_json(),
    }
