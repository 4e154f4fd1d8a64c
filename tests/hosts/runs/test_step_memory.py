"""A finished step is freed at once, without work for the garbage collector."""

import asyncio
import gc
import weakref

import quorate
from tests.hosts.runs.scripted import EFFECTS, do, play


class Argument:
    pass


async def ignore(_):
    return None


def test_finished_steps_release_their_arguments():
    alive = weakref.WeakSet()

    def step(name):
        alive.add(argument := Argument())
        return quorate.step(name, ignore, argument)

    async def body(_):
        for number in range(20):
            await step(f"alone/{number}")
        await asyncio.gather(*(step(f"gathered/{number}") for number in range(20)))
        await quorate.step("last", do, "last")
        await quorate.receive("close")

    async def scenario(stage):
        await stage.start(body, wait_s=1)
        assert EFFECTS == ["last"]
        assert not alive

    gc.disable()
    try:
        play(scenario, 1)
    finally:
        gc.enable()
