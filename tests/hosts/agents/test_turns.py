"""Turns are atomic."""

import pytest

from quorate.core.errors import AgentError, OutcomeUnknown, Timeout, UsageError
from tests.hosts.agents.conftest import AgentCluster, until
from tests.hosts.agents.sample_agents import Impatient, Shop, Starts

pytestmark = pytest.mark.runner(fixture="harness")


@pytest.mark.parametrize("at", ["a", "b"])
async def test_a_turn_that_raises_leaves_nothing(harness: AgentCluster, at: str) -> None:
    name = harness.name()
    shop = await harness.hosts[0].agents.start(Shop, name, hints={"host": at})
    await shop.sell(2)
    await shop.look()
    with pytest.raises(AgentError, match="no more bread"):
        await shop.sell_and_fail()
    report = await shop.report()
    assert (report["sold"], report["looks"], report["note"]) == (2, 1, None)
    assert await shop.sell() == 3


async def test_a_shared_turn_writes_nothing(harness: AgentCluster) -> None:
    shop = await harness.hosts[0].agents.start(Shop, harness.name())
    with pytest.raises(UsageError, match="shared"):
        await shop.write_in_a_shared_turn()
    assert (await shop.report())["note"] is None


async def test_a_turn_that_never_ends_is_interrupted_and_rolled_back(harness: AgentCluster) -> None:
    agent = await harness.hosts[0].agents.start(Impatient, harness.name())
    with pytest.raises((Timeout, OutcomeUnknown), match=r"longer than 0\.3 s"):
        await agent.forever()
    assert await agent.note() is None


async def test_an_idle_agent_leaves_the_memory_and_the_next_message_brings_it_back(
    harness: AgentCluster,
) -> None:
    a, _, _ = harness.hosts
    name = harness.name()
    agent = await a.agents.start(Starts, name, hints={"host": "a"})
    assert await agent.counts() == [1, 1]
    engine = a.runtime.agents
    activation = engine.live[name]
    await until(lambda: activation.idle)
    assert await engine.parts.activations.passivate(activation)
    assert name not in engine.live
    assert (await a.agents.whereis(name)).status == "passive"
    assert await harness.hosts[1].agents.get(name).counts() == [1, 2]
