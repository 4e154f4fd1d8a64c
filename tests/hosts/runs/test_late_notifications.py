"""Runs on a host that learns of a move late, and on one whose clock is set back."""

import asyncio

import quorate
from tests.hosts.runs.hosts import one_on_b, pause, set_clocks


async def test_the_former_host_of_an_agent_begins_no_step_and_passes_no_fence():
    fences, begun, go = [], [], asyncio.Event()

    class Walker(quorate.Agent):
        @quorate.durable
        async def walk(self):
            fences.append(self.fence)
            await go.wait()
            await quorate.step("one", begun.append, self.fence.token)

    async with one_on_b(Walker) as (cluster, walker):
        a, b = cluster.hosts["a"], cluster.hosts["b"]
        run = await a.runs.start(walker.walk())
        await pause(1)
        cluster.world.machines["b"].disk.model.stalled_s = 0.4
        move = asyncio.ensure_future(b.agents.move("one", "c"))
        await pause(0.2)
        assert (b.agents.look("one").host, a.agents.look("one").host) == ("b", "c")
        assert [fence.holds for fence in fences] == [False, True]
        go.set()
        await move
        await run
        assert begun == [fences[1].token]


async def test_a_pause_between_two_tries_does_not_grow_when_the_clock_is_set_back():
    tries = []

    class Shy(quorate.Agent):
        async def speak(self):
            retry = quorate.Retry(3, delay=2, delay_max=2)
            self.agents.get("one").options(delivery="exactly_once", retry=retry).tell.hear()

        async def hear(self):
            tries.append(1)
            assert len(tries) > 1

    async with one_on_b(Shy) as (cluster, shy):
        await shy.speak()
        await pause(1)
        assert len(tries) == 1
        set_clocks(cluster, -600)
        await pause(4)
        assert len(tries) == 2


async def test_a_sleep_keeps_its_duration_when_the_clock_is_set_back():
    class Sleeper(quorate.Agent):
        @quorate.durable
        async def nap(self):
            await quorate.sleep(5)

    async with one_on_b(Sleeper) as (cluster, sleeper):
        nap = asyncio.ensure_future(await cluster.hosts["a"].runs.start(sleeper.nap()))
        await pause(1)
        set_clocks(cluster, -600)
        await pause(3.5)
        assert not nap.done()
        await asyncio.wait_for(nap, 3)
