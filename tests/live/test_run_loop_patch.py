"""The body of a run on real event loops, beside other instrumentation and with real I/O."""

import asyncio
import threading
import time
from contextlib import suppress

import anyio
import pytest
import uvloop

import quorate

pytestmark = pytest.mark.processes

SHADOWED = ("call_soon", "call_later", "call_at", "create_future")
DECISIONS = []
EFFECTS = []


async def fetch(page):
    await asyncio.sleep(page * 7 % 5 / 200)
    EFFECTS.append(page)
    return page


def book(began):
    began.set()
    time.sleep(0.5)
    return "room"


class Crawler(quorate.Agent):
    @quorate.durable
    async def crawl(self):
        seen, limit = [], asyncio.Semaphore(3)

        async def limited(page):
            async with limit:
                return await quorate.step(f"fetch/{page}", fetch, page)

        for one in asyncio.as_completed([limited(page) for page in range(12)]):
            seen.append(await one)
        await asyncio.to_thread(time.sleep, 0.01)
        with anyio.move_on_after(0.01):  # it repeats its cancellation in every turn of the loop
            await anyio.sleep(60)
        with suppress(TimeoutError):
            async with asyncio.timeout(0.05), asyncio.TaskGroup() as group:
                for name in "abcde":
                    group.create_task(self._wait(name, seen))
        DECISIONS.append(seen)
        return await quorate.receive("end")

    async def _wait(self, name, seen):
        try:
            await quorate.receive(name)
        finally:
            seen.append(name)

    @quorate.durable
    async def trip(self):
        await quorate.step("hotel", book, BEGAN, undo=EFFECTS.append)


BEGAN = threading.Event()


def instrument(loop, how, calls):
    def wrapping_factory(loop, coroutine, **options):
        async def traced():
            calls.append(getattr(coroutine, "__qualname__", ""))
            return await coroutine

        task = asyncio.Task(traced(), loop=loop, **options)
        task.add_done_callback(lambda _: coroutine.close())
        return task

    if how == "eager":
        loop.set_task_factory(asyncio.eager_task_factory)
        probe = fetch(0)
        try:
            loop.create_task(probe).cancel()
        except TypeError:
            probe.close()
            loop.set_task_factory(None)
            pytest.skip("this uvloop has no eager tasks on this version of Python")
    elif how == "wrapping":
        plain = loop.call_later
        loop.call_later = lambda *args, **options: plain(*args, **options)
        loop.set_task_factory(wrapping_factory)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("how", ["plain", "eager", "wrapping"])
@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_a_replay_decides_the_same_and_leaves_the_loop_as_it_was(run, how, tmp_path):
    async def main():
        loop, calls = asyncio.get_running_loop(), []
        instrument(loop, how, calls)

        def hooks():
            return loop.get_task_factory(), [vars(loop).get(name) for name in SHADOWED]

        before = hooks()
        for executions in (1, 2, 3):
            async with quorate.Host.open(tmp_path / "a", timeout_s=30) as host:
                crawl = host.agents.get(Crawler, "crawler").crawl()
                one = await host.runs.start(crawl, request_id="r", timeout=30)
                while len(DECISIONS) < executions:
                    assert hooks() == before
                    await asyncio.sleep(0.001)
                if executions == 3:
                    await one.send("end", 7, timeout=30)
                    assert await one == 7
        assert DECISIONS[0] == DECISIONS[1] == DECISIONS[2] and len(DECISIONS[0]) == 17
        assert sorted(EFFECTS) == list(range(12))
        assert how != "wrapping" or "Crawler._wait" in calls

    DECISIONS.clear()
    EFFECTS.clear()
    run(asyncio.wait_for(main(), 120))


def test_a_step_that_finishes_in_its_thread_after_a_cancel_is_undone(tmp_path):
    async def main():
        async with quorate.Host.open(tmp_path / "a", timeout_s=30) as host:
            run = await host.runs.start(host.agents.get(Crawler, "crawler").trip(), timeout=30)
            assert await asyncio.to_thread(BEGAN.wait, 30)
            await run.cancel(timeout=30)
            with suppress(quorate.Cancelled):
                await run
            assert (run.status, EFFECTS) in (("cancelled", ["room"]), ("done", []))

    EFFECTS.clear()
    asyncio.run(asyncio.wait_for(main(), 120))
