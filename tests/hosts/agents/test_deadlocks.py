"""Deadlock detection: one agent in the cycle gets an error, however many others are waiting. Agents
that are only waiting for a slow call get none.
"""

import asyncio
from typing import Any

import pytest

import quorate
from quorate import CircularAsk
from tests.hosts.agents.conftest import AgentCluster
from tests.hosts.agents.sample_agents import Circle


class Waiter(quorate.Agent):
    """Asks another agent when signalled."""

    kind = "deadlocks.Waiter"

    released: asyncio.Event
    """State of the current scenario."""

    async def ask_when_released(self, other: str, method: str) -> Any:
        await self.released.wait()
        return await self.ask_now(other, method)

    async def ask_now(self, other: str, method: str) -> Any:
        return await getattr(self.agents.get(other).options(timeout=20), method)()

    @quorate.shared
    async def ask_beside(self, other: str) -> Any:
        return await self.agents.get(other).options(timeout=20).answer()  # type: ignore[attr-defined]

    @quorate.shared
    async def answer_slowly(self) -> str:
        await asyncio.sleep(2)  # tidy-ok: virtual time
        return "slowly"

    async def answer(self) -> str:
        return "answer"


async def waiters(harness: AgentCluster, *at: str) -> list[Any]:
    Waiter.released = asyncio.Event()
    for host in harness.hosts:
        host.agents.register(Waiter)
    a = harness.hosts[0].agents
    started = [await a.start(Waiter, harness.name(), hints={"host": host}) for host in at]
    return [one.options(timeout=20) for one in started]


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.runner(fixture="harness")
async def test_a_circle_is_found_behind_a_full_mailbox(harness: AgentCluster, at: str) -> None:
    one, two, crowd = await waiters(harness, "a", at, "b")
    first = one.ask.ask_when_released(two.name, "answer")
    others = [crowd.ask.ask_beside(one.name) for _ in range(200)]
    await asyncio.sleep(0.5)  # tidy-ok: virtual time
    second = two.ask.ask_now(one.name, "answer")
    await asyncio.sleep(0.5)  # tidy-ok: virtual time
    Waiter.released.set()
    began = harness.loop.time()
    ends = await asyncio.gather(first, second, return_exceptions=True)
    assert sorted(map(type, ends), key=str) == sorted([CircularAsk, str], key=str), ends
    assert harness.loop.time() - began < 2
    assert await asyncio.gather(*others) == ["answer"] * 200


@pytest.mark.runner(fixture="harness")
async def test_a_circle_of_very_many_is_found(harness: AgentCluster) -> None:
    Circle.arrived = 0
    a = harness.hosts[0].agents
    names = [harness.name() for _ in range(120)]
    for number, name in enumerate(names):
        await a.start(Circle, name, hints={"host": "b" if number == 7 else "a"})
    ring = zip(names, [*names[1:], names[0]], strict=True)
    answers = await asyncio.gather(
        *(a.get(name).options(timeout=20).meet(following, len(names)) for name, following in ring),
        return_exceptions=True,
    )
    assert sum(isinstance(one, CircularAsk) for one in answers) == 1, answers


@pytest.mark.runner(fixture="harness")
async def test_a_call_of_a_shared_method_is_not_a_deadlock(harness: AgentCluster) -> None:
    one, two = await waiters(harness, "a", "b")
    first = one.ask.ask_now(two.name, "answer_slowly")
    await asyncio.sleep(0.3)  # tidy-ok: virtual time
    second = two.ask.ask_now(one.name, "answer")
    assert await asyncio.gather(first, second) == ["slowly", "answer"]
