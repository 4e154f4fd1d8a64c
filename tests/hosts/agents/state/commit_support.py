"""Code that is shared by `test_commit.py` and related tests."""

from typing import Any

import pytest

from quorate.core.errors import Fenced, InvariantBroken, OutcomeUnknown
from tests.hosts.agents.state.state_cluster import Agent, StateCluster


async def write_both(agent: Agent, number: int) -> None:
    """The body of a turn that writes in both planes."""
    state = agent.state
    await state.put("s", number, consistency="strong")
    await state.put("e", number)
    await state.pn_counter("c").increment(10)
    await state.or_set("tags").add(f"t{number}")
    await state.sequence("list").append(number)
    await state.events("log").append({"n": number})


async def shown(agent: Agent) -> dict[str, Any]:
    state = agent.state
    return {
        "s": await state.get("s"),
        "e": await state.get("e"),
        "c": await state.pn_counter("c").value(),
        "tags": await state.or_set("tags").value(),
        "list": await state.sequence("list").value(),
        "log": [event.value["n"] for event in await state.events("log").read()],
    }


def after(*numbers: int) -> dict[str, Any]:
    return {
        "s": numbers[-1],
        "e": numbers[-1],
        "c": 10 * len(numbers),
        "tags": [f"t{n}" for n in numbers],
        "list": list(numbers),
        "log": list(numbers),
    }


async def both(agent: Agent, number: int) -> None:
    async with agent.turn():
        await write_both(agent, number)


async def fenced_leaves_nothing(agent: Agent) -> None:
    replica = agent.place.plane.replica
    before = replica.statistics()["written"]
    with pytest.raises(Fenced):
        await both(agent, 2)
    assert replica.statistics()["written"] == before
    assert await shown(agent) == after(1)


async def done_once(harness: StateCluster) -> None:
    agent = await harness.agent()
    await both(agent, 1)
    await agent.put("e", "newer than the turn that can be done again")
    agent.state.close()
    again = await agent.place.open(agent.holder.record)
    assert await again.state.get("e") == "newer than the turn that can be done again"
    assert again.resolver.redone == 0
    await both(again, 2)
    again.fail_at("strong")
    with pytest.raises(InvariantBroken):
        await both(again, 3)
    again.state.close()
    last = await agent.place.open(await agent.place.take(again.holder.record))
    assert await shown(last) == after(1, 2, 3)
    last.state.close()
    last = await agent.place.open(last.holder.record)
    assert await shown(last) == after(1, 2, 3)
    assert last.resolver.redone == 0


class Doubt:
    """Bindings whose next commit ends without an answer."""

    def __init__(self, agent: Agent, fate: str) -> None:
        self._real = agent.progress.bindings
        self._fate = fate
        self.late: list[Any] = []
        agent.progress.bindings = self

    async def bind(self, *args: Any, **options: Any) -> Any:
        return await self._real.bind(*args, **options)

    async def commit(self, *args: Any, **options: Any) -> Any:
        fate, self._fate = self._fate, "clear"
        if fate == "clear":
            return await self._real.commit(*args, **options)
        if fate == "happened":
            await self._real.commit(*args, **options)
        elif fate == "late":
            self.late.append((args, options))
        raise OutcomeUnknown("planted: no answer")

    async def arrive(self) -> None:
        """What was on its way arrives."""
        for args, options in self.late:
            with pytest.raises(Fenced):
                await self._real.commit(*args, **options)
