"""Code that is shared by `test_rolling_restart.py` and related tests."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import count

import quorate
from tests.hosts.client.cluster_support import Item, Shop, signs, until


class Slow(quorate.Agent):
    turn_timeout_s = 120

    async def answer(self) -> str:
        signs["asked"].set()
        await signs["go"].wait()
        return "done"

    async def words(self) -> AsyncIterator[str]:
        yield "first"
        await signs["go"].wait()
        yield "last"


async def slow_agent(cluster: quorate.Cluster) -> None:
    last = list(cluster.hosts.values())[-1]
    last.agents.register(Slow)
    await last.agents.start(Slow, "slow")


@asynccontextmanager
async def load(client: quorate.Client) -> AsyncIterator[list[int]]:
    """Use everything at once, without retries. Yields the rounds that each kind of call made."""
    shop = await client.agents.start(Shop, "shop")
    queue, stop = client.queue("mail"), asyncio.Event()

    async def double(number: int) -> int:
        return 2 * number

    async def write(number: int) -> None:
        assert await client.kv.increment("n") == number

    async def read(number: int) -> None:
        assert await client.kv.get("absent") is None

    async def ask(number: int) -> None:
        assert await shop.add(Item("tea", number)) == Item("tea", number)

    async def stream(number: int) -> None:
        assert [item.count async for item in shop.items(3)] == [0, 1, 2]

    async def job(number: int) -> None:
        assert await (await queue.put(number)) == 2 * number

    async def store(number: int) -> None:
        await client.store("s", consistency="eventual").put("k", number)

    async def lock(number: int) -> None:
        async with client.lock("turn"):
            pass

    async def watch(number: int) -> None:
        assert (await anext(changes)).value == number

    async def repeat(at: int) -> None:
        for number in count(1):
            await kinds[at](number)
            rounds[at] = number
            if stop.is_set():
                return

    changes = client.kv.watch("n")
    kinds = [watch, write, read, ask, stream, job, store, lock]
    rounds = [0] * len(kinds)
    async with asyncio.TaskGroup() as group:
        endless = [group.create_task(queue.work(double)), group.create_task(repeat(0))]
        tasks = [group.create_task(repeat(at)) for at in range(1, len(kinds))]
        await progress(rounds)
        yield rounds
        await progress(rounds)
        stop.set()
        await asyncio.gather(*tasks)
        for task in endless:
            task.cancel()


async def progress(rounds: list[int]) -> None:
    before = list(rounds)
    await until(lambda: all(now > then + 1 for now, then in zip(rounds, before, strict=True)))
