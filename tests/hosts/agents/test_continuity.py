"""Calls keep being answered around a self-stop, a move and a cycle of asks."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.activation.activations import Activations
from quorate.hosts.agents.health.monitor import HealthMonitor
from quorate.hosts.agents.health.rules import HealthHistory
from quorate.hosts.agents.messaging import deadlocks, inbox
from quorate.hosts.agents.migration import quiesce
from quorate.hosts.agents.model.lifecycle import LifecycleEvent
from quorate.hosts.api.agents import Agents
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow


class Cart(quorate.Agent):
    async def add(self) -> None:
        await self.state.update("items", lambda count: count + 1, default=0)

    async def items(self) -> int:
        return await self.state.get("items", default=0)

    async def check_out(self, seconds: float = 0) -> None:
        await pause(seconds)
        await self.stop("checked out")


class Room(quorate.Agent):
    @quorate.shared
    async def poll(self, seconds: float) -> str:
        await pause(seconds)
        return self.host_id

    async def say(self) -> None:
        pass

    async def visit(self, name: str, method: str, *args: Any) -> str:
        await pause(0.05)
        return await getattr(self.agents.get(Guest if name == "guest" else Room, name), method)(
            *args
        )


class Guest(quorate.Agent):
    async def on_activate(self) -> None:
        self.seen = await self.agents.get("room").poll(0)

    async def host_seen(self) -> str:
        return self.seen


class Stuck(quorate.Agent):
    turn_timeout_s = 0.5

    async def hang(self) -> None:
        for _ in range(50):
            with suppress(asyncio.CancelledError):
                await pause(0.2)


def on_cluster(test: Callable[[Any, Any], Awaitable[None]]) -> Callable[[], None]:
    async def scenario() -> None:
        async with VirtualCluster.local(3, **FAST) as cluster:
            for host in cluster.hosts.values():
                for cls in (Cart, Room, Guest, Stuck):
                    host.agents.register(cls)
                await host.agents.ready(30)
            await pause(1)
            await test(cluster, cluster.hosts["a"].agents)

    return lambda: run_scenario(scenario())


@on_cluster
async def test_a_call_after_a_self_stop_starts_a_new_agent(cluster, agents) -> None:
    for number in range(30):
        cart = agents.get(Cart, f"cart:{number}")
        await cart.add()
        await cart.check_out()
        began = asyncio.get_running_loop().time()
        assert await cart.items() == 0
        assert asyncio.get_running_loop().time() - began < 0.5


@on_cluster
async def test_messages_that_wait_behind_a_self_stop_start_a_new_agent(cluster, agents) -> None:
    for host in cluster.hosts:
        cart = agents.get(Cart, f"cart:{host}", hints={"host": host})
        await cart.add()
        leaving = cart.ask.check_out(0.1)
        cart.tell.add()
        cart.tell.add()
        assert await cart.items() == 2
        await leaving


@on_cluster
async def test_a_proxy_without_a_class_starts_no_agent(cluster, agents) -> None:
    for host in cluster.hosts:
        cart = await agents.start(Cart, f"cart:{host}", hints={"host": host})
        leaving = cart.ask.check_out(0.1)
        with pytest.raises(quorate.AgentNotFound):
            await cart.items()
        await leaving


async def say_until(room: Any, done: asyncio.Future[Any]) -> None:
    while not done.done():
        await room.options(timeout=1).say()
        await pause(0.3)


@on_cluster
async def test_a_long_shared_call_fails_no_call_during_a_stop(cluster, agents) -> None:
    room = await agents.start(Room, "room", hints={"host": "b"})
    poll = room.options(timeout=60).ask.poll(20)
    await pause(1)
    await say_until(room, asyncio.create_task(cluster.stop_host("b")))
    assert await poll == "b"
    assert await room.poll(0) != "b"


@on_cluster
async def test_a_move_ends_a_shared_call_that_outlasts_it(cluster, agents) -> None:
    room = await agents.start(Room, "room", hints={"host": "b"})
    poll = room.options(timeout=60).ask.poll(50)
    await pause(1)
    await say_until(room, moving := asyncio.create_task(agents.move("room", "c", timeout=10)))
    assert moving.result().host == "c"
    with pytest.raises(quorate.Fenced, match="moving"):
        await poll


@on_cluster
async def test_overlapping_short_shared_calls_do_not_delay_a_move(cluster, agents) -> None:
    room, polls = await agents.start(Room, "room", hints={"host": "b"}), []
    for _ in range(4):
        polls.append(room.ask.poll(1.5))
        await pause(0.3)
    moving = asyncio.create_task(agents.move("room", "c", timeout=60))
    while not moving.done():
        polls.append(room.ask.poll(1.5))
        await pause(0.3)
    assert len(polls) < 12
    assert set(await asyncio.gather(*polls)) == {"b", "c"}


@on_cluster
async def test_a_shared_method_answers_a_cycle_through_on_activate(cluster, agents) -> None:
    room = await agents.start(Room, "room", hints={"host": "b"})
    assert await room.visit("guest", "host_seen") == "b"


@on_cluster
async def test_no_ask_fails_in_a_cycle_that_has_a_shared_method(cluster, agents) -> None:
    for first, second in (("1", "2"), ("4", "3")):  # either name may be the greater one
        one = await agents.start(Room, first, hints={"host": "b"})
        other = await agents.start(Room, second, hints={"host": "c"})
        answers = await asyncio.gather(one.visit(second, "say"), other.visit(first, "poll", 0))
        assert answers == [None, "b"]


@on_cluster
async def test_describe_shows_unresponsive_before_and_after_the_restart(cluster, agents) -> None:
    (await agents.start(Stuck, "stuck", hints={"host": "b"})).tell.hang()
    findings = set()
    for _ in range(60):
        await pause(0.2)
        findings.update((await agents.describe("stuck")).get("health", {}).get("findings", ()))
    shown = await agents.describe("stuck")
    assert findings == {"unresponsive"}
    assert shown["health"]["findings"] == []
    assert shown["last_failure"]["reason"].startswith("unresponsive: ")


# --- injected bugs --------------------------------------------------------------------------------


def stop_with_the_mailbox(self: Any, activation: Activation, reason: str) -> None:
    activation.become(LifecycleEvent.STOPS)
    self._spawn(self._stop_binding(activation, reason))


def starting_proxy(self: Any, cls: Any, name: str, start: Any, known: Any = Agents._known) -> Any:
    return known(self, cls, name, start or {})


BUGS = {
    "a message to a dead agent fails": (
        (inbox, "AgentNotFound", quorate.Moved),
        test_a_call_after_a_self_stop_starts_a_new_agent,
        quorate.AgentNotFound,
    ),
    "a self-stop fails the mailbox": (
        (Activations, "on_stops_itself", stop_with_the_mailbox),
        test_messages_that_wait_behind_a_self_stop_start_a_new_agent,
        (quorate.AgentNotFound, AssertionError),
    ),
    "every proxy starts its agent": (
        (Agents, "_known", starting_proxy),
        test_a_proxy_without_a_class_starts_no_agent,
        pytest.fail.Exception,
    ),
    "a drain does not wait for shared calls": (
        (Activation, "long_turns", Activation.streams),
        test_a_long_shared_call_fails_no_call_during_a_stop,
        quorate.QuorateError,
    ),
    "a move stays paused while callers wait": (
        (quiesce, "_urgent_at", lambda *_: float("inf")),
        test_a_move_ends_a_shared_call_that_outlasts_it,
        quorate.QuorateError,
    ),
    "a move ends no shared call": (
        (Activation, "end_streams", lambda self, why: None),
        test_a_move_ends_a_shared_call_that_outlasts_it,
        quorate.Unavailable,
    ),
    "a move resumes the agent at once": (
        (quiesce, "_urgent_at", lambda *_: 0.0),
        test_overlapping_short_shared_calls_do_not_delay_a_move,
        AssertionError,
    ),
    "a shared method waits in a cycle": (
        (Activation, "may_overtake", lambda self, message: False),
        test_a_shared_method_answers_a_cycle_through_on_activate,
        quorate.QuorateError,
    ),
    "a cycle with a shared method fails another ask": (
        (deadlocks, "NO_ASKER", ""),
        test_no_ask_fails_in_a_cycle_that_has_a_shared_method,
        quorate.CircularAsk,
    ),
    "an overdue turn is not shown": (
        (HealthHistory, "findings", []),
        test_describe_shows_unresponsive_before_and_after_the_restart,
        AssertionError,
    ),
    "the reason of a restart is forgotten": (
        (HealthMonitor, "last_failure", lambda self, name, life: None),
        test_describe_shows_unresponsive_before_and_after_the_restart,
        KeyError,
    ),
}
"""Bug -> (the patch, the test that catches it, how that test fails)."""


@pytest.mark.parametrize("bug", BUGS)
def test_an_injected_bug_is_caught(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    patch, test, failure = BUGS[bug]
    monkeypatch.setattr(*patch)
    with pytest.raises(failure):
        test()
