"""Calls that are interrupted: one that is committing is never reported as not applied."""

import asyncio
from itertools import product

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group.agent_commands import Bindings
from tests.scenarios import FAST


class Counter(quorate.Agent):
    consistency = "strong"

    async def add(self) -> None:
        await self.state.put("count", await self.read() + 1)

    async def read(self) -> int:
        return await self.state.get("count", default=0)


@pytest.mark.parametrize(
    ("event", "has_successor"),
    [*product(["deadline", "cancellation"], [False, True]), ("cancelled task", False)],
)
async def test_the_outcome_is_unknown_before_the_turn_has_ended(monkeypatch, event, has_successor):
    commit, applied = Bindings.commit, asyncio.Event()

    async def commit_without_reply(*args, **kwargs):
        await commit(*args, **kwargs)
        applied.set()
        await asyncio.Event().wait()

    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        host.agents.register(Counter)
        counter = await host.agents.start(Counter, "counter")
        await counter.read()
        monkeypatch.setattr(Bindings, "commit", commit_without_reply)
        call = asyncio.ensure_future(counter.add())
        await applied.wait()

        parts = host.runtime.agents.parts
        activation = parts.activations.live["counter"]
        message = activation.turn.message
        if event == "cancelled task":
            activation.tasks()[0].cancel()
        else:
            parts.activations.lose(activation)
        if has_successor:
            parts.activations.activation_for("counter", 0)
        if event == "deadline":
            parts.calls.on_late(message)
        elif event == "cancellation" and not message.ended:
            parts.calls.stop_turn(message, "it was cancelled")

        with pytest.raises(quorate.OutcomeUnknown):
            await call
        assert await counter.read() == 1


async def test_a_retried_call_that_is_cancelled_at_once_is_forgotten():
    async with VirtualCluster.local(1, **FAST) as cluster:
        host = cluster.hosts["a"]
        host.agents.register(Counter)
        counter = await host.agents.start(Counter, "counter")
        retries = host.runtime.agents.parts.calls._retries
        retries.ask("counter", "read", (), {}, {"retry": quorate.Retry(3)}).cancel()
        await counter.read()
        assert not retries._calls
