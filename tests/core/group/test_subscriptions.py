"""A subscriber is woken only by matching events, and adds no cost for other subscribers."""

import asyncio
from typing import Any

import pytest

from quorate.bench.guard.count import WorkCounter
from quorate.core.structures.prefix_index import PrefixIndex
from tests.core.group.fake_group import MiniGroup, MiniHost
from tests.core.group.virtual import run_virtual

pytestmark = pytest.mark.runner(run=run_virtual)


async def steps_of_a_put(host: MiniHost) -> int:
    with WorkCounter():
        await host.kv.put("other", 0)  # Python counts from the second time on
    with WorkCounter() as steps:
        await host.kv.put("other", 1)
    return steps.steps


async def beside_watches(host: MiniHost, count: int) -> int:
    async def follow(prefix: str) -> None:
        async for _ in host.kv.watch(prefix):
            raise AssertionError("nobody writes there")

    tasks = [asyncio.ensure_future(follow(f"room/{at}/")) for at in range(count)]
    await host.mini.pass_time(1)
    steps = await steps_of_a_put(host)
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    return steps


async def beside_a_line(host: MiniHost, count: int) -> int:
    """All waiters are served, in order."""
    served: list[int] = []

    async def wait(at: int) -> None:
        async with host.lock("l"):
            served.append(at)

    async with host.lock("l"):
        line = [asyncio.ensure_future(wait(at)) for at in range(count)]
        await host.mini.pass_time(1)
        steps = await steps_of_a_put(host)
    await asyncio.gather(*line)
    assert served == list(range(count))
    return steps


def cost_beside(crowd: Any, count: int) -> int:
    async def scenario() -> int:
        async with MiniGroup("a") as mini:
            return await crowd(mini.hosts["a"], count)

    return run_virtual(scenario())


@pytest.mark.parametrize("crowd", [beside_watches, beside_a_line])
def test_a_put_pays_for_nobody_who_waits_for_something_else(crowd: Any) -> None:
    few, many = cost_beside(crowd, 2), cost_beside(crowd, 200)
    assert many < 1.1 * few, (few, many)


def test_looking_at_each_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Injected bug: every subscription is compared with every event."""

    def of(self: PrefixIndex[Any], key: str) -> list[Any]:
        found = self._by_prefix  # pyright: ignore[reportPrivateUsage]
        return [one for prefix, some in found.items() if key.startswith(prefix) for one in some]

    monkeypatch.setattr(PrefixIndex, "of", of)
    assert cost_beside(beside_watches, 200) > 1.1 * cost_beside(beside_watches, 2)


async def test_a_watch_gets_what_it_wants_once_however_it_waits() -> None:
    """Overlapping prefixes, an abandoned wait, a late reader, and another host."""

    async with MiniGroup("ab") as mini:
        a, b = mini.hosts["a"], mini.hosts["b"]
        watches = [b.kv.watch(prefix) for prefix in ("", "k", "k/1", "k/1/long", "x")]
        first = [asyncio.ensure_future(anext(watch)) for watch in watches]
        await mini.pass_time(1)
        assert {watch.cursor for watch in watches} == {b.machine.revision + 1}
        for task in first[:3]:
            task.cancel()
        await a.kv.put("k/1", "one")
        await a.kv.put("y", "two")
        await a.kv.put("k/1", "three")
        await mini.pass_time(1)
        found = [[(await anext(watch)).value for _ in range(2)] for watch in watches[:3]]
        assert found == [["one", "two"], ["one", "three"], ["one", "three"]]
        assert not first[3].done() and not first[4].done()
        assert watches[3].cursor == b.machine.revision + 1, "it has seen all of that"
        await a.kv.put("x", "four")
        assert (await first[4]).value == "four"
        first[3].cancel()


async def test_a_waiter_rereads_the_history_after_a_snapshot() -> None:
    def _ignore(events: list[Any], revision: int) -> None:
        """What a snapshot has brought was never applied here."""

    async with MiniGroup("ab") as mini:
        a, b = mini.hosts["a"], mini.hosts["b"]
        watch = b.kv.watch("k")
        waiting = asyncio.ensure_future(anext(watch))
        await mini.pass_time(1)
        deaf, b.group.subscriptions.on_events = b.group.subscriptions.on_events, _ignore
        await a.kv.put("k", 1)
        await mini.pass_time(1)
        b.group.subscriptions.on_events = deaf
        b.group.on_snapshot_installed()
        assert (await waiting).value == 1


async def test_a_cancelled_wait_leaves_nothing_even_without_a_leader() -> None:
    """Neither a one-hour lease nor a queue entry remains, however long the group is
    unresponsive.
    """

    async def hold(host: MiniHost, ttl: float | None) -> None:
        async with host.lock("l", ttl=ttl):
            await host.mini.loop.create_future()  # until it is cancelled

    async with MiniGroup() as mini:
        b = mini.hosts["b"]
        for ttl in (None, 3600.0):
            for steps in range(1, 12):
                entering = asyncio.ensure_future(hold(b, ttl))
                await mini.pass_time(steps * 0.0005)
                mini.lead(None)
                entering.cancel()
                await asyncio.gather(entering, return_exceptions=True)
                await mini.pass_time(10)
                mini.lead("a")
                await mini.pass_time(3)
                assert b.machine.lock("l") is None, (ttl, steps)
                assert all(one.ttl_ms < 3_600_000 for one in b.machine.leases())


async def test_a_lock_whose_release_retrieve_error_is_released_later() -> None:
    async with MiniGroup() as mini:
        a, b = mini.hosts["a"], mini.hosts["b"]
        async with b.lock("l"):
            mini.lead(None)
        await mini.pass_time(3)
        mini.lead("a")
        async with a.lock("l", timeout=3):
            assert b.machine.lock("l")
