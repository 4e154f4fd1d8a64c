"""A stream is read while its agent moves, links break, and a call is cancelled.

Each item arrives once and in order, items in flight fit the buffer, and the cancelled call leaves
no effect. Each injected bug violates one of these guarantees.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from itertools import count

import pytest

from quorate import Agent
from quorate.chaos.selftest.mutants.mutant import Mutant
from quorate.core.errors import QuorateError, Unavailable
from quorate.hosts.node.host import Host
from tests.chaos.virtual.scenarios import cluster, followers, run_on_host
from tests.chaos.virtual.scripted_mutants import STREAMS

pytestmark = pytest.mark.slow

PIECES = 2000
AHEAD_PIECES = 64


class Teller(Agent):
    kind = "tests.Teller"

    def __init__(self) -> None:
        self.given = 0

    async def tell_all(self, upto: int) -> AsyncIterator[int]:
        for number in range(1, upto + 1):
            self.given = number
            yield number
        await self.state.put("told", upto)

    async def hum(self) -> AsyncIterator[tuple[str, int]]:
        for number in count(1):
            await asyncio.sleep(0.01)
            yield self.host_id, number

    async def write_late(self) -> None:
        await asyncio.sleep(0.2)
        await self.state.put("late", True)

    async def kept(self) -> list[object]:
        return [await self.state.get("told"), await self.state.get("late")]


def findings() -> list[str]:
    """The violations found."""
    world = cluster()
    here, there = followers(world)
    leader = world.leader()
    assert leader is not None and leader.host is not None and there.host is not None
    found: list[str] = []
    for machine in (here, there, leader):
        assert machine.host is not None
        machine.host.agents.register(Teller)

    async def read(host: Host) -> None:
        teller = await host.agents.start(Teller, "teller", hints={"host": there.id})
        await teller.kept()
        cancelled = teller.options(on_cancel="stop").ask.write_late()
        await asyncio.sleep(0.1)
        cancelled.cancel()
        with suppress(QuorateError):
            await cancelled
        await asyncio.sleep(0.2)

        assert there.host is not None
        living = there.host.runtime.agents.live["teller"].agent
        reader = teller.tell_all(PIECES)
        for _ in range(100):
            await anext(reader)
            await asyncio.sleep(0.002)
            ahead = living.given - reader.cursor
            if ahead > AHEAD_PIECES:
                found.append(f"{ahead} pieces were under way")
                break
        await reader.aclose()

        numbers: list[int] = []
        stream = teller.options(request_id="r-1").tell_all(PIECES)
        try:
            async for number in stream:
                numbers.append(number)
                if number == 100:
                    await host.agents.move("teller", str(leader.id))
                elif number == 500:
                    for link in world.network.of(there.id):
                        world.network.block(link, 3.0)
        except QuorateError as error:
            found.append(f"the stream broke: {error}")
        if numbers != list(range(1, PIECES + 1)):
            found.append(f"{len(numbers)} pieces, the last is {numbers[-1:]}")
        kept = await teller.kept()
        if kept != [PIECES, None]:
            found.append(f"it kept {kept}")
        found.extend(await hum(host))

    error = run_on_host(world, here, read, 60.0)
    world.end()
    return [*found, *([str(error)] if error is not None else [])]


async def hum(host: Host) -> list[str]:
    """What a reader receives from an endless stream whose agent moves."""
    heard: list[tuple[str, int]] = []
    moving: asyncio.Task[object] | None = None
    found: list[str] = []
    try:
        async for at, number in host.agents.get(Teller, "teller").hum():
            heard.append((at, number))
            if moving is None:
                moving = asyncio.create_task(host.agents.move("teller", host.id, timeout=1))
            if number == 500:
                found.append("a stream outlived the move of its agent")
                break
    except Unavailable as error:
        if error.outcome != "not_applied":
            found.append(f"the stream was rolled back, and its reader got {error!r}")
    if moving is not None:
        await moving
    if heard != [(heard[0][0], number) for number in range(1, len(heard) + 1)]:
        found.append("one stream came from two runs of its method")
    return found


def test_each_piece_comes_once_and_what_is_cancelled_leaves_nothing() -> None:
    assert findings() == []


@pytest.mark.parametrize("plant", STREAMS, ids=lambda plant: plant.name)
def test_each_injected_fault_is_found(plant: Mutant) -> None:
    with plant.injected():
        assert findings()
