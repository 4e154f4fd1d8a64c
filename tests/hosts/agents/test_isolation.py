"""Isolation between agents on one host: an agent delays others by at most one turn, and an
exception in a method ends only that turn.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, cast

import pytest

import quorate
from quorate import AgentError, Overloaded
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.activation.yielding import ROUND_S
from tests.hosts.agents.conftest import SCENARIO_S, AgentCluster

TURN_S = 0.05
work: Callable[[float], None] = lambda seconds: None  # noqa: E731 - set by each story


class Busy(quorate.Agent):
    """Uses the loop, and awaits nothing."""

    kind = "neighbours.Busy"

    async def step(self, seconds: float = TURN_S) -> None:
        work(seconds)

    async def keep(self) -> None:
        work(TURN_S)
        await self.state.put("x", 1)

    @quorate.shared
    async def look(self) -> None:
        work(TURN_S)


def alone(
    scenario: Callable[[VirtualCluster], Coroutine[Any, Any, None]],
    *,
    hosts: int = 1,
    **settings: Any,
) -> None:
    """Run a scenario on its own hosts in virtual time."""
    global work
    cluster = VirtualCluster(hosts, settings, seed=1)
    work = cluster.world.queue.work

    async def whole() -> None:
        async with cluster:
            await scenario(cluster)

    cluster.loop.run_until_complete(asyncio.wait_for(whole(), SCENARIO_S))
    cluster.loop.close()


pytestmark = pytest.mark.runner(run=alone)


async def longest_wait(loop: asyncio.AbstractEventLoop, until: asyncio.Future[Any]) -> float:
    """The longest wait of a task that wants the loop every millisecond."""
    worst, last = 0.0, loop.time()
    while not until.done():
        await asyncio.sleep(0.001)  # tidy-ok: virtual time
        worst, last = max(worst, loop.time() - last), loop.time()
    return worst


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("method", ["step", "keep", "look"])
@pytest.mark.parametrize("agents", [1, 20])
async def test_others_wait_for_one_turn_and_not_for_a_mailbox(
    cluster: VirtualCluster, /, method: str, agents: int
) -> None:
    a = cluster.hosts["a"]
    crowd = [await a.agents.start(Busy, f"busy:{number}") for number in range(agents)]
    asks = [
        getattr(one.options(timeout=SCENARIO_S), method)()
        for one in crowd
        for _ in range(60 // agents)
    ]
    worst = await longest_wait(cluster.loop, asyncio.gather(*asks))
    assert TURN_S <= worst < 2 * TURN_S + ROUND_S


async def test_short_turns_follow_each_other_and_let_the_loop_come_round_now_and_then(
    cluster: VirtualCluster, /
) -> None:
    busy = await cluster.hosts["a"].agents.start(Busy, "busy")
    await busy.step()
    asks = asyncio.gather(*(busy.step(0.0001) for _ in range(1000)))
    rounds = 0
    while not asks.done():
        rounds += 1
        await asyncio.sleep(0)
    assert 5 <= rounds <= 40


async def test_turns_have_their_time_beside_others_who_always_work(
    cluster: VirtualCluster, /
) -> None:
    busy = await cluster.hosts["a"].agents.start(Busy, "busy")
    await busy.step()
    asks = asyncio.gather(*(busy.step() for _ in range(20)))
    rounds = 0
    while not asks.done():
        rounds += 1
        work(TURN_S)
        await asyncio.sleep(0)
    assert rounds <= 60


@pytest.mark.runner(run=alone, hosts=3)
async def test_one_long_turn_costs_no_host_its_lease_or_leadership(
    cluster: VirtualCluster, /
) -> None:
    """All three hosts share the loop that it blocks."""

    hosts = cluster.hosts.values()
    for host in hosts:
        host.agents.register(Busy)
    for host in hosts:
        await host.agents.ready(10)
    busy = await cluster.hosts["b"].agents.start(Busy, "busy")
    before = [
        (host.runtime.group.leader, host.runtime.group.term, host.runtime.agents.host_lease.lease)
        for host in hosts
    ]
    for _ in range(3):
        await busy.options(timeout=SCENARIO_S).step(3.0)
        await asyncio.sleep(1)  # tidy-ok: virtual time
    assert before == [
        (host.runtime.group.leader, host.runtime.group.term, host.runtime.agents.host_lease.lease)
        for host in hosts
    ]


@pytest.mark.runner(run=alone, calls_pending_max=3)
async def test_pending_calls_are_limited_by_the_settings(cluster: VirtualCluster, /) -> None:
    busy = await cluster.hosts["a"].agents.start(Busy, "busy")
    asks = [busy.ask.step() for _ in range(3)]
    with pytest.raises(Overloaded, match="3 unanswered calls"):
        busy.ask.step()
    await asyncio.gather(*(one.future for one in asks))
    await busy.step()


class NoText(Exception):
    def __str__(self) -> str:
        return self.args[0]


class Raises(quorate.Agent):
    """Raises what it is asked for."""

    kind = "neighbours.Raises"

    async def on_activate(self) -> None:
        self.memory = 0

    async def fail(self, how: str) -> None:
        self._fail(how)

    @quorate.shared
    async def fail_beside(self, how: str) -> None:
        self._fail(how)

    def fail_plainly(self, how: str) -> None:
        self._fail(how)

    def _fail(self, how: str) -> None:
        self.memory += 1
        match how:
            case "no text":
                raise NoText(404)
            case "odd text":
                raise OSError("cannot open caf\udce9.txt")
            case "empty":
                raise ValueError
            case "exit":
                raise SystemExit(3)
            case "closed":
                raise GeneratorExit
            case _:
                raise asyncio.CancelledError

    async def cancel_itself(self) -> None:
        self.memory += 1
        task = asyncio.current_task()
        assert task is not None
        task.cancel()
        await asyncio.sleep(1)  # tidy-ok: virtual time

    async def count(self) -> int:
        return self.memory


HOW = {
    "no text": "could not be formatted",
    "odd text": r"caf\\udce9",
    "empty": "ValueError",
    "exit": "SystemExit: 3",
    "closed": "GeneratorExit",
    "cancelled": "CancelledError",
}


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.runner(fixture="harness")
async def test_any_exception_reaches_the_caller_and_the_agent_continues(
    harness: AgentCluster, at: str
) -> None:
    for host in harness.hosts:
        host.agents.register(Raises)
    agent = await harness.hosts[0].agents.start(Raises, harness.name(), hints={"host": at})
    loop, failed = asyncio.get_running_loop(), 0
    for how, text in HOW.items():
        for method in (agent.fail, agent.fail_beside, agent.fail_plainly):
            began = loop.time()
            with pytest.raises(AgentError) as caught:
                await cast(Any, method)(how)
            assert (
                text.replace("\\\\", "\\")
                in str(caught.value).encode("utf-8", "backslashreplace").decode()
            )
            assert loop.time() - began < 1
            failed += 1
            assert await agent.count() == failed
    with pytest.raises(AgentError, match="CancelledError"):
        await agent.cancel_itself()
    assert await agent.count() == failed + 1
