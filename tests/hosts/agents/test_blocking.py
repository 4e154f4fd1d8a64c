"""Blocking methods run in a named, bounded thread pool, never on the event loop."""

import asyncio
import threading
import time
from typing import Any

import pytest

import quorate
from quorate import AgentError, UsageError
from quorate.hosts.agents.activation.thread_pools import Pools
from quorate.hosts.agents.messaging.proxy import AgentProxy
from quorate.hosts.agents.model.blocking import PoolOptions
from quorate.hosts.agents.model.classes import AgentBaseTypes, Classes
from quorate.hosts.api.agent import Agent
from tests.hosts.agents.conftest import AgentCluster
from tests.scenarios import run_real

pytestmark = pytest.mark.runner(run=run_real)

GATES: dict[str, threading.Event] = {}
"""What bodies wait for, by name."""


class Ocr(quorate.Agent):
    """Runs slow work off the event loop."""

    kind = "blocking.Ocr"

    def __init__(self) -> None:
        self.pages = 0

    @quorate.blocking(pool="gpu", concurrency=2)
    def read(self, page: str, *, gate: str = "") -> list[str]:
        if gate:
            GATES[gate].wait(30)
        self.pages += 1
        return [page.upper(), threading.current_thread().name]

    @quorate.shared
    @quorate.blocking(pool="gpu")
    def peek(self, gate: str) -> int:
        GATES[gate].wait(30)
        return self.pages

    async def read_and_keep(self, page: str) -> str:
        text, _ = await self.read(page)
        await self.state.put("text", text)
        return str(await self.state.get("text"))

    @quorate.blocking()
    def misuse(self, how: str) -> None:
        match how:
            case "state":
                self.state.put("x", 1)  # type: ignore[unused-coroutine]  # pyright: ignore
            case "remind":
                self.remind("x", after=1)  # type: ignore[unused-coroutine]  # pyright: ignore
            case "stop":
                self.stop()  # type: ignore[unused-coroutine]  # pyright: ignore
            case "agents":
                self.agents.get("x")
            case _:
                raise SystemExit(how)


@pytest.mark.runner(fixture="harness")
async def test_a_body_has_its_arguments_and_attributes_and_the_state_is_for_the_loop(
    harness: AgentCluster,
) -> None:
    """In virtual time, where bodies run on the loop."""

    a = harness.hosts[0].agents
    a.register(Ocr)
    ocr = await a.start(Ocr, harness.name(), hints={"host": "a"})
    assert (await ocr.read("tea"))[0] == "TEA"
    assert await ocr.read_and_keep("two") == "TWO"


async def test_a_blocked_method_holds_up_its_pool_and_nothing_else() -> None:
    async with quorate.Cluster.local(1) as cluster:
        a = cluster.hosts["a"].agents
        one = await a.start(Ocr, "one")
        GATES["g"] = threading.Event()
        held = [one.ask.peek("g") for _ in range(3)]
        other = await a.start(Ocr, "two")
        for how in ("state", "remind", "stop", "agents"):
            with pytest.raises(UsageError, match="only on the event loop"):
                await other.misuse(how)
        with pytest.raises(AgentError, match="SystemExit: 3"):
            await other.misuse("3")
        statistics = cluster.hosts["a"].runtime.agents.statistics()["pools"]
        assert {**statistics["gpu"], "runs_total": 0} == {
            "running": 2,
            "waiting": 1,
            "concurrency": 2,
            "runs_total": 0,
            "refused_total": 0,
        }
        GATES["g"].set()
        assert await asyncio.gather(*(one.future for one in held)) == [0, 0, 0]
        text, thread = await other.read("tea")
        assert text == "TEA" and thread.startswith("quorate pool gpu")


async def rounds() -> None:
    """Let everything run that is ready, and what that makes ready."""
    for _ in range(10):
        await asyncio.sleep(0)


class User:
    def __init__(self) -> None:
        self.alive = True


async def test_an_agent_that_stays_waits_for_its_thread_and_one_that_left_does_not() -> None:
    pools = Pools(asyncio.get_running_loop(), time.monotonic, {"p": 1}, has_threads=True)
    for stays in (True, False):
        gate, user = threading.Event(), User()
        turn = asyncio.create_task(pools.run(PoolOptions("p", None), gate.wait, user))
        later = asyncio.create_task(pools.run(PoolOptions("p", None), list, user))
        await rounds()
        user.alive = stays
        later.cancel()
        turn.cancel()
        await asyncio.wait((later,))
        await rounds()
        assert turn.done() is not stays
        gate.set()
        with pytest.raises(asyncio.CancelledError):
            await turn
        assert await pools.run(PoolOptions("p", None), lambda: 7, user) == 7
    pools.stop()


async def test_a_burst_waits_for_a_thread() -> None:
    pools, user = (
        Pools(asyncio.get_running_loop(), time.monotonic, {"p": 1}, has_threads=True),
        User(),
    )
    gate = threading.Event()

    def run() -> asyncio.Task[Any]:
        return asyncio.create_task(pools.run(PoolOptions("p", None), gate.wait, user))

    asks = [run() for _ in range(2000)]
    await asyncio.sleep(0)
    assert pools.statistics()["p"]["waiting"] == 1999
    gate.set()
    assert all(await asyncio.gather(*asks))
    pools.stop()


def test_misuse_of_blocking_is_refused_where_it_occurs() -> None:
    with pytest.raises(UsageError, match="is async"):

        @quorate.blocking()
        async def waits() -> None: ...

    with pytest.raises(UsageError, match="concurrency="):
        quorate.blocking(concurrency=0)
    with pytest.raises(UsageError, match="pool="):
        quorate.blocking(pool="")

    class Greedy(quorate.Agent):
        @quorate.blocking(pool="gpu", concurrency=9)
        def read(self) -> None: ...

    classes = Classes(AgentBaseTypes(Agent, AgentProxy))
    classes.register(Ocr)
    with pytest.raises(UsageError, match="already has concurrency 2, not 9"):
        classes.register(Greedy)


@pytest.mark.runner(run=asyncio.run)
async def test_a_class_can_be_tried_without_a_host() -> None:
    assert (await Ocr().read("tea"))[0] == "TEA"
