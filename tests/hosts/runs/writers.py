"""Agents whose methods consist of steps, and their external side effects."""

from __future__ import annotations  # as programs may, so that string annotations are tested

import asyncio
from collections import Counter
from dataclasses import dataclass
from typing import Any

import quorate

DONE: Counter[str] = Counter()
"""How often each side effect happened."""
KEYS: dict[str, set[str]] = {}
"""The request IDs of the side effects."""


@dataclass
class Plan:
    topic: str
    parts: list[str]


def note(what: str) -> None:
    DONE[what] += 1
    KEYS.setdefault(what, set()).add(quorate.request_id.get())


async def plan(topic: str) -> Plan:
    note("plan")
    return Plan(topic, [f"{topic}/{number}" for number in range(3)])


async def search(part: str) -> str:
    await asyncio.sleep(0.5)  # tidy-ok: it is what takes long, in virtual time
    note(part)
    return f"<{part}>"


async def fail(what: str) -> str:
    note(what)
    raise ValueError(f"no {what}")


async def withdraw(text: str) -> None:
    note(f"withdrawn {text}")


class Writer(quorate.Agent):
    kind = "runs.Writer"

    @quorate.durable
    async def report(self, topic: str) -> str:
        made = await quorate.step("plan", plan, topic)
        parts = await asyncio.gather(
            *(quorate.step(f"part/{part}", search, part) for part in made.parts)
        )
        count = await quorate.step("count", self.count, len(parts))
        return f"{made.topic}: {' '.join(parts)} ({count})"

    async def count(self, more: int) -> int:
        """A turn: its writes and its result are committed atomically."""
        total = (await self.state.get("total", default=0)) + more
        await self.state.put("total", total)
        return total

    async def pass_on(self, topic: str) -> None:
        self.agents.get(self.name).options(delivery="exactly_once").tell.report(topic)

    async def total(self) -> int:
        return await self.state.get("total", default=0)

    @quorate.durable
    async def approved(self, timeout: float | None = None) -> Any:
        await quorate.step("before", plan, "x")
        said = await quorate.receive("approved", type=bool, timeout=timeout)
        await quorate.sleep(5)
        return said

    @quorate.durable
    async def shaky(self) -> str:
        first = await quorate.step("first", search, "first", undo=withdraw)
        await quorate.step("second", search, "second", undo=withdraw)
        try:
            await quorate.step("third", fail, "third", retry=3)
        except ValueError:
            note("caught")
        await quorate.step("fourth", fail, "fourth")
        return first

    @quorate.durable
    async def twice(self) -> None:
        await quorate.step("one", plan, "a")
        await quorate.step("one", plan, "b")
