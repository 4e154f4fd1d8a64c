"""The quorate agents used in benchmarks. `peers/casty_actors` has the casty equivalents.

They are written as a user would write them, with default options unless a benchmark needs others.
"""

import asyncio
from typing import Any

import quorate

SLOW_TURN_S = 0.05
"""Longer than the granularity of deadlines, so that a turn that starts too late is wasted."""


class Echo(quorate.Agent):
    """Echoes its argument, optionally after a delay."""

    consistency = "eventual"
    kind = "bench.Echo"

    async def ask_number(self, n: int) -> int:
        return n

    async def ask_slowly(self, n: int) -> int:
        return await asyncio.sleep(SLOW_TURN_S, n)


class Counter(quorate.Agent):
    """Increments a counter in strong state and reports its host."""

    kind = "bench.Counter"

    async def bump(self) -> list[Any]:
        count = int(await self.state.get("count", default=0)) + 1
        await self.state.put("count", count, consistency="strong")
        return [self.host_id, count]


CLASSES = (Echo, Counter)
BY_PREFIX: dict[str, type[quorate.Agent]] = {cls.__name__.lower(): cls for cls in CLASSES}
"""Maps the part of an agent name before its first slash or dash to the class."""
