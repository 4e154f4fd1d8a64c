"""A program's own agent of Pydantic AI, in a durable method."""

import asyncio

import pydantic_ai
import pytest

import quorate
import quorate.ai
from tests.hosts.ai.models import ASKED, PARROT
from tests.hosts.runs.hosts import one_on_b, pause
from tests.hosts.runs.unchanged import python_3_11, python_3_12

CALLED = []


async def nap(s: int) -> int:
    await pause(s)
    CALLED.append(quorate.request_id.get())
    return s


PLAIN = pydantic_ai.Agent(PARROT, tools=[nap])
KEPT = quorate.ai.durable(PLAIN)


class Desk(quorate.Agent):
    @quorate.durable
    async def work(self, kept):
        agent = KEPT if kept else PLAIN

        async def twice(text):
            return (await agent.run((await agent.run(text)).output)).output

        said = await asyncio.gather(twice('call nap {"s": 2};call nap {"s": 1}'), twice("x"))
        await quorate.receive("end")
        return said


@pytest.mark.parametrize(("kept", "times"), [(True, 1), (False, 2)], ids=["durable", "planted"])
async def test_runs_and_tools_side_by_side_find_their_own_results_on_the_next_host(kept, times):
    CALLED.clear()
    async with one_on_b(Desk) as (cluster, desk):
        run = await cluster.hosts["a"].runs.start(desk.work(kept))
        await pause(12)
        await cluster.kill("b")
        await run.send("end", retry=5)
        assert await run == ["re got 2 and 1", "re re x"]
        assert (len(ASKED), len(CALLED)) == (5 * times, 2 * times)
        assert not kept or len(set(CALLED)) == 2
        assert (await KEPT.run("outside")).output == "re outside"


class Impatient(quorate.Agent):
    @quorate.durable
    async def work(self):
        async def ask(text):
            return (await KEPT.run(text)).output

        said = await asyncio.gather(asyncio.wait_for(ask("a"), 60), ask("b"))
        said += [await asyncio.wait_for(ask(text), 60) for text in "cd"]
        await quorate.receive("end")
        return [*said, await ask("e")]


@pytest.mark.parametrize(
    ("before", "after"), [(python_3_11, python_3_12), (python_3_12, python_3_11)]
)
async def test_runs_inside_wait_for_find_their_results_on_another_python(
    before, after, monkeypatch
):
    before(monkeypatch)
    async with one_on_b(Impatient) as (cluster, desk):
        run = await cluster.hosts["a"].runs.start(desk.work())
        await pause(5)
        after(monkeypatch)
        await cluster.kill("b")
        await run.send("end", retry=5)
        assert await run == [f"re {text}" for text in "abcde"]
        assert len(ASKED) == 5
