"""Calls that are cancelled with their caller are rolled back and reported, as are nested calls."""

import asyncio
from typing import Any

import pytest

from quorate import options
from quorate.core.errors import Cancelled, OutcomeUnknown, Timeout, UsageError
from tests.hosts.agents.conftest import AgentCluster, until
from tests.hosts.agents.sample_agents import Worker

pytestmark = [pytest.mark.slow, pytest.mark.runner(fixture="harness")]


async def start(harness: AgentCluster, at: str) -> tuple[Any, Any]:
    """(a proxy on the first host, the object) of a new worker on host `at`."""
    name = harness.name()
    first = harness.hosts[0]
    await first.agents.start(Worker, name, hints={"host": at})
    there = next(host for host in harness.hosts if host.id == at)
    assert await first.agents.get(name).read() == []
    return first.agents.get(name), there.runtime.agents.live[name].agent


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.parametrize("method", ["toil", "deaf", "watch"])
async def test_a_cancelled_call_is_stopped_and_rolled_back(
    harness: AgentCluster, at: str, method: str
) -> None:
    worker, there = await start(harness, at)
    call = asyncio.create_task(getattr(worker.options(on_cancel="stop"), method)())
    await until(lambda: there.lines)
    call.cancel()
    with pytest.raises(asyncio.CancelledError):
        await call
    activation = there._activation
    assert activation.turn is None and not activation.shared_turns, "it has ended already"
    assert not await worker.begun()


@pytest.mark.parametrize("at", ["a", "b"])
async def test_the_holder_of_a_cancelled_answer_learns_of_the_rollback(
    harness: AgentCluster, at: str
) -> None:
    worker, there = await start(harness, at)
    pending = worker.ask.stoppable()
    waiting = worker.options(on_cancel="stop").ask.toil()
    await until(lambda: there.lines)
    assert waiting.cancel()
    with pytest.raises(Cancelled, match="not started"):
        await waiting
    assert pending.cancel()
    with pytest.raises(Cancelled, match="rolled back"):
        await pending
    assert there.lines == ["begun", "stopped"]


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.parametrize("awaited", [True, False])
async def test_a_call_that_is_tried_again_stops_as_well(
    harness: AgentCluster, at: str, awaited: bool
) -> None:
    worker, there = await start(harness, at)
    again = worker.options(on_cancel="stop", retry=3)
    if awaited:
        call = asyncio.create_task(again.toil())
        await until(lambda: there.lines)
        call.cancel()
        with pytest.raises(asyncio.CancelledError):
            await call
    else:
        pending = again.ask.toil()
        await until(lambda: there.lines)
        assert pending.cancel()
        with pytest.raises(Cancelled):
            await pending
    assert there.lines == ["begun", "stopped"]
    assert not await worker.begun()


@pytest.mark.parametrize("at", ["a", "b"])
async def test_its_deadline_stops_it_too(harness: AgentCluster, at: str) -> None:
    worker, there = await start(harness, at)
    with pytest.raises(Cancelled, match=r"deadline passed; rolled back"):
        await worker.options(timeout=0.2, on_cancel="stop").toil()
    assert there.lines == ["begun", "stopped"]
    assert not await worker.begun()


@pytest.mark.parametrize("method", ["toil", "ask_and_toil"])
async def test_cancellation_propagates_to_nested_asks(harness: AgentCluster, method: str) -> None:
    first, one = await start(harness, "b")
    second, other = await start(harness, "c")
    pending = getattr(first.options(on_cancel="stop").ask, method)(second.name)
    await until(lambda: one.lines and other.lines)
    pending.cancel()
    with pytest.raises(Cancelled):
        await pending
    await until(lambda: "stopped" in other.lines)
    assert [await first.begun(), await second.begun()] == [False, False]


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.parametrize(("method", "how"), [("hold", None), ("pay", "stop")])
async def test_a_plain_call_and_one_that_finishes_go_on(
    harness: AgentCluster, at: str, method: str, how: str | None
) -> None:
    worker, there = await start(harness, at)
    call = asyncio.create_task(getattr(worker.options(on_cancel=how), method)())
    await until(lambda: there.gate)
    activation = there._activation
    turns = activation.turns
    call.cancel()
    with pytest.raises(asyncio.CancelledError):
        await call
    assert activation.turn is not None
    there.gate.set()
    await until(lambda: activation.turns > turns)


@pytest.mark.parametrize("at", ["a", "b"])
async def test_a_method_says_how_long_it_takes(harness: AgentCluster, at: str) -> None:
    worker, there = await start(harness, at)
    pending = worker.ask.slow(30)
    deadline = pending._message.deadline
    assert deadline > there._activation.host.now() + 50, "also while it is on its way"
    assert await pending == "done", "longer than calls and turns take by themselves"
    with pytest.raises((OutcomeUnknown, Timeout)):
        await worker.options(timeout=1).slow(3)
    with pytest.raises((OutcomeUnknown, Timeout)):
        await worker.quick()
    assert await worker.read() == [], "its turn was ended"


async def test_a_call_whose_asker_is_gone_is_stopped(harness: AgentCluster) -> None:
    worker, there = await start(harness, "b")
    pending = worker.ask.stoppable()
    await until(lambda: there.lines)
    a, b, _ = (host.runtime.agents for host in harness.hosts)
    b.parts.deadlines.on_peer_down("a")
    with pytest.raises(OutcomeUnknown, match="cannot be reached"):
        await pending
    assert there.lines == ["begun", "stopped"]
    assert not a.parts.calls.router.pending


async def test_a_call_is_stopped_where_its_agent_moved_to(harness: AgentCluster) -> None:
    worker, there = await start(harness, "b")
    opening = worker.ask.hold()
    await until(lambda: there.gate)
    pending = worker.ask.stoppable()
    activation = there._activation
    await until(lambda: activation.queue)
    moving = asyncio.create_task(harness.hosts[0].agents.move(worker.name, "c"))
    await until(lambda: activation.paused)
    there.gate.set()
    await moving
    assert await opening == "released"
    here = harness.hosts[2].runtime.agents.live
    await until(lambda: worker.name in here)
    await until(lambda: "begun" in getattr(here[worker.name].agent, "lines", ()))
    assert pending.cancel()
    with pytest.raises(Cancelled, match="rolled back"):
        await pending


def test_invalid_cancellation_options_are_refused() -> None:
    with pytest.raises(UsageError, match="timeout"):
        options(timeout=0)
    with pytest.raises(UsageError, match="stop"):
        options(on_cancel="maybe")  # type: ignore[arg-type]


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.parametrize("retry", [None, 3])
async def test_cancelling_an_answered_call_keeps_its_reply(harness, at, retry):
    worker, _ = await start(harness, at)
    pending = worker.options(on_cancel="stop", retry=retry).ask.read()
    await until(pending.done)
    assert not pending.cancel()
    assert await asyncio.wait_for(pending, 30) == []


@pytest.mark.parametrize("at", ["a", "b"])
@pytest.mark.parametrize("retry", [None, 3])
async def test_cancelling_the_task_that_awaits_a_pending_call_stops_its_turn(harness, at, retry):
    worker, there = await start(harness, at)
    waiter = asyncio.ensure_future(worker.options(on_cancel="stop", retry=retry).ask.toil())
    await until(lambda: there.lines)
    waiter.cancel()
    await asyncio.wait([waiter])
    assert there._activation.turn is None
    assert not await worker.begun()
