"""No code of a simulation runs after its end, when the garbage collector finds it."""

import asyncio
import sys
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.chaos.virtual.task_cleanup import GeneratorTracker

cleaned: list[str] = []
kept: list[object] = []


@pytest.fixture(autouse=True)
def _empty():
    cleaned.clear()
    yield
    kept.clear()


def keep(work):
    kept.append(work)  # as a reference cycle would
    return work


@asynccontextmanager
async def slow_cleanup(name):
    never = asyncio.get_running_loop().create_future
    try:
        yield
    finally:
        try:
            await never()
        finally:
            cleaned.append(name)


async def inner():
    async with slow_cleanup("inner"):
        yield 1
        await asyncio.sleep(1000)


async def outer():
    async with slow_cleanup("outer"):
        async for item in keep(inner()):
            yield item


async def read(pause_s):
    async with slow_cleanup("task"):
        async for _ in keep(outer()):
            await asyncio.sleep(pause_s)


class Reader(quorate.Agent):
    async def read(self, pause_s: float) -> None:
        await keep(read(pause_s))


async def killed_while_reading(pause_s):
    async with VirtualCluster.local(1) as cluster:
        cluster.hosts["a"].agents.register(Reader)
        reader = await cluster.hosts["a"].agents.start(Reader, "reader")
        call = asyncio.create_task(reader.read(pause_s))
        await asyncio.sleep(1)
        await cluster.kill("a")
        await asyncio.gather(call, return_exceptions=True)
        assert not cleaned


@pytest.mark.parametrize("pause_s", [0, 1000], ids=["at_await", "at_yield"])
def test_the_generators_of_a_killed_host_end_with_the_simulation(pause_s):
    hooks = sys.get_asyncgen_hooks()
    run(killed_while_reading(pause_s))
    assert sorted(cleaned) == ["inner", "outer", "task"]
    assert [kept[0].cr_frame, kept[1].ag_frame, kept[2].ag_frame] == [None] * 3
    assert sys.get_asyncgen_hooks() == hooks


def test_injected_bug_generators_are_left_suspended(monkeypatch):
    later = []
    close = GeneratorTracker.close
    monkeypatch.setattr(
        GeneratorTracker, "close", lambda self, tasks: later.append((self, list(tasks)))
    )
    run(killed_while_reading(0))
    assert all(generator.ag_frame is not None for generator in kept[1:])
    close(*later[0])
