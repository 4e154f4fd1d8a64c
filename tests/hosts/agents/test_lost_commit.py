"""A call whose agent is lost during the commit is never reported as not applied."""

import asyncio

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


@pytest.mark.parametrize("has_successor", [False, True])
@pytest.mark.parametrize("event", ["deadline", "cancellation"])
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
        parts.activations.lose(activation)
        if has_successor:
            parts.activations.activation_for("counter", 0)
        if event == "deadline":
            parts.calls.on_late(message)
        elif not message.ended:
            parts.calls.stop_turn(message, "it was cancelled")

        with pytest.raises(quorate.OutcomeUnknown):
            await call
        assert await counter.read() == 1
