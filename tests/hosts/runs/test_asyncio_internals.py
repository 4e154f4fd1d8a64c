"""Runs are refused on an interpreter whose asyncio differs from what the replay assumes."""

import asyncio

import pytest
import uvloop

import quorate
from quorate.hosts.runs.replay import asyncio_internals
from quorate.hosts.runs.replay.asyncio_internals import check_asyncio
from tests.hosts.runs.hosts import one_on_b


class Plain(quorate.Agent):
    @quorate.durable
    async def answer(self):
        return 42


@pytest.fixture(autouse=True)
def unchecked():
    check_asyncio.cache_clear()


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_the_check_passes_and_restores_the_loop(run):
    async def main():
        attributes = vars(asyncio.get_running_loop())
        before = dict(attributes)
        check_asyncio()
        assert attributes == before and len(asyncio.all_tasks()) == 1
        await asyncio.sleep(0)  # an expired timeout that was left behind would cancel this

    run(main())


@pytest.mark.parametrize(
    "name", ["SLEEP", "WAIT", "AS_COMPLETED", "FUTURES", "GATHERED", "ERROR", "OUTER", "COLLECTS"]
)
async def test_a_changed_name_is_detected(name, monkeypatch):
    monkeypatch.setattr(asyncio_internals, name, "renamed")
    with pytest.raises(quorate.UsageError, match="cannot be replayed on Python"):
        check_asyncio()


async def test_a_new_run_fails_with_the_reason(monkeypatch):
    monkeypatch.setattr(asyncio_internals, "WAIT", "renamed")
    async with one_on_b(Plain) as (_, agent):
        with pytest.raises(quorate.UsageError, match=r"implementation of asyncio\.wait:"):
            await agent.answer()


class Stepping(quorate.Agent):
    @quorate.durable
    async def answer(self):
        await asyncio.wait_for(quorate.step("one", asyncio.sleep, 0), 60)
        return await quorate.receive("answer")


async def test_the_check_passes_if_the_first_body_of_a_process_is_a_replay():
    async with one_on_b(Stepping) as (cluster, agent):
        a = cluster.hosts["a"]
        run = await a.runs.start(agent.answer())
        await anext(run.watch())
        check_asyncio.cache_clear()
        await a.agents.move("one", "c")
        await run.send("answer", 42)
        assert await run == 42
