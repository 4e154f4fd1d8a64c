"""The quorate agents used in benchmarks. `peers/casty_actors` has the casty equivalents.

They are written as a user would write them, with default options unless a benchmark needs others.
"""

from __future__ import annotations

import asyncio
import os
from typing import Any

import quorate
from quorate.bench.load.durable_runs import STEPS
from quorate.core.system.tasks import resolve

IDLE_AFTER_S = 2.0
VALUE_BYTES = 100
VALUE = os.urandom(VALUE_BYTES)
PIECE_BYTES = 64 * 1024
TURN_BYTES = 512 * 1024
SLOW_TURN_S = 0.05
"""Longer than the granularity of deadlines, so that a turn that starts too late is wasted."""

heard: dict[tuple[str, int], asyncio.Future[None]] = {}
"""Maps (agent, number) to a future that completes when that agent receives the number."""


class Echo(quorate.Agent):
    """Echoes its argument, optionally after a delay or a strong or eventual state write."""

    consistency = "eventual"
    kind = "bench.Echo"

    async def ask_number(self, n: int) -> int:
        return n

    async def ask_slowly(self, n: int) -> int:
        return await asyncio.sleep(SLOW_TURN_S, n)

    async def tell_other(self, to: str, n: int, delivery: Any) -> None:
        self.agents.get(to).options(delivery=delivery).tell.hear(n)

    async def hear(self, n: int) -> None:
        resolve(heard.pop((self.name, n), None))  # the message may be redelivered

    async def strong(self, n: int) -> int:
        await self.state.put("value", VALUE, consistency="strong")
        return n

    async def eventual(self, n: int) -> int:
        await self.state.put("value", VALUE)
        return n


class Sleeper(quorate.Agent):
    """A named agent that stays idle."""

    kind = "bench.Sleeper"
    idle_after_s = IDLE_AFTER_S

    async def ask_number(self, n: int) -> int:
        return n


class Counter(quorate.Agent):
    """Increments a counter in strong state and reports its host."""

    kind = "bench.Counter"

    async def bump(self) -> list[Any]:
        count = int(await self.state.get("count", default=0)) + 1
        await self.state.put("count", count, consistency="strong")
        return [self.host_id, count]


class Heavy(quorate.Agent):
    """Holds a large state, in the store or in memory, for the benchmark of moves."""

    consistency = "eventual"
    kind = "bench.Heavy"

    async def fill_store(self, size_bytes: int) -> None:
        """Add state in chunks. `size_bytes` must fit in one turn."""
        before = len(await self.state.keys("piece/"))
        for n, start in enumerate(range(0, size_bytes, PIECE_BYTES), before):
            piece = os.urandom(min(PIECE_BYTES, size_bytes - start))
            await self.state.put(f"piece/{n:04}", piece)

    async def fill_memory(self, size_bytes: int) -> None:
        self.data = os.urandom(size_bytes)

    async def held_bytes(self) -> int:
        """Return the total size of the state, in the store and in memory."""
        found = await self.state.keys("piece/")
        stored = [await self.state.get(key, default=b"") for key in found]
        return sum(len(piece) for piece in stored) + len(getattr(self, "data", b""))

    async def ask_number(self, n: int) -> int:
        return n

    async def on_checkpoint(self) -> Any:
        return getattr(self, "data", None)

    async def on_restore(self, value: Any) -> None:
        if value is not None:
            self.data = value


async def give() -> bytes:
    return VALUE


class Stepper(Echo):
    """Executes durable runs. `peers/dbos_worker` has the DBOS equivalent."""

    kind = "bench.Stepper"

    @quorate.durable
    async def steps(self, n: int) -> int:
        for number in range(STEPS):
            await quorate.step(f"step/{number}", give)
        return n

    @quorate.durable
    async def writing_steps(self, n: int) -> int:
        for number in range(STEPS):
            await quorate.step(f"step/{number}", self.strong, n)
        return n


CLASSES = (Echo, Stepper, Sleeper, Counter, Heavy)
BY_PREFIX: dict[str, type[quorate.Agent]] = {cls.__name__.lower(): cls for cls in CLASSES}
"""Maps the part of an agent name before its first slash or dash to the class."""
