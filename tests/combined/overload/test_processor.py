"""The targets for overload also hold when the bottleneck is the host's processor."""

import asyncio
import random
from contextlib import asynccontextmanager

import pytest

import quorate
from quorate.chaos.virtual.cluster import run
from quorate.hosts.agents.activation.yielding import TurnGate
from tests.combined.overload.load import at_once, cluster_of, counted, offer, outcome, slowest_s

pytestmark = [pytest.mark.slow, pytest.mark.runner(run=run)]

TURN_S = 0.012
CAPACITY = 1 / TURN_S


def use_processor(seconds):
    asyncio.get_running_loop().world.queue.work(seconds)


class Computer(quorate.Agent):
    async def on_activate(self):
        self.seen = []

    async def compute(self, seconds=TURN_S):
        use_processor(seconds)

    async def compute_later(self):
        await asyncio.sleep(0.001)  # tidy-ok: virtual time
        use_processor(TURN_S)

    @quorate.shared
    async def shared(self, tag=None, seconds=TURN_S):
        self.seen.append(tag)
        use_processor(seconds)

    @quorate.shared
    async def shared_later(self):
        await asyncio.sleep(0.001)  # tidy-ok: virtual time
        use_processor(TURN_S)

    @quorate.shared
    async def poll(self, seconds):
        await asyncio.sleep(seconds)  # tidy-ok: virtual time

    async def converse(self, awaits):
        for _ in range(awaits):
            use_processor(0.0001)
            await asyncio.sleep(0.001)  # tidy-ok: virtual time

    async def wait_for_ever(self):
        try:
            while True:
                await asyncio.sleep(0)
                use_processor(TURN_S)
        finally:
            self.seen.append("ended")

    async def tags(self):
        return self.seen


@asynccontextmanager
async def agents_on_one_host(count):
    async with cluster_of(3) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Computer)
        start = cluster.hosts["a"].agents.start
        yield [await start(Computer, f"c{n}", hints={"host": "b"}) for n in range(count)]


def overload(method, agents, factor, seconds=10):
    """Return the outcomes of a burst, of calls 3 s after it, and of a bystander's calls."""

    async def main():
        async with agents_on_one_host(agents + 1) as (bystander, *crowd):
            choose = random.Random(1).choice

            def call():
                return getattr(choose(crowd), method)()

            others = asyncio.create_task(offer(bystander.tags, 2, seconds))
            loop, burst = asyncio.get_running_loop(), []
            began = loop.time()
            for number in range(round(factor * CAPACITY * seconds)):
                if (wait_s := began + number / factor / CAPACITY - loop.time()) > 0:
                    await asyncio.sleep(wait_s)  # tidy-ok: virtual time
                burst.append(asyncio.create_task(outcome(call)))
            await asyncio.sleep(3)  # tidy-ok: virtual time
            after = await offer(call, CAPACITY / 2, 2)
            return await asyncio.gather(*burst), await after, await (await others)

    return run(main())


def median_s(outcomes, name):
    times = sorted(seconds for one, seconds in outcomes if one == name)
    return times[len(times) // 2]


@pytest.mark.heavy_combinations
@pytest.mark.parametrize(
    ("method", "agents", "factor"),
    [
        ("compute", 100, 2),
        ("compute", 100, 10),
        ("compute", 600, 3),
        ("compute_later", 100, 2),
        ("shared", 1, 2),
        ("shared", 1, 10),
        ("shared", 100, 3),
        ("shared_later", 1, 2),
        ("shared_later", 1, 10),
    ],
)
def test_a_saturated_host_refuses_quickly_and_serves_a_bystander(method, agents, factor):
    burst, after, others = overload(method, agents, factor)
    names = counted(burst)
    assert names["ok"] >= 0.8 * 10 * CAPACITY
    assert names["Overloaded"] >= 0.9 * (names.total() - names["ok"])
    if factor == 10:  # the smaller loads end before their first calls have run out of time
        assert median_s(burst[-len(burst) // 4 :], "Overloaded") < 0.3
    assert counted(after).keys() == {"ok"}
    assert counted(others).keys() == {"ok"}
    assert median_s(others, "ok") < 0.3 and slowest_s(others, "ok") < 1.5


def test_injected_bug_with_equal_turns_the_bystander_waits_for_everybody(monkeypatch):
    monkeypatch.setattr(TurnGate, "_cost", lambda *_: 1.0)
    *_, others = overload("compute", 100, 2)
    assert median_s(others, "ok") > 1


@pytest.mark.parametrize("turn_s", [TURN_S, 0.0001])
async def test_a_long_mailbox_that_fits_its_deadline_is_not_refused(turn_s):
    async with agents_on_one_host(50) as (first, second, *crowd):
        brief = [at_once(one.compute, 2) for one in crowd]
        await asyncio.sleep(0.5)  # tidy-ok: virtual time
        rate, calls = 0.1 / turn_s, []
        for _ in range(10):
            for one in (first, second):
                calls.append(at_once(lambda one=one: one.compute(turn_s), min(90, int(rate))))
            await asyncio.sleep(0.05)  # tidy-ok: virtual time
        outcomes = [one for batch in await asyncio.gather(*brief, *calls) for one in batch]
    assert counted(outcomes).keys() == {"ok"}


async def test_shared_calls_start_in_order_and_refused_ones_never_start():
    async with agents_on_one_host(1) as (agent,):
        calls = (outcome(lambda tag=tag: agent.shared(tag)) for tag in range(1000))
        outcomes = await asyncio.gather(*calls)
        seen = await agent.tags()
    assert seen == sorted(seen)
    assert counted(outcomes)["Overloaded"] >= 0.9 * (1000 - counted(outcomes)["ok"])
    assert all(outcomes[tag][0] != "Overloaded" for tag in seen)


async def test_slow_shared_calls_do_not_slow_down_later_quick_ones():
    async with agents_on_one_host(1) as (agent,):
        await at_once(lambda: agent.shared(seconds=0.1), 2)
        outcomes = await at_once(lambda: agent.shared(seconds=0), 1000)
    assert counted(outcomes).keys() == {"ok"} and slowest_s(outcomes, "ok") < 1


async def test_a_flood_of_short_turns_does_not_starve_a_long_one():
    async with agents_on_one_host(21) as (heavy, *crowd):
        for one in crowd:
            for _ in range(500):
                one.tell.compute(0.001)
        outcomes = [await outcome(lambda: heavy.compute(0.1)) for _ in range(10)]
    assert counted(outcomes).keys() == {"ok"} and slowest_s(outcomes, "ok") < 0.5


async def test_a_method_with_many_awaits_does_not_wait_a_cycle_for_each():
    async with agents_on_one_host(101) as (agent, *crowd):
        for one in crowd:
            for _ in range(10):
                one.tell.compute()
        await asyncio.sleep(2)  # tidy-ok: virtual time
        outcomes = [await outcome(lambda: agent.converse(20)) for _ in range(3)]
    assert counted(outcomes).keys() == {"ok"} and slowest_s(outcomes, "ok") < 2.5


async def test_a_method_that_waits_at_the_gate_can_be_cancelled():
    async with agents_on_one_host(21) as (agent, *crowd):
        load = asyncio.gather(*(at_once(one.compute, 10) for one in crowd))
        await asyncio.sleep(0.2)  # tidy-ok: virtual time
        name, _ = await outcome(agent.options(timeout=1, on_cancel="stop").wait_for_ever)
        await load
        seen = await agent.tags()
    assert name != "ok" and seen == ["ended"]


async def test_one_slow_turn_does_not_throttle_later_polls():
    async with agents_on_one_host(1) as (agent,):
        poll = asyncio.ensure_future(agent.poll(1))
        await asyncio.sleep(0.1)  # tidy-ok: virtual time
        await agent.shared(seconds=0.03)
        await poll
        outcomes = await at_once(lambda: agent.options(timeout=10).poll(6), 500)
    assert counted(outcomes).keys() == {"ok"} and slowest_s(outcomes, "ok") < 7


async def test_one_heavy_turn_does_not_slow_every_later_await():
    async with agents_on_one_host(101) as (agent, *crowd):

        async def keep_busy(other):
            while True:
                await outcome(lambda: other.compute(0.005))

        tasks = [asyncio.create_task(keep_busy(other)) for other in crowd]
        await asyncio.sleep(3)  # tidy-ok: virtual time
        await agent.compute(0.05)
        result = await outcome(lambda: agent.options(timeout=60).converse(50))
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        name, seconds = result
    assert name == "ok" and seconds < 6
