"""The writers and readers with which `tradeoffs` measures staleness.

One host writes a key sequentially, from before the first read until after the last.
"""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager
from typing import NamedTuple

from quorate.bench.load.staleness import Read, WriteTimes
from quorate.bench.systems.processes import LOAD_GRACE_S
from quorate.bench.systems.quorate_stores import ProbeGroup

WRITE_MAX_S = 7200.0
"""The deadline of a writer, which is longer than any measurement."""


class Case(NamedTuple):
    """A write level and a read level."""

    written: str
    read: str


@asynccontextmanager
async def writing(
    group: ProbeGroup, host: str, key: str, level: str, per_s: float
) -> AsyncGenerator[list[WriteTimes]]:
    """Have `host` write versions of a new key, from before the block starts until it ends.

    The list that this yields is filled when the block ends. Each version includes a value
    of the size that the stores were opened with.
    """
    fields = {"key": key, "level": level, "per_s": per_s}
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
    within_s: float,
) -> list[Read]:
    """Have each host read the key. Return the reads that succeeded."""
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
    return [Read(*row) for answer in answers for row in answer["rows"]]
